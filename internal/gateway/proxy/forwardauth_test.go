package proxy

import (
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// verify answers with the status in the header Want, or admits the user ann. It returns the request's headers as Saw-….
func verify(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	for name, values := range r.Header {
		h["Saw-"+name] = values
	}
	h.Set("Saw-Request", r.Method+" "+r.Host+r.RequestURI)
	h.Set("Remote-User", "ann")
	h.Set("Location", "/sign-in")
	h["Set-Cookie"] = []string{"session=new", "other=1", "skep-session=forged"}
	if status, err := strconv.Atoi(r.Header.Get("Want")); err == nil {
		w.WriteHeader(status)
	}
	io.WriteString(w, "from the server")
}

// startAuth runs a site behind the service auth, which has one task.
func startAuth(t *testing.T, site http.HandlerFunc, options ...string) *fixture {
	t.Parallel()
	f := newFixture(t, behindProxy(""))
	f.set(f.service("auth", "skep.http.port="+f.taskPort(), f.task(verify)), f.service("web", authLabels("http://auth:"+f.taskPort(), options...), f.task(site)))
	return f
}

func authLabels(server string, options ...string) string {
	return using("forwardauth." + strings.Join(append(options, "address="+server+"/verify?a=1"), "\nm.m.forwardauth."))
}

func TestForwardAuthPassesOnRefusals(t *testing.T) {
	f := startAuth(t, echo)
	a := f.do("POST", "http://a.test/x/../y?z", strings.NewReader("body"), "Want: 401", "Cookie: a=b", "X-Forwarded-For: 192.0.2.1",
		"X-Forwarded-Uri: /public", "X-Forwarded-Method: OPTIONS", "X-Forwarded-Prefix: /p")
	server := "auth:" + f.taskPort()
	f.check(a, 401, "", "Saw-Request: GET "+server+"/verify?a=1", "Saw-Cookie: a=b", "Saw-X-Forwarded-Method: POST", "Saw-X-Forwarded-Uri: /y?z",
		"Saw-X-Forwarded-Host: a.test", "Saw-X-Forwarded-Proto: http", "Saw-X-Forwarded-For: 192.0.2.1", "Saw-X-Forwarded-Prefix: ", "Saw-Content-Length: ",
		"Location: http://"+server+"/sign-in", "Set-Cookie: session=new|other=1", "Got-Host: ")
	if a.body != "from the server" {
		t.Errorf("body %q", a.body)
	}
	f.check(f.get("http://a.test/", "Want: 302"), 302, "")
	f.check(f.do("POST", "http://a.test/", strings.NewReader("body"), "Want: 204"), 200, "/body", "Got-Remote-User: ", "Set-Cookie: ")
}

func TestForwardAuthOptionsForTheServer(t *testing.T) {
	f := startAuth(t, echo, "trustforwardheader=true", "authrequestheaders=want", "preserverequestmethod=true", "preservelocationheader=true",
		"authsigninurl=https://sso.test/")
	f.check(f.do("PUT", "http://a.test/x", nil, "Want: 403", "Cookie: a=b", "X-Forwarded-For: 192.0.2.1", "X-Forwarded-Uri: /public"), 403, "",
		"Saw-Request: PUT auth:"+f.taskPort()+"/verify?a=1", "Saw-Cookie: ", "Saw-X-Forwarded-For: 192.0.2.1, 127.0.0.1",
		"Saw-X-Forwarded-Uri: /x", "Location: /sign-in")
	f.check(f.get("http://a.test/", "Want: 401"), 302, "", "Location: https://sso.test/")
}

func TestHeadersOfForwardAuthNeverComeFromTheClient(t *testing.T) {
	forged := []string{"Remote-User: root", "Remote_user: root", "Remote.user: root", "Remote-Groups: admin", "Remote_groups: admin"}
	for _, option := range []string{"authresponseheaders=remote-user, Remote-Groups,Content-Length", "authresponseheadersregex=^(Remote-|Content-L)"} {
		t.Run(option, func(t *testing.T) {
			f := startAuth(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header()["Set-Cookie"] = []string{"session=old", "own=1"}
				echo(w, r)
				io.WriteString(w, r.Trailer.Get("Remote-Groups"))
			}, option, "addauthcookiestoresponse=session,skep-session")
			f.check(f.get("http://a.test/", forged...), 200, "/", "Got-Remote-User: ann", "Got-Remote_user: ", "Got-Remote.user: ", "Got-Remote-Groups: ",
				"Got-Remote_groups: ", "Set-Cookie: own=1|session=new")
			f.check(f.connect().send("POST / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\nTrailer: Remote-Groups\r\n\r\n"+
				"1\r\nx\r\n0\r\nRemote-Groups: admin\r\n\r\n"), 200, "/x")
		})
	}
}

func TestForwardAuthFailsClosed(t *testing.T) {
	f := start(t, plainSite, echo, func(g *Gateway) { g.bounds.wait = 300 * time.Millisecond })
	auth := func(tasks ...feed.Backend) { f.set(f.service("auth", "skep.http.port="+f.taskPort(), tasks...)) }
	f.set(f.service("web", authLabels("http://auth:"+f.taskPort(), "maxresponsebodysize=5"), f.task(echo)))
	f.check(f.get("http://a.test/"), 503, "")
	auth()
	f.check(f.get("http://a.test/"), 503, "")
	auth(f.silentTask())
	f.check(f.get("http://a.test/"), 503, "")
	auth(f.task(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	f.check(f.get("http://a.test/"), 502, "")
	auth(f.task(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "too long", http.StatusForbidden) }))
	f.check(f.get("http://a.test/"), 502, "")
}

func TestForwardAuthSkipsATaskThatDoesNotListen(t *testing.T) {
	f := startAuth(t, echo)
	f.set(f.service("auth", "skep.http.port="+f.taskPort(), f.silentTask(), f.task(verify)))
	for range 3 {
		f.check(f.get("http://a.test/"), 200, "/")
	}
}

func TestForwardAuthVerifiesTheCertificateOfAnAddress(t *testing.T) {
	f := start(t, plainSite, echo)
	server := httptest.NewUnstartedServer(http.HandlerFunc(verify))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for _, c := range []struct {
		option, value string
		status        int
	}{{"insecureskipverify", "false", 502}, {"insecureskipverify", "true", 200}, {"ca", ca, 200}, {"ca", "/ca.pem", 503}} {
		option := "tls." + c.option + "=" + strings.ReplaceAll(c.value, "\n", "¶")
		f.set(f.service("web", authLabels(server.URL, option), f.task(echo)))
		f.check(f.get("http://a.test/"), c.status, "/")
	}
}
