package route

import (
	"fmt"
	"strings"
	"testing"
)

const (
	enabled = "traefik.enable=true\n"
	site    = enabled + "r.a.rule=Host('a.test')\n"
)

// expectation is the summary of a service's routes, and a part of its problems and warnings. If says is empty, it has none.
type expectation struct {
	name     string
	settings Settings
	services []string
	routes   string
	says     string
}

func check(t *testing.T, all []expectation) {
	t.Helper()
	for _, c := range all {
		s := compile(t, c.settings, c.services...)
		said := strings.Join(s.Problems, "\n")
		if got := summary(s); got != c.routes || !strings.Contains(said, c.says) || c.says == "" && said != "" {
			t.Errorf("%s: routes %q, want %q; it says %q, want %q", c.name, got, c.routes, said, c.says)
		}
	}
}

func with(change func(*Settings)) Settings {
	s := Defaults()
	change(&s)
	return s
}

func TestOnlyEnabledServicesAreServed(t *testing.T) {
	const unmarked, served = "r.a.rule=Host('a.test')\nr.a.tls=true\n", "a:443:local:80"
	inner, public := enabled+unmarked+"traefik.constraint-label=inner", enabled+unmarked+"traefik.constraint-label=public"
	onlyPublic := with(func(s *Settings) { s.Constraints = []string{"traefik.constraint-label=public"} })
	check(t, []expectation{
		{"without traefik.enable", Defaults(), []string{unmarked}, "", "lacks the label traefik.enable=true"},
		{"all exposed", with(func(s *Settings) { s.Expose = ExposeAll }), []string{unmarked}, served, ""},
		{"an unasked constraint", Defaults(), []string{inner}, "", "--serve-label traefik.constraint-label=inner"},
		{"the constraint", onlyPublic, []string{public}, served, ""},
		{"another constraint", onlyPublic, []string{inner}, "", "may be meant for an inner proxy"},
		{"no constraint", onlyPublic, []string{enabled + unmarked}, "", "only services with the label traefik.constraint-label=public"},
		{"any constraint", with(func(s *Settings) { s.Constraints = []string{AnyConstraint} }), []string{inner}, served, ""},
		{"a hidden definition", Defaults(), []string{"m.m.compress=true", site + "r.a.middlewares=m"}, "a:refuses", "that defines it is served"},
	})
	s := compile(t, Defaults(), inner+"\nskep.http.host=b.test")
	if len(s.Routes) != 2 || !s.Routes[1].OnlyClaimed || s.Certificates["a.test"] != "" {
		t.Errorf("the hidden router of a service with a claim: %+v", s)
	}
}

func TestRoutersThatSayNothingAboutTLS(t *testing.T) {
	mode := func(mode string) Settings { return with(func(s *Settings) { s.HTTPS = mode }) }
	names := with(func(s *Settings) { s.Plain.Names, s.Secure.Names = []string{"in"}, []string{"safe"} })
	check(t, []expectation{
		{"the default", Defaults(), []string{site}, "a:redirect:acme:80", ""},
		{"both entry points", Defaults(), []string{site + "r.a.entrypoints=web,websecure"}, "a:redirect:acme:80", ""},
		{"only HTTP", Defaults(), []string{site + "r.a.entrypoints=web"}, "a:80::80", ""},
		{"only HTTP, which redirects", mode(HTTPSAlways), []string{site + "r.a.entrypoints=web"}, "", "redirects all HTTP"},
		{"optional", mode(HTTPSOptional), []string{site}, "a:both:acme:80", ""},
		{"explicit", mode(HTTPSExplicit), []string{site}, "a:80::80", ""},
		{"unset", Settings{}, []string{site}, "a:both::80", ""},
		{"unset, with skep.http.tls", Settings{}, []string{site + "skep.http.tls=acme"}, "a:redirect:acme:80", ""},
		{"skep.http.tls=off", Defaults(), []string{site + "skep.http.tls=off"}, "a:80::80", ""},
		{"no CA", with(func(s *Settings) { s.CA.None = true }), []string{site}, "a:redirect:local:80", ""},
		{"a private name", with(func(s *Settings) { s.CA.Public = true }), []string{site}, "a:redirect:local:80", ""},
		{"another usual name", Defaults(), []string{site + "r.a.entrypoints=web-secure"}, "a:443:acme:80", ""},
		{"a name of the gateway", names, []string{site + "r.a.entrypoints=Safe"}, "a:443:acme:80", ""},
		{"names replace the usual ones", names, []string{site + "r.a.entrypoints=web"}, "", "none of in, safe"},
		{"TLS on port 80", Defaults(), []string{site + "r.a.entrypoints=web\nr.a.tls=true"}, "", "asks for TLS on the port for HTTP"},
	})
}

func TestCertificatesOfAHost(t *testing.T) {
	const api = enabled + "r.b.rule=Host('a.test') && PathPrefix('/api')\nr.b.tls=true\n"
	const wildcard = site + "r.a.tls.certresolver=le\nr.a.tls.domains[0].main=*.a.test"
	check(t, []expectation{
		{"ACME wins", Defaults(), []string{site + "r.a.tls.certresolver=le", api}, "b:443:acme:80", ""},
		{"a router that yields does not choose", Defaults(), []string{site, api}, "b:443:local:80", ""},
		{"a wildcard without DNS", Defaults(), []string{wildcard}, "a:443:acme:80", "needs the DNS challenge"},
		{"TLS options", Defaults(), []string{api + "r.b.tls.options=mutual@file"}, "b:refuses", "--ignore-tls-options mutual"},
		{"harmless TLS options", with(func(s *Settings) { s.TLSOptions = []string{"modern"} }), []string{api + "r.b.tls.options=modern@file"}, "b:443:local:80", ""},
	})
	if got := compile(t, with(func(s *Settings) { s.CA.Wildcards = true }), wildcard).Certificates; got["*.a.test"] != "acme" {
		t.Errorf("certificates: %v", got)
	}
}

func TestMiddlewaresOfTheGateway(t *testing.T) {
	const gateway, served = "skep.gateway=true\nm.m.addprefix.prefix=/gateway\n", "a:redirect:acme:80"
	const private = "com.docker.stack.namespace=shop\nskep.middlewares=private:shop\n"
	everywhere := with(func(s *Settings) { s.Secure.Middlewares = []string{"m@file"} })
	check(t, []expectation{
		{"by name", Defaults(), []string{gateway, private + site + "r.a.middlewares=m"}, served, ""},
		{"of a file", Defaults(), []string{gateway, private + site + "r.a.middlewares=m@file"}, served, ""},
		{"no other service has those of files", Defaults(), []string{site + "r.a.middlewares=m@file\nm.m@file.compress=true"}, "a:refuses", "--middlewares FILE"},
		{"a missing one of a port", everywhere, []string{site}, "a:refuses", "m@file answer with status 503"},
	})
	everywhere.HTTPS = HTTPSOptional
	s := compile(t, everywhere, gateway, site+"r.a.middlewares=m\nm.m.addprefix.prefix=/own")
	var got []string
	for _, r := range s.Routes {
		got = append(got, fmt.Sprint(r.HTTPS))
		for _, m := range r.Middlewares {
			got = append(got, m.(*AddPrefix).Prefix)
		}
	}
	if strings.Join(got, " ") != "true /gateway /own false /own" {
		t.Errorf("routes %v", got)
	}
}

func TestServicesThatShareRequests(t *testing.T) {
	const (
		shop, bank = "com.docker.stack.namespace=shop\n", "com.docker.stack.namespace=bank\n"
		defines    = enabled + "s.x.loadbalancer.server.port=81\n"
		node, user = site + defines, site + "r.a.service=x@swarm\n"
	)
	for _, c := range []struct{ name, other, own, want string }{
		{"the same router", shop + node, shop + node, "s1 s0"},
		{"no router of its own", shop + defines, shop + node, "s1 s0"},
		{"a reference", shop + defines, shop + user, "s0"},
		{"a reference to a shared service", bank + defines + "skep.middlewares=shared", shop + user, "s0"},
		{"only the same name", shop + defines + "r.a.rule=Host('b.test')", shop + node, "s1"},
		{"another stack", bank + node, shop + node, "s1"},
		{"a reference to another stack", bank + defines, shop + user, ""},
		{"a client with a part of the stack", shop + node + "skep.middlewares=private:team=red", shop + node, "s1"},
		{"other middlewares", shop + node + "r.a.middlewares=m\nm.m.compress=true", shop + node, "s1"},
		{"a reference past limits", shop + defines + "skep.http.sources=10.0.0.0/8", shop + user, ""},
		{"a reference to a hidden service", shop + defines + "traefik.constraint-label=inner", shop + user, ""},
	} {
		r := compile(t, Defaults(), c.other, c.own).Routes[0]
		var got []string
		for _, target := range r.Targets {
			got = append(got, target.Service)
		}
		if strings.Join(got, " ") != c.want || r.Refuse != (c.want == "") {
			t.Errorf("%s: targets %v, refuses: %v", c.name, got, r.Refuse)
		}
	}
}

func TestOtherDialectsGetOneLine(t *testing.T) {
	const write = "; the service is not served: write skep.http.host="
	for text, want := range map[string]string{
		enabled + "traefik.port=80\ntraefik.frontend.rule=Host:a.test\ntraefik.frontend.auth.basic=x": "Traefik 1" + write + "a.test and skep.http.port=PORT under deploy.labels; its password is lost",
		site + "traefik.frontend.whiteList.sourceRange=10.0.0.0/8":                                    "ignored; its allow list is lost",
		enabled + "traefik.ui.port=80\ntraefik.ui.frontend.rule=Path:/":                               "Traefik 1" + write + "NAME",
		site + "traefik.port=80\ntraefik.backend=a":                                                   "Traefik 1; its labels are ignored",
		"caddy=a.test\ncaddy.reverse_proxy={{upstreams 80}}":                                          "Caddy" + write + "a.test",
		enabled + "traefik.tcp.routers.a.rule=HostSNI('*')\ntraefik.tcp.routers.a.service=a":          "HTTP only; publish the port",
	} {
		s := compile(t, Defaults(), text)
		if len(s.Problems) != 1 || !strings.Contains(s.Problems[0], want) || (len(s.Routes) > 0) != strings.Contains(want, "ignored") {
			t.Errorf("%q: routes %q, problems %q", text, summary(s), s.Problems)
		}
	}
}

func TestWhatALaterVersionSendsIsRefused(t *testing.T) {
	sources := []Source{{Config: Parse("web", parseLines(site+"r.a.middlewares=m\nm.m.addprefix.prefix=/m\nr.b.rule=Host('b.test')"))}}
	encoded := string(Compile(Settings{}, sources)[""].Encode())
	for _, c := range []struct{ old, new, want string }{
		{`"AddPrefix"`, `"Captcha"`, "a:refuses b:both::80"},
		{`"Prefix"`, `"Guard":1,"Prefix"`, "a:refuses b:both::80"},
		{`"Priority"`, `"Guard":1,"Priority"`, "a:refuses b:refuses"},
		{"a.test`)", "a.test`) && Moon(`full`)", "a:refuses b:both::80"},
		{"a.test`)", "a.test`) ^^", "b:refuses"},
	} {
		if s, err := Decode([]byte(strings.Replace(encoded, c.old, c.new, 1))); err == nil || summary(s) != c.want {
			t.Errorf("%s: %q, %v", c.new, summary(s), err)
		}
	}
}
