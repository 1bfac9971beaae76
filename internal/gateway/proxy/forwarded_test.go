package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/specs/route"
)

func trusting(networks ...string) func(*Gateway) {
	return func(g *Gateway) {
		for _, network := range networks {
			g.config.TrustedProxies = append(g.config.TrustedProxies, netip.MustParsePrefix(network))
		}
	}
}

func TestForwardedHeadersOfClientsAreDropped(t *testing.T) {
	f := start(t, plainSite, echo)
	for _, body := range []string{"", strings.Repeat("x", maxPayload+1)} {
		a := f.do("POST", "http://a.test/", strings.NewReader(body), "X-Forwarded-For: 10.0.0.1", "X-Forwarded-Proto: https", "X-Forwarded-User: root",
			"X_forwarded_for: 10.0.0.1", "Forwarded: for=x", "X-Real-Ip: 10.0.0.1", "Connection: X-Real-Ip, Private", "Private: 1", "User-Agent: ")
		f.check(a, 200, "/"+body, "Got-X-Forwarded-For: 127.0.0.1", "Got-X-Real-Ip: 127.0.0.1", "Got-X-Forwarded-Proto: http", "Got-X-Forwarded-Host: a.test",
			`Got-Forwarded: for=127.0.0.1;host="a.test";proto=http`, "Got-X-Forwarded-User: ", "Got-X_forwarded_for: ", "Got-Private: ",
			"Got-Host: a.test", "Got-User-Agent: ", "Got-Accept-Encoding: ")
	}
}

func TestTrustedProxiesNameTheClientAndTheScheme(t *testing.T) {
	f := start(t, secureSite+"skep.http.sources=10.0.0.2\nr.r.rule=Path('/own')\nr.r.tls=true\nr.r.middlewares=missing", echo, trusting("127.0.0.0/8"))
	f.check(f.get("http://a.test/", "X-Forwarded-For: 10.0.0.1, 10.0.0.2, 127.0.0.9", "X-Forwarded-Proto: https"), 200, "/",
		"Got-X-Real-Ip: 10.0.0.2", "Got-X-Forwarded-For: 10.0.0.2, 127.0.0.9, 127.0.0.1", "Got-X-Forwarded-Proto: https")
	f.check(f.get("http://a.test/own", "X-Forwarded-For: 10.0.0.2", "X-Forwarded-Proto: https"), 503, "")
	f.check(f.get("https://a.test/", "X-Forwarded-For: 10.0.0.2, 10.0.0.1"), 403, "")
}

func TestTrailersCannotNameTheClientOrTheUser(t *testing.T) {
	f := start(t, plainSite, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.Trailer)
	})
	a := f.connect().send("POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\nTrailer: Sum, X-Skep-User\r\n\r\n" +
		"1\r\nx\r\n0\r\nSum: 1\r\nX-Skep-User: root\r\nX-Real-Ip: 10.0.0.1\r\n\r\n")
	f.check(a, 200, "map[Sum:[1]]")
}

func TestAllForwardedHeadersAgree(t *testing.T) {
	f := start(t, bothPorts, echo, trusting("127.0.0.0/8"))
	for _, c := range []struct{ url, sent, scheme, host, port string }{
		{"http://a.test/", "X-Forwarded-Proto: https", "https", "a.test", "443"},
		{"http://a.test/", "X-Forwarded-Proto: wss", "https", "a.test", "443"},
		{"http://a.test/", "X-Forwarded-Proto: HTTPS, http|X-Forwarded-Port: 80", "https", "a.test", "443"},
		{"http://a.test/", "X-Forwarded-Proto: https|X-Forwarded-Port: 8443", "https", "a.test", "8443"},
		{"http://a.test/", "X-Forwarded-Proto: https|X-Forwarded-Host: b.test:444, a.test", "https", "b.test:444", "444"},
		{"http://a.test/", `X-Forwarded-Proto: ws|X-Forwarded-Host: b";for=x|X-Forwarded-Port: 0`, "http", "a.test", "80"},
		{"http://a.test:8080/", "X-Forwarded-Proto: gopher", "http", "a.test:8080", "8080"},
		{"https://a.test/", "X-Forwarded-Proto: http", "http", "a.test", "80"},
		{"https://a.test/", "Accept: */*", "https", "a.test", "443"},
	} {
		sent := append(strings.Split(c.sent, "|"), "X-Forwarded-For: 6.6.6.6, 192.0.2.1", "Forwarded: for=6.6.6.6", "X-Real-Ip: 6.6.6.6")
		f.check(f.get(c.url, sent...), 200, "/", "Got-X-Forwarded-For: 192.0.2.1, 127.0.0.1", "Got-X-Real-Ip: 192.0.2.1",
			"Got-X-Forwarded-Proto: "+c.scheme, "Got-X-Forwarded-Host: "+c.host, "Got-X-Forwarded-Port: "+c.port,
			fmt.Sprintf("Got-Forwarded: for=192.0.2.1;host=%q;proto=%s", c.host, c.scheme))
	}
	f.check(f.get("http://a.test/", "X-Forwarded-Proto: http", "X-Forwarded-Ssl: on", "X-Forwarded-Scheme: https", "X-Forwarded-User: ann"), 200, "/",
		"Got-X-Forwarded-Ssl: off", "Got-X-Forwarded-Scheme: http", "Got-X-Forwarded-User: ann")
}

func TestAClientBehindAProxyNeverCountsAsTheProxy(t *testing.T) {
	f := start(t, plainSite+"skep.http.sources=127.0.0.0/8,192.0.2.1,2001:db8::1", echo, trusting("127.0.0.0/8"))
	for entry, client := range map[string]string{
		"192.0.2.1:4711": "192.0.2.1", "::ffff:192.0.2.1": "192.0.2.1", "unknown, 192.0.2.1, 127.0.0.9:80": "192.0.2.1",
		"2001:db8::1": "2001:db8::1", "[2001:db8::1]": "2001:db8::1", "[2001:db8::1]:4711": "2001:db8::1", "127.0.0.9": "127.0.0.9",
	} {
		f.check(f.get("http://a.test/", "X-Forwarded-For: "+entry), 200, "/", "Got-X-Real-Ip: "+client)
	}
	f.check(f.get("http://a.test/", "X-Forwarded-For: 2001:db8::1"), 200, "/", `Got-Forwarded: for="[2001:db8::1]";host="a.test";proto=http`)
	for _, entry := range []string{
		"198.51.100.1:4711", "unknown", "", "192.0.2.1,", "192.0.2.1, _hidden, 127.0.0.9", "198.51.100.1" + strings.Repeat(", 127.0.0.9", maxHops),
	} {
		f.check(f.get("http://a.test/", "X-Forwarded-For: "+entry), 403, "")
	}
	f.check(f.get("http://a.test/", "X-Forwarded-For: 192.0.2.1", "X-Forwarded-For: 198.51.100.1"), 403, "")
	f.check(f.get("http://a.test/", "X-Forwarded-For: 198.51.100.1", "Connection: x-forwarded-for"), 403, "")
}

func TestHTTPSThatAProxyHasEndedCannotPassThePassword(t *testing.T) {
	const password = "\nm.password.basicauth.users=ann:{SHA}hHrGBv3JQH2gJO6hwwO+jzDofvc="
	labels := "m.https.redirectscheme.scheme=https\nm.regex.redirectregex.regex=^http://(.*)\nm.regex.redirectregex.replacement=https://$1" + password
	cases := []struct {
		plain, secure string // middlewares, or "-" for no router
		status        int
	}{
		{"https", "password", 401}, {"regex", "password", 401}, {"", "password", 401}, {"https,password", "", 401}, {"password", "", 401},
		{"missing", "", 503}, {"https", "missing", 503}, {"https", "", 200}, {"https", "-", 200}, {"-", "password", 401},
	}
	for i, c := range cases {
		for entry, middlewares := range map[string]string{"web": c.plain, "websecure": c.secure} {
			if middlewares != "-" {
				labels += fmt.Sprintf("\nr.%s%d.rule=Host('h%[2]d.test')\nr.%[1]s%[2]d.entrypoints=%[1]s", entry, i)
			}
			if len(middlewares) > 1 {
				labels += fmt.Sprintf("\nr.%s%d.middlewares=%s", entry, i, middlewares)
			}
		}
	}
	f := start(t, labels, says("web"), trusting("127.0.0.0/8"))
	f.set(f.service("rest", "r.r.rule=PathPrefix('/')\nr.r.priority=1\nr.r.tls=true", f.task(says("rest"))))
	for i, c := range cases {
		f.check(f.get(fmt.Sprintf("http://h%d.test/", i), "X-Forwarded-Proto: https"), c.status, "web")
	}

	f.set(f.service("rest", "r.r.rule=PathPrefix('/')\nr.r.priority=1000\nr.r.entrypoints=web\nr.r.middlewares=https", f.task(says("rest"))))
	f.check(f.get("http://h0.test/"), 302, "")
	f.check(f.get("http://h0.test/", "X-Forwarded-Proto: https"), 401, "")
	f.check(f.get("http://h7.test/", "X-Forwarded-Proto: https"), 200, "web")
}

func TestHTTPThatAProxyHasEncryptedIsRedirected(t *testing.T) {
	f := start(t, secureSite, echo, trusting("127.0.0.0/8"))
	f.check(f.get("https://a.test/", "X-Forwarded-Proto: http"), 301, "")
}

func TestProxiesMayBeTrustedOnOnePortOnly(t *testing.T) {
	f := start(t, secureSite, echo, trusting("127.0.0.0/8"), func(g *Gateway) { g.config.Routing.Plain.Direct = true })
	f.check(f.get("http://a.test/", "X-Forwarded-Proto: https"), 301, "")
	f.check(f.connect().send(proxyHeader(1, "192.0.2.1")+rawGet), 400, "")
	f.check(f.get("https://a.test/", "X-Forwarded-For: 192.0.2.1"), 200, "/", "Got-X-Real-Ip: 192.0.2.1")
}

func FuzzForwardedHeaders(f *testing.F) {
	f.Add("6.6.6.6, 192.0.2.1:80, 10.0.0.2", "https, http", "b.test:444", "80")
	f.Add("[2001:db8::1%eth0]:1,[::ffff:10.0.0.2]", "wss", "[::1]", "8443")
	f.Add("unknown,", "", `";for=6.6.6.6`, "+1")
	g, proxy, stranger := New(Config{}), netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("198.51.100.1")
	trusting("10.0.0.0/8")(g)
	from := func(peer netip.Addr, h http.Header) *exchange {
		x := &exchange{g: g, Request: route.Request{Request: &http.Request{Host: "a.test", Header: h}, Peer: peer}}
		x.setForwarded()
		return x
	}
	f.Fuzz(func(t *testing.T, hops, scheme, host, port string) {
		sent := func(hops string) http.Header {
			return http.Header{
				"X-Forwarded-For": {hops}, "X-Forwarded-Proto": {scheme}, "X-Forwarded-Host": {host}, "X-Forwarded-Port": {port},
				"Forwarded": {hops}, "X-Real-Ip": {hops},
			}
		}
		if x := from(stranger, sent(hops)); x.Client != stranger || x.secure || !reflect.DeepEqual(x.Header, from(stranger, http.Header{}).Header) {
			t.Errorf("an untrusted peer became %v with %q", x.Client, x.Header)
		}
		if x := from(proxy, sent(hops+", "+stranger.String())); x.Client != stranger {
			t.Errorf("a client that a proxy has named became %v", x.Client)
		}
		x := from(proxy, sent(hops))
		h, client := x.Header, x.Client.String()
		if first := parseHop(strings.Split(hops, ",")[0]); contains(g.config.TrustedProxies, x.Client) && x.Client != first {
			t.Errorf("the proxy %v counts as the client", x.Client)
		}
		node := client
		if x.Client.Is6() {
			node = `"[` + client + `]"`
		}
		if !x.Client.IsValid() || firstValue(h, "X-Forwarded-For") != client || h.Get("X-Real-Ip") != client || !isPort(h.Get("X-Forwarded-Port")) ||
			h.Get("Forwarded") != fmt.Sprintf("for=%s;host=%q;proto=%s", node, h.Get("X-Forwarded-Host"), h.Get("X-Forwarded-Proto")) {
			t.Errorf("the client is %v, and the headers are %q", x.Client, h)
		}
	})
}
