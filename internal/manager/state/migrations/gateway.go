package migrations

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/route"
)

// convertGateway converts what a gateway that was enabled with 1.0.0 has left: its ACME account, the redirects that it
// ignored, and the settings that it did not have. A change of the settings replaces the gateways, one by one and without
// losing a request, which also ends those that still run 1.0.0.
func convertGateway(v store.View) ([]store.Change, error) {
	g := v.Gateway()
	if g == nil {
		return nil, nil
	}
	settings, err := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate)
	if err != nil {
		return nil, nil // no gateway runs with these, and `skep gateway update` replaces them
	}

	changes := convertACMEAccount(v, settings)
	keepsPlain := settings.Routing.HTTPS == "" && hasPlainRedirect(v, settings)
	for _, s := range v.Services() {
		spec := *s.Spec
		if keepsPlain {
			spec.Labels = withoutSSLRedirects(spec.Labels)
		}
		if s == g {
			spec.TaskTemplate.ContainerSpec = withExplicitSettings(spec.TaskTemplate.ContainerSpec, settings)
		}

		replaced := spec.TaskTemplate.ContainerSpec != s.Spec.TaskTemplate.ContainerSpec
		if !replaced && maps.Equal(spec.Labels, s.Spec.Labels) {
			continue
		}

		next := *s
		next.Spec = &spec
		if replaced {
			next.Update = nil // a paused update would keep the old gateways
		}
		changes = append(changes, store.Services.Update(&next))
	}
	return changes, nil
}

// explicitRouting returns settings that serve what the zero values have served. HTTPS stays empty, because each of its
// other values would take some routers off a port, or end their redirect or their priority.
func explicitRouting(r route.Settings) route.Settings {
	if r.Expose == "" && len(r.Constraints) == 0 {
		r.Constraints = []string{route.AnyConstraint}
	}
	r.Expose = cmp.Or(r.Expose, route.ExposeAll)
	r.AllowLists = cmp.Or(r.AllowLists, route.TestClient)
	return r
}

// withExplicitSettings returns the container of the gateway with explicitRouting, or c if that would serve the same.
func withExplicitSettings(c *swarm.ContainerSpec, settings cluster.GatewaySettings) *swarm.ContainerSpec {
	if settings.Routing.Expose != "" {
		return c
	}

	settings.Format = cluster.GatewayFormat
	settings.Routing = explicitRouting(settings.Routing)
	encoded, _ := json.Marshal(settings) // all its fields marshal

	next := *c
	next.Env = slices.DeleteFunc(slices.Clone(c.Env), func(v string) bool { return strings.HasPrefix(v, cluster.GatewayEnv+"=") })
	next.Env = append(next.Env, cluster.GatewayEnv+"="+string(encoded))
	return &next
}

// hasPlainRedirect reports whether a route on HTTP has a redirect from Traefik's options ssl…. Up to 1.3 that was ignored
// while Settings.HTTPS was empty, so its site may have no certificate.
func hasPlainRedirect(v store.View, settings cluster.GatewaySettings) bool {
	var sources []route.Source
	byAge := slices.SortedStableFunc(slices.Values(v.Services()), func(a, b *cluster.Service) int { return a.CreatedAt.Compare(b.CreatedAt) })
	for _, s := range byAge {
		sources = append(sources, route.Source{ID: s.ID, Config: route.Parse(s.Spec.Name, s.Spec.Labels), Gateway: cluster.IsGateway(s.Spec)})
	}

	redirects := func(m route.Middleware) bool {
		_, is := m.(*route.SSLRedirect)
		return is
	}
	for _, compiled := range route.Compile(explicitRouting(settings.RouteSettings()), sources) {
		for _, r := range compiled.Routes {
			if r.HTTP && !r.ToHTTPS && slices.ContainsFunc(r.Middlewares, redirects) {
				return true
			}
		}
	}
	return false
}

var sslRedirectLabel = regexp.MustCompile(`(?i)^traefik\.http\.middlewares\..+\.headers\.ssl(temporary)?redirect$`)

// withoutSSLRedirects turns the redirects in labels off. The labels stay, since a middleware may have no other.
func withoutSSLRedirects(labels map[string]string) map[string]string {
	next := maps.Clone(labels)
	for name := range next {
		if sslRedirectLabel.MatchString(name) {
			next[name] = "false"
		}
	}
	return next
}

var (
	accountPerAddress = regexp.MustCompile(`^acme/([^/]+)/users/[^/]+/[^/]+\.json$`)
	urlPunctuation    = regexp.MustCompile(`^https://|\?.*|[^a-z0-9]`)
)

// convertACMEAccount stores the account that 1.0.0 has registered, unless the swarm has one. That release had an account
// for each email address, in acme/DIRECTORY/users/ADDRESS/USER.json and .key. The one with the configured address is
// preferred, and otherwise the one that was written last.
func convertACMEAccount(v store.View, settings cluster.GatewaySettings) []store.Change {
	key := certstatus.AccountKey(certstatus.AuthorityID(settings.Directory))
	if settings.Directory == "" || store.GatewayFiles.Get(v, key) != nil {
		return nil
	}

	normalize := func(s string) string { return urlPunctuation.ReplaceAllString(strings.ToLower(s), "") }
	files := slices.DeleteFunc(slices.Clone(store.GatewayFiles.List(v)), func(f *cluster.GatewayFile) bool {
		m := accountPerAddress.FindStringSubmatch(f.ID)
		return m == nil || normalize(m[1]) != normalize(settings.Directory)
	})
	slices.SortStableFunc(files, func(a, b *cluster.GatewayFile) int { return cmp.Compare(b.Version, a.Version) })

	var found certstatus.Account
	for _, f := range files {
		account, ok := readACMEAccount(v, f)
		if ok && (found.URL == "" || strings.EqualFold(account.Email, settings.Email)) {
			found = account
		}
	}
	if found.URL == "" {
		return nil
	}

	data, _ := json.Marshal(found) // all its fields marshal
	return []store.Change{store.GatewayFiles.Create(&cluster.GatewayFile{ID: key, Data: data})}
}

// readACMEAccount reads the file USER.json and its key. It reports false if either is missing or damaged.
func readACMEAccount(v store.View, f *cluster.GatewayFile) (certstatus.Account, bool) {
	var stored struct {
		Location string
		Contact  []string
	}
	keyFile := store.GatewayFiles.Get(v, strings.TrimSuffix(f.ID, ".json")+".key")
	if keyFile == nil || json.Unmarshal(f.Data, &stored) != nil {
		return certstatus.Account{}, false
	}

	block, _ := pem.Decode(keyFile.Data)
	if block == nil {
		return certstatus.Account{}, false
	}
	if _, err := x509.ParseECPrivateKey(block.Bytes); err != nil {
		return certstatus.Account{}, false
	}

	email := strings.TrimPrefix(strings.Join(stored.Contact, ","), "mailto:")
	return certstatus.Account{URL: stored.Location, Key: block.Bytes, Email: email}, true
}
