package plan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/cluster"
)

// site returns a service of a Compose file with labels, which are separated by semicolons.
func site(name, labels string) string {
	labels = strings.NewReplacer("R.", "traefik.http.routers.", "M.", "traefik.http.middlewares.").Replace(labels)

	text := fmt.Sprintf("  %s:\n    image: web\n    deploy:\n      labels:\n      - skep.http.port=80\n", name)
	for label := range strings.FieldsFuncSeq(labels, func(r rune) bool { return r == ';' }) {
		text += fmt.Sprintf("      - %q\n", label)
	}

	return text
}

func TestWhateverOpensASiteIsARisk(t *testing.T) {
	const (
		host    = "skep.http.host=a.test;"
		login   = "skep.http.login=ann;"
		sources = "skep.http.sources=10.0.0.0/8;"

		router   = "traefik.enable=true;R.web.rule=Host(`a.test`);"
		pattern  = "traefik.enable=true;R.web.rule=HostRegexp(`^.+\\.a\\.test`);"
		both     = "Host(`a.test`) || Host(`www.a.test`)"
		alias    = "traefik.enable=true;R.web.rule=" + both + ";"
		uses     = "R.web.middlewares=m;"
		admin    = "traefik.enable=true;R.admin.rule=Host(`a.test`) && PathPrefix(`/admin`);R.admin.middlewares=m;"
		health   = "R.health.rule=Host(`a.test`) && Path(`/health`);R.health.tls=true;"
		office   = "traefik.enable=true;R.office.rule=Host(`a.test`) && ClientIP(`10.0.0.0/8`);"
		secure   = "R.web.entrypoints=websecure;R.web.tls=true;"
		plain    = "R.plain.rule=Host(`a.test`);R.plain.entrypoints=web;"
		toHTTPS  = "R.plain.middlewares=up;M.up.redirectscheme.scheme=https;"
		password = "M.m.basicauth.users=ann:{SHA}x;"
		forward  = "M.m.forwardauth.address=https://auth.test/check;"
		allow    = "M.m.ipallowlist.sourcerange=10.0.0.0/8;"
		harmless = "M.m.compress=true;"
		chain    = "M.m.chain.middlewares=inner;M.inner.basicauth.users=ann:{SHA}x;"

		guarded  = router + uses + password
		paths    = router + admin + password
		redirect = plain + toHTTPS

		noLogin, noList = string(cluster.LoginRemoved), string(cluster.AllowListRemoved)
	)
	web := func(labels string) string { return site("web", labels) }
	auth := func(labels string) string { return site("auth", "skep.http.host=b.test;traefik.enable=true;"+labels) }
	publish := func(port string) string { return "    ports: ['" + port + "']\n" }
	swap := strings.ReplaceAll

	for name, c := range map[string]struct{ before, after, want string }{
		"no login":                {web(host + login), web(host), noLogin},
		"no sources":              {web(host + sources), web(host), noList},
		"neither":                 {web(host + login + sources), web(host), noList + " " + noLogin},
		"all sources":             {web(host + sources), web(host + "skep.http.sources=0.0.0.0/0"), noList},
		"sources for a login":     {web(host + login), web(host + sources), noLogin},
		"a renamed service":       {web(host + login), site("front", host), noLogin},
		"a renamed site":          {web(host + login), web("skep.http.host=b.test"), noLogin},
		"a published port":        {web(host + login), web(host+login) + publish("8080:80"), noLogin},
		"no password":             {web(guarded), web(router + password), noLogin},
		"no forward auth":         {web(router + uses + forward), web(router), noLogin},
		"no ipallowlist":          {web(router + uses + allow), web(router), noList},
		"no ClientIP":             {web(office), web(router), noList},
		"another middleware":      {web(guarded), web(router + uses + harmless), noLogin},
		"a shorter chain":         {web(router + uses + chain), web(router + uses + harmless), noLogin},
		"no router for a path":    {web(paths), web(router), noLogin},
		"no router beside claims": {web(host + admin + password), web(host), noLogin},
		"a narrower path":         {web(paths), web(swap(paths, "/admin", "/admin/x")), noLogin},
		"an exact path":           {web(paths), web(swap(paths, "PathPrefix", "Path")), noLogin},
		"a name without the path": {web(paths), web(alias + admin + password), noLogin},
		"both halves":             {web(host + sources), web(host + "skep.http.sources=0.0.0.0/1,128.0.0.0/1"), noList},
		"a public path":           {web(guarded), web(guarded + health), noLogin},
		"a regular expression":    {web(pattern + uses + password), web(swap(pattern, ".+", ".*")), noLogin},
		"a router for HTTP":       {web(guarded + secure + redirect), web(guarded + secure + plain), noLogin},
		"another definer":         {web(router+uses) + auth(password), web(router+uses) + auth(harmless), noLogin},
		"disabled routers":        {web(host + guarded), web(host + swap(guarded, "true", "false")), noLogin},

		"a first login":          {web(host), web(host + login), ""},
		"other users":            {web(host + login), web(host + "skep.http.login=bob"), ""},
		"other sources":          {web(host + sources), web(host + "skep.http.sources=192.0.2.0/24"), ""},
		"a login for a password": {web(guarded), web(host + login), ""},
		"a password for a login": {web(host + login), web(guarded), ""},
		"another name":           {web(host + login), web("skep.http.host=a.test,b.test;" + login), ""},
		"a name with the path":   {web(paths), web(swap(paths, "Host(`a.test`)", "("+both+")")), ""},
		"a renamed router":       {web(guarded), web(swap(router+uses, "R.web", "R.new") + password), ""},
		"a removed site":         {web(host + login), web(""), ""},
		"a new public site":      {web(host + login), web(host+login) + site("blog", "skep.http.host=b.test"), ""},
		"a path stays public":    {web(guarded + health), web(router + uses + forward + health), ""},
		"a port at the loopback": {web(host + login), web(host+login) + publish("127.0.0.1:8080:80"), ""},
		"a redirect to HTTPS":    {web(guarded + secure), web(guarded + secure + redirect), ""},
		"no exception":           {web(guarded + office), web(guarded), ""},
	} {
		s := plantest.New()
		deploy(t, s, "services:\n"+c.before, true)

		risks := s.Plan(stackOf(t, "services:\n"+c.after), true).Risks()
		codes := slices.Compact(slices.Sorted(strings.FieldsSeq(codesOf(risks))))
		if strings.Join(codes, " ") != c.want {
			t.Errorf("%s: the risks are %v, want %q", name, risks, c.want)
		}
	}
}
