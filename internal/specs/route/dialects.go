package route

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// noteCaddy reports the labels of caddy-docker-proxy as one problem.
func (p *parser) noteCaddy() {
	for _, name := range slices.Sorted(maps.Keys(p.labels)) {
		if !isCaddy(name) {
			continue
		}
		effect := "its labels are ignored"
		if len(p.Routers) == 0 {
			effect = notServedHint(strings.TrimPrefix(p.labels[name], "https://"))
		}
		p.problem(name, "the gateway does not read the labels of Caddy", effect)
		return
	}
}

func isCaddy(name string) bool {
	rest, is := strings.CutPrefix(name, "caddy")
	return is && (rest == "" || rest[0] == '.' || rest[0] == '_')
}

// noteTraefik1 reports the labels of Traefik 1 as one problem. They may name a segment: traefik.SEGMENT.port.
func (p *parser) noteTraefik1(top *section) {
	var keys []string
	host := ""
	for _, key := range slices.Sorted(maps.Keys(top.labels)) {
		if traefik1.MatchString(key) && !strings.HasPrefix(key, "traefik.http.") {
			keys = append(keys, key)
		}
		if rest, is := strings.CutPrefix(top.labels[key].value, "Host:"); is && strings.HasSuffix(key, "frontend.rule") {
			host, _, _ = strings.Cut(rest, ";")
		}
	}
	effect := "its labels are ignored"
	// The service is not served if it has no router yet and gets none from labels of Traefik 2 or 3, not even the default
	// router of an explicit traefik.enable.
	if _, explicit := traefikEnabled(p.labels); len(p.Routers) == 0 && !hasPrefix(p.labels, routerPrefix) && !(explicit && wantsDefaultRouter(p.labels)) {
		effect = notServedHint(host)
	}
	top.dismiss("the gateway does not read the labels of Traefik 1", effect+p.lostProtections(keys), keys...)
}

// lostProtections says what replaces those labels of Traefik 1 that keep clients out, unless the service has it.
func (p *parser) lostProtections(keys []string) (advice string) {
	for _, c := range []struct{ part, protection, label, middleware string }{
		{"frontend.auth.", "password", labels.HTTPLogin, "basicauth or forwardauth"},
		{"frontend.whitelist", "allow list", labels.HTTPSources, "ipallowlist"},
		{"frontend.ratelimit.", "rate limit", labels.HTTPRate, "ratelimit"},
	} {
		if p.labels[c.label] == "" && slices.ContainsFunc(keys, func(key string) bool { return strings.Contains(key, c.part) }) {
			advice += fmt.Sprintf("; its %s is lost: replace it with %s, or with a router that has the middleware %s", c.protection, c.label, c.middleware)
		}
	}
	return advice
}

// ForTraefik1 reports whether Traefik 1 would serve a service with these labels.
func ForTraefik1(all map[string]string) bool {
	enabled, _ := traefikEnabled(all)
	return enabled && slices.ContainsFunc(slices.Collect(maps.Keys(all)), func(name string) bool { return traefik1.MatchString(strings.ToLower(name)) })
}

var traefik1 = regexp.MustCompile(`^traefik\.([^.]+\.)?(frontend\.|redirectorservice\.|backend(\.|$)|(port|protocol|tags|weight|domain)$)`)

// notServedHint returns the Problem.Effect for labels of another proxy, which says what to write instead. host is the
// host name from these labels; a placeholder is shown if it is not valid.
func notServedHint(host string) string {
	if host = strings.TrimSpace(host); !labels.ValidHost(host) {
		host = "NAME"
	}
	return fmt.Sprintf("the service is not served: write %s=%s and %s=PORT under deploy.labels", labels.HTTPHost, host, labels.HTTPPort)
}

// Meant reports whether labels are meant for a reverse proxy, whether or not the gateway reads them.
func Meant(all map[string]string) bool {
	enabled, _ := traefikEnabled(all)
	for name := range all {
		if isCaddy(name) || strings.HasPrefix(name, ownPrefix) || enabled && hasPrefixFold(name, traefikPrefix) {
			return true
		}
	}
	return false
}
