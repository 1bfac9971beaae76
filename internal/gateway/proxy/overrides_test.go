package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

var sentOverrides = []string{
	"SCRIPT_NAME: /x", "Script-Name: /x", "path.info: /admin", "X-Original-URL: /admin", "X_Rewrite_Url: /admin",
	"X-Middleware-Subrequest: middleware", "X.Forwarded.Prefix: /x",
}

// without returns what fixture.check needs to find that the headers with a prefix did not arrive.
func without(prefix string, headers []string) (absent []string) {
	for _, header := range headers {
		name, _, _ := strings.Cut(header, ": ")
		absent = append(absent, prefix+name+": ")
	}

	return absent
}

func TestNoHeaderNamesAnotherPath(t *testing.T) {
	f := start(t, secureSite, echo, trusting("127.0.0.0/8"))
	f.await("the UDP port", func() bool { return f.g.altSvc.Load() != nil })
	sent := append([]string{"Api_key: 1"}, sentOverrides...)
	want := append([]string{"Got-Api_key: 1"}, without("Got-", sentOverrides)...)

	for _, protocol := range []func(){func() {}, f.useHTTP3} {
		protocol()
		f.check(f.get("https://a.test/x/admin", sent...), 200, "/x/admin", want...)

		long := strings.Repeat("x", maxPayload+1)
		f.check(f.do("POST", "https://a.test/", strings.NewReader(long), sent...), 200, "/"+long, want...)
	}
}

func TestNoTrailerNamesAnotherPath(t *testing.T) {
	f := start(t, plainSite, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.Trailer)
	})

	a := f.connect().send("POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n" +
		"Trailer: Sum, SCRIPT_NAME\r\n\r\n1\r\nx\r\n0\r\nSum: 1\r\n" + strings.Join(sentOverrides, "\r\n") + "\r\n\r\n")

	f.check(a, 200, "map[Sum:[1]]")
}

func TestNoHeaderNamesAnotherPathToAForwardAuth(t *testing.T) {
	f := startAuth(t, echo)

	a := f.get("http://a.test/admin", append([]string{"Want: 401"}, sentOverrides...)...)

	f.check(a, 401, "", without("Saw-", sentOverrides)...)
}

func TestAMiddlewareMayNameThePath(t *testing.T) {
	f := start(t, using("headers.customrequestheaders.SCRIPT_NAME=/app"), echo)

	f.check(f.get("http://a.test/", "SCRIPT_NAME: /x"), 200, "/", "Got-Script_name: /app")
}
