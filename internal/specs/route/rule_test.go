package route

import (
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func request(host, path string) *Request {
	r := httptest.NewRequest("GET", "/?page=1&page=a+b;debug&bad=%zz", nil)
	r.Header.Set("X-Stage", "beta")
	return &Request{Request: r, Hostname: host, Path: path, Client: netip.MustParseAddr("10.1.2.3")}
}

// ruleCases say whether a rule matches GET www.a.test/api/12, with the query of request.
var ruleCases = map[string]bool{
	"Host(`WWW.a.test.`)":                             true,
	"Host(`*.A.test`)":                                true,
	"Host(`*.test`)":                                  false,
	"Host(`*.www.a.test`)":                            false,
	"Host(`a.test`)":                                  false,
	"host(\"b.test\", `www.a.test`)":                  true,
	"HostRegexp(`^.+\\.a\\.test$`)":                   true,
	"HostRegexp(`^\\p{L}{3}\\.a`)":                    true,
	"HostRegexp(`{sub:[a-z]{3}}.a.test`)":             true,
	"HostRegexp(`{sub}.test`)":                        false,
	"HostRegexp(`a.test`)":                            false,
	"Path(`/api`)":                                    false,
	"Path(`/api/{id:[0-9]+}`)":                        true,
	"PathPrefix(`/ap`)":                               true,
	"PathRegexp(`\\d$`)":                              true,
	"Method(`POST`, `get`)":                           true,
	"Header(`x-stage`, `bet`)":                        false,
	"Headers(`x-stage`, `beta`)":                      true,
	"HeaderRegexp(`X-Stage`, `^b`)":                   true,
	"ClientIP(`10.0.0.0/8`) && !ClientIP(`::1`)":      true,
	"Query(`page`, `a b`)":                            true,
	"Query(`page`, `a`)":                              false,
	"Query(`debug`)":                                  true,
	"Query(`page`)":                                   false,
	"Query(`page=1`, `debug=`)":                       true,
	"Query(`page=1`, `other=`)":                       false,
	"Query(`page={n:[0-9]+}`)":                        true,
	"QueryRegexp(`page`, `^a`)":                       true,
	"QueryRegexp(`bad`, `.*`)":                        false,
	"Method(`GET`) || Path(`/`) && Path(`/x`)":        true,
	"( Method(`GET`) || Path(`/`) ) && Path(`/x`)":    false,
	"!(Host(`b.test`) || Path(`/x`))&&!!Path(`/{a}`)": false,
}

func TestRulesMatch(t *testing.T) {
	for text, want := range ruleCases {
		rule, err := new(budget).parseRule(text)
		if err != nil || rule.Match(request("www.a.test", "/api/12")) != want {
			t.Errorf("%s: want %v, error %v", text, want, err)
		}
	}
}

func TestUnknownMatchersMatchAllThatCouldBeMeant(t *testing.T) {
	for _, text := range []string{"Host(`a`) && Cookie(`x`)", "Host(`a`) && !Query(`x`, `y`, `z`)", "Host(`a`) && PathRegexp(`(`)"} {
		rule, err := new(budget).parseRule(text)
		if err == nil || !rule.Match(request("a", "/")) || rule.Match(request("b", "/")) {
			t.Errorf("%s: error %v", text, err)
		}
	}
}

func TestInvalidRules(t *testing.T) {
	for _, text := range []string{
		"", "Host", "Host()", "Host('a')", "Host(`a`", "Host(`a`) Host(`b`)", "Host(`a`) & Path(`/`)", "(Host(`a`)", "Host(`a b`)",
		strings.Repeat("!", maxDepth+1) + "Host(`a`)", strings.Repeat("Host(`a`)||", maxRule/10) + "Host(`a`)",
		"HostRegexp(`(abcdefgh){1000}`)",
	} {
		if rule, err := new(budget).parseRule(text); rule != nil || err == nil {
			t.Errorf("%.40s: accepted", text)
		}
	}
}

// FuzzParseRule also checks what gateways rely on: a rule matches no host but those of Hosts, and its text is the same rule.
func FuzzParseRule(f *testing.F) {
	for text := range ruleCases {
		f.Add(text, "www.a.test", "/api/12", "page=1;debug")
		f.Add("Host(`a.test`) && !("+text+") || Cookie(`a`)", "a.test", "/", "%zz=&")
	}
	f.Fuzz(func(t *testing.T, text, host, path, query string) {
		rule, err := new(budget).parseRule(text)
		if rule == nil {
			if err == nil {
				t.Fatal("neither a rule nor an error")
			}
			return
		}
		req := request(host, path)
		req.URL.RawQuery = query
		if again, _ := new(budget).parseRule(rule.String()); again == nil || again.Match(req) != rule.Match(req) {
			t.Errorf("%q is another rule", rule)
		}
		if hosts, only := rule.Hosts(); rule.Match(req) && only && !slices.Contains(hosts, host) {
			t.Errorf("matches %q, which is not in %q", host, hosts)
		}
	})
}

func TestMiddlewaresOnARouterWithoutARuleAreReported(t *testing.T) {
	c := Parse("web", parseLines(site+"r.typo.middlewares=staff"))
	if len(c.Problems) != 1 || !strings.Contains(c.Problems[0].String(), "router typo has no rule") {
		t.Errorf("problems: %v", c.Problems)
	}
}
