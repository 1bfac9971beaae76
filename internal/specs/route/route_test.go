package route

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// parseLines converts lines NAME=VALUE. The prefixes r., m. and s. stand for those of Traefik's routers,
// middlewares and services.
func parseLines(text string) map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(strings.TrimSpace(text)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if prefix, short := map[string]string{"r.": routerPrefix, "m.": middlewarePrefix, "s.": servicePrefix}[name[:2]]; short {
			name = prefix + name[2:]
		}
		all[name] = strings.ReplaceAll(value, "'", "`")
	}
	return all
}

// compile returns the routes of the last of some services, after Encode and Decode. They are the oldest first, and
// have the names and ids s0, s1 and so on. One with the label skep.gateway is the gateway.
func compile(t *testing.T, settings Settings, services ...string) *Service {
	t.Helper()
	var sources []Source
	for i, text := range services {
		all, name := parseLines(text), fmt.Sprint("s", i)
		sources = append(sources, Source{ID: name, Config: Parse(name, all), Gateway: all[labels.Gateway] != ""})
	}
	compiled := Compile(settings, sources)[sources[len(sources)-1].ID]
	s, err := Decode(compiled.Encode())
	if err != nil {
		t.Fatal(err)
	}
	s.Problems = compiled.Problems
	return s
}

// summary describes the routes as NAME:PORTS:ISSUER:TASK-PORT, or NAME:refuses.
func summary(s *Service) string {
	var all []string
	for _, r := range s.Routes {
		if r.Refuse {
			all = append(all, r.Name+":refuses")
			continue
		}
		ports, port, issuer := map[[2]bool]string{{true, false}: "80", {false, true}: "443", {true, true}: "both"}[[2]bool{r.HTTP, r.HTTPS}], "none", ""
		if r.ToHTTPS {
			ports = "redirect"
		}
		if len(r.Targets) > 0 {
			port = fmt.Sprint(r.Targets[0].Upstream.Port)
		}
		if hosts, _ := r.Rule.Hosts(); len(hosts) > 0 && r.HTTPS {
			issuer = s.Certificates[hosts[0]]
		}
		all = append(all, strings.Join([]string{r.Name, ports, issuer, port}, ":"))
	}
	return strings.Join(all, " ")
}

func TestWantedAndRelevant(t *testing.T) {
	for text, want := range map[string][2]bool{
		"skep.http.host=a.test":                                    {true, true},
		"Traefik.HTTP.Routers.a.Rule=Host('a')":                    {true, true},
		"r.a.rule=Host('a')\ntraefik.enable=false":                 {false, false},
		"traefik.enable=true\ns.a.loadbalancer.server.port=80":     {true, true},
		"s.a.loadbalancer.server.port=80":                          {false, false},
		"m.a.compress=true":                                        {false, true},
		"traefik.enable=true\ntraefik.tcp.routers.a.rule=HostSNI":  {false, false},
		"traefik.enable=true\ntraefik.frontend.auth.basic.users=a": {false, false},
	} {
		all := parseLines(text + "\nother=1")
		if got := [2]bool{Wanted(all), Relevant(all)}; got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
		if subset := Labels(all); len(subset) != len(all)-1 {
			t.Errorf("%q: the gateway gets %v", text, subset)
		}
		if got := len(Parse("web", all).Routers) > 0; got != want[0] {
			t.Errorf("%q: has routers: %v", text, got)
		}
	}
}

func TestCommonFormsHaveNoProblems(t *testing.T) {
	for _, c := range []struct{ name, labels, routers, urls string }{
		{"own labels", "skep.http.host=a.test,b.test/api\nskep.http.port=81", "a.test:redirect:acme:81 b.test/api:redirect:acme:81",
			"https://a.test https://b.test/api"},
		{"own labels without TLS", "skep.http.host=a.test\nskep.http.tls=off", "a.test:80::80", "http://a.test"},
		{"a router for each port", `traefik.enable=true
			traefik.docker.network=edge
			traefik.constraint-label=edge
			m.up.redirectScheme.scheme=https
			r.plain.rule=Host('a.test')
			r.plain.entrypoints=http
			r.plain.middlewares=up@swarm
			r.safe.rule=Host('a.test')
			r.safe.entryPoints=https
			r.safe.tls=true
			r.safe.tls.certResolver=le
			s.shop.loadbalancer.server.port=3000`, "plain:80::3000 safe:443:acme:3000", "https://a.test"},
		{"TLS at the entry point", "r.a.rule=(Host('a.test') || Host('b.test')) && PathPrefix('/api/')\nr.a.entrypoints=websecure",
			"a:443:acme:80", "https://a.test/api https://b.test/api"},
		{"TLS without a resolver", "r.a.rule=Host('a.test')\nr.a.tls=true", "a:443:local:80", "https://a.test"},
		{"no entry point", "r.a.rule=Host('a.test','b.test')", "a:both::80", "http://a.test http://b.test"},
		{"redirect of all hosts", `r.all.rule=hostregexp('{any:.+}')
			r.all.entrypoints=web
			r.all.service=noop@internal
			r.all.middlewares=up
			m.up.redirectscheme.scheme=https`, "all:80::none", "http://~^(?:.+)$"},
		{"two ports", `r.a.rule=Host('a.test')
			r.a.service=ui
			r.b.rule=Host('b.test')
			r.b.service=API@docker
			s.ui.loadbalancer.server.port=1
			s.api.loadbalancer.server.port=2`, "a:both::1 b:both::2", "http://a.test http://b.test"},
		{"only a port", "traefik.enable=true\ns.x.loadbalancer.server.port=81", "s0:both::81", "http://s0"},
	} {
		config := compile(t, Settings{Constraints: []string{AnyConstraint}}, c.labels)
		if got, urls := summary(config), strings.Join(config.URLs(), " "); got != c.routers || urls != c.urls || config.Problems != nil {
			t.Errorf("%s: routers %q, URLs %q, problems %v", c.name, got, urls, config.Problems)
		}
	}
}

func TestProblemsAreNamedAndProtectionsFailClosed(t *testing.T) {
	const base = "r.a.rule=Host('a.test')\nr.a.middlewares=m\nm.m.compress=true\n"
	const served, refuses = "a:both::80", "a:refuses"
	for _, c := range []struct{ label, routers string }{
		{"m.m.digestauth.users=a:b:c", refuses},
		{"m.m.plugin.guard.on=true", refuses},
		{"m.m.basicauth.users=me:$$apr1$$salt$$hash", refuses},
		{"m.m.basicauth.usersfile=/users", refuses},
		{"m.m.ipallowlist.sourcerange=10.0.0.0/33", refuses},
		{"m.m.headers.allowedports=1", refuses},
		{"m.m.headers.customrequestheaders.Content-Length=1", refuses},
		{"r.a.middleware=auth", refuses},
		{"r.a.rule=Host('a.test') && Cookie('a','b')", refuses},
		{"r.a.service=other", refuses},
		{"r.b.rule=Host('a.test') &&\nr.b.middlewares=m", refuses},
		{"s.s.loadbalancer.server.port=http", refuses},
		{"skep.http.sources=inside", refuses},
		{"TRAEFIK.http.routers.a.rule=Host('b.test')", refuses},
		{"r.b.rule=Host('')", served},
		{"r.b.rule=Cookie('a','b')", served},
		{"r.a.service=api@internal", ""},
		{"traefik.enable=perhaps", ""},
		{"m.m.retry.attempts=3", served},
		{"traefik.tcp.routers.db.rule=HostSNI('*')", served},
		{"traefik.port=80", served},
		{"caddy_0.reverse_proxy={{upstreams 80}}", served},
	} {
		config := compile(t, Settings{}, base+c.label)
		first, _, _ := strings.Cut(c.label, "\n")
		for name := range parseLines(first) {
			if !slices.ContainsFunc(config.Problems, func(p string) bool { return strings.Contains(strings.ToLower(p), strings.ToLower(name)) }) {
				t.Errorf("%s: not among the problems %v", c.label, config.Problems)
			}
		}
		if got := summary(config); got != c.routers {
			t.Errorf("%s: routers %q, want %q", c.label, got, c.routers)
		}
	}
}

func TestUpstreamOptions(t *testing.T) {
	c := Parse("web", parseLines(`r.a.rule=Host('a.test')
		s.s.loadbalancer.server.port=81
		s.s.loadbalancer.server.scheme=h2c
		s.s.loadbalancer.passHostHeader=false
		s.s.loadbalancer.sticky.cookie=true
		s.s.loadbalancer.sticky.cookie.name=Task
		s.s.loadbalancer.sticky.cookie.sameSite=Strict
		s.s.loadbalancer.healthcheck.path=/up
		s.s.loadbalancer.healthcheck.interval=10`))
	want := Upstream{
		Port: 81, Scheme: "h2c", RewriteHost: true, Sticky: Cookie{Name: "Task", Path: "/", SameSite: "strict"},
		Health: HealthCheck{Path: "/up", Interval: 10 * time.Second, Timeout: 5 * time.Second},
	}
	if got := *c.Routers[0].Upstream; got != want || c.Problems != nil {
		t.Errorf("%+v, problems %v", got, c.Problems)
	}
}

func TestClaimsAndUndefinedMiddlewares(t *testing.T) {
	c := Parse("web", parseLines(`skep.http.host=a.test/x
		r.a.rule=Host('b.test')
		r.a.middlewares=own,Shared@docker,x@file
		m.own.chain.middlewares=other`))
	if got := c.Claims(); !reflect.DeepEqual(got, []labels.HostPath{{Host: "a.test", Path: "/x"}}) {
		t.Errorf("claims %v", got)
	}
	if got := c.Undefined(); !slices.Equal(got, []string{"other", "shared"}) {
		t.Errorf("undefined %v", got)
	}
}

func TestLimitsRefuse(t *testing.T) {
	var routers strings.Builder
	for i := range maxRouters + 1 {
		fmt.Fprintf(&routers, "r.r%d.rule=Host('a')\n", i)
	}
	for name, text := range map[string]string{
		"cycle":      "r.a.middlewares=m\nm.m.chain.middlewares=m,m",
		"long value": "r.a.rule=Host('a')\nm.m.addprefix.prefix=/" + strings.Repeat("a", maxValue),
		"routers":    routers.String(),
	} {
		if got := summary(compile(t, Settings{}, text)); !strings.HasSuffix(got, ":refuses") || strings.Contains(got, "both") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// TestParseReadsOnlyWhatLabelsReturns: the checks of limited clients look at a service only if its Labels have changed. In
// Unicode the Kelvin sign is an upper-case k.
func TestParseReadsOnlyWhatLabelsReturns(t *testing.T) {
	for name, value := range map[string]string{"traefi\u212a.http.routers.a.rule": "Host(`a.test`)", "traefi\u212a.enable": "true"} {
		all := map[string]string{name: value}
		if got := Parse("web", all).Routers; len(Labels(all)) > 0 || len(got) > 0 || Relevant(all) {
			t.Errorf("%+q gives the routers %v", name, got)
		}
	}
}

func TestMiddlewaresOfLabelsThatAreCutOffAreNotUsed(t *testing.T) {
	all := parseLines("m.office.headers.framedeny=true\nm.office.ipallowlist.sourcerange=192.0.2.0/24")
	for i := range maxLabels - 1 {
		all[fmt.Sprint("traefik.a", i)] = "1"
	}
	catalog := Catalog{}
	catalog.Add(Parse("definer", all))
	if steps, err := catalog.Resolve(&Config{}, []string{"office"}); err == nil {
		t.Errorf("the middleware is used as %v", steps)
	}
}

func TestRegularExpressionsOfAServiceHaveABound(t *testing.T) {
	all := map[string]string{}
	for i := range 30 {
		all[fmt.Sprintf("%sr%d.rule", routerPrefix, i)] = "Host(`a.test`) && PathRegexp(`.{999}.{999}.{999}.{999}`)"
	}
	if problems := fmt.Sprint(Parse("web", all).Problems); !strings.Contains(problems, "too large together") {
		t.Errorf("problems: %s", problems)
	}
}
