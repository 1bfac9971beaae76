package scenarios

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/simca"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func signIn(b *browser.Browser, name, password string) {
	b.Fill("Name", name, "Password", password)
	b.Press("Sign in")
}

func TestAUserSignsInToAService(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		const wiki, dashboard = "https://wiki.example.test/env?a=1&b=%2F", "https://swarm.example.test:2376"
		f.Do("m1", "gateway enable --no-acme")
		f.Says("skep access enable", "m1", "service create -d --name wiki --http-host wiki.example.test,docs.example.test "+
			"--http-tls local --http-login alice,group:shop site")
		visitor := visitors.Visitor{URL: wiki, Roots: visitors.LocalCA(f, "m1")}
		visitor.Await(f, "w1", http.StatusServiceUnavailable)
		f.Do("m1", "access enable --name swarm.example.test")
		f.Do("m1", "access create alice --role none")
		f.Prints("m1", "gateway status", "skep access password alice")
		visitor.Await(f, "w1", http.StatusUnauthorized)
		visitors.Await(f, "w1", "https://docs.example.test/", http.StatusUnauthorized)
		if err := f.Call("m1", "POST", "/skep/access/alice/password", map[string]string{"Password": "the password"}, nil); err != nil {
			t.Fatal(err)
		}

		b := browser.New(f, "w1")
		b.Hosts["swarm.example.test"] = "m1"
		atForm := func() bool { return strings.HasPrefix(b.URL.String(), dashboard+"/ui/sign-in/service?") }
		leadsToForm := func(page string) {
			t.Helper()
			b.Load(page)
			if !atForm() {
				t.Fatalf("%s does not lead to the form: %v", page, b)
			}
		}

		// A password opens the page that was asked for.
		leadsToForm(strings.Replace(wiki, "https", "http", 1))
		signIn(b, "alice", "not the password")
		b.Sees("the name or the password is wrong")
		signIn(b, "alice", "the password")
		if b.URL.String() != wiki || !b.Has("X-Skep-User: alice") {
			t.Fatalf("after the sign-in: %v", b)
		}
		f.Prints("m1", "access log", "alice from "+f.OwnAddr("m1"))

		// The application gets no credential and no forged user.
		wikiURL, session := b.URL, b.Client.Jar.Cookies(b.URL)
		b.Client.Jar.SetCookies(wikiURL, []*http.Cookie{{Name: "own", Value: "1"}})
		forged := request(f, b.Client, http.StatusOK, "POST", wiki, "", "X_Skep_User", "root", "X-Skep-Groups", "root")
		page, _ := io.ReadAll(forged.Body) // a part of it fails the comparison
		got := regexp.MustCompile(`(?mi)^(Cookie|X.Skep)[^\r]*`).FindAllString(string(page), -1)
		if want := []string{"Cookie: own=1", "X-Skep-Name: alice", "X-Skep-User: alice"}; !slices.Equal(got, want) {
			t.Errorf("the application got %q, want %q", got, want)
		}

		// The session opens no other host name and no dashboard.
		b.Client.Jar.SetCookies(&url.URL{Scheme: "https", Host: "docs.example.test"}, session)
		leadsToForm("https://docs.example.test/")
		b.Load(strings.Replace(b.URL.String(), "docs.example.test", "elsewhere.test", 1))
		b.Sees("elsewhere.test is not among the host names")
		b.Open(dashboard + "/ui/")
		signIn(b, "alice", "the password")
		b.Sees("alice has no role in this swarm")

		// Signing out leads to the form again.
		b.Open(wiki)
		b.Sees("X-Skep-User: alice")
		b.Load("/.skep/sign-out")
		request(f, b.Client, http.StatusUnauthorized, "GET", wiki, "")
		leadsToForm(wiki)

		// A changed label ends the session.
		signIn(b, "alice", "the password")
		b.Sees("X-Skep-User: alice")
		f.Do("m1", "service update -d --http-login group:shop wiki")
		b.Until("the form", atForm)
	})
}

// request sends a request with pairs of header names and values, and ends the test unless the answer has a status.
func request(f *fleet.Fleet, c *http.Client, status int, method, target, body string, header ...string) *http.Response {
	f.T.Helper()
	req, err := http.NewRequest(method, target, strings.NewReader(body))
	if err != nil {
		f.T.Fatal(err)
	}
	for pair := range slices.Chunk(header, 2) {
		req.Header[pair[0]] = pair[1:]
	}

	resp, err := c.Do(req)
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { resp.Body.Close() })
	if resp.StatusCode != status {
		text, _ := io.ReadAll(resp.Body)
		f.T.Fatalf("%s %s: %s, want %d: %.300s", method, target, resp.Status, status, text)
	}
	return resp
}

const dashboardURL = "https://ui.example.com"

// TestAWorkerServesTheDashboard uses the dashboard, a sign-in and webhooks at port 443 of a worker.
func TestAWorkerServesTheDashboard(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		ca := simca.Start(f, "m1", ninetyDays)
		f.Do("m1", "access enable")
		token := f.Do("m1", "access create alice --role admin --no-context -q")
		f.Says(dashboardURL+"/ui/ on every node", "m1", "gateway enable --access-log --dashboard-name ui.example.com "+ca.Flags)
		f.Do("m1", "service create -d --name wiki --http-host wiki.example.com --http-login alice skep/whoami")
		f.Do("m1", "service create --name all -l traefik.enable=true -l traefik.http.routers.all.rule=PathPrefix(`/`) "+
			"-l traefik.http.routers.all.priority=9999 -l traefik.http.routers.all.tls=true skep/whoami")
		f.Do("m1", "run -d --name box busybox sh -c", "echo hello; sleep 1d")
		form := visitors.Visitor{URL: dashboardURL + "/ui/sign-in", Roots: ca.Roots, HTTP2: true}
		for _, machine := range []string{"w1", "m1"} {
			contains(t, form.Await(f, machine, http.StatusOK).Text, "Sign in with the token")
		}
		visitors.Await(f, "w1", "http://ui.example.com/ui/sign-in", http.StatusMovedPermanently)

		alice := form.Client(f, "w1")
		alice.Jar = browser.New(f, "w1").Client.Jar
		signedIn := request(f, alice, http.StatusSeeOther, "POST", form.URL, "token="+token,
			"Content-Type", "application/x-www-form-urlencoded", "X-Forwarded-For", "192.0.2.1")
		f.Prints("m1", "access log", "alice from "+f.OwnAddr("w1"))
		services := request(f, alice, http.StatusOK, "GET", dashboardURL+"/ui/services", "")
		for _, c := range append(signedIn.Cookies(), services.Cookies()...) {
			if !c.Secure {
				t.Errorf("the cookie %s is not Secure", c.Name)
			}
		}

		for _, line := range []string{
			"GET /version", "POST /containers/box/stop", "POST /skep/stacks/a%2Fpoll", "POST /ui/../containers/box/stop",
		} {
			method, path, _ := strings.Cut(line, " ")
			request(f, alice, http.StatusNotFound, method, dashboardURL+path, "", "Authorization", "Bearer "+token)
		}
		logs := request(f, alice, http.StatusOK, "GET", dashboardURL+"/ui/logs?container=box", "", "Accept", "text/event-stream")
		readUntil(t, logs.Body, "hello")
		openTerminal(f, f.IP("w1")+":443", "ui.example.com", alice.Jar, &tls.Config{RootCAs: ca.Roots, ServerName: "ui.example.com"}).Close()
		callWebhooks(f, form)

		f.Do("m1", "service rm all")
		visitors.Visitor{URL: "https://wiki.example.com/", Roots: ca.Roots}.Await(f, "w1", http.StatusUnauthorized)
		redirect := request(f, alice, http.StatusFound, "GET", "https://wiki.example.com/", "", "Accept", "text/html", "Sec-Fetch-Mode", "navigate")
		page := redirect.Header.Get("Location")
		if !strings.HasPrefix(page, dashboardURL+"/ui/sign-in/service?") {
			t.Fatalf("the users of a site sign in at %s", page)
		}
		request(f, alice, http.StatusOK, "GET", page, "")

		f.Do("m1", "access rm alice")
		if _, err := io.Copy(io.Discard, logs.Body); err == nil || strings.Contains(err.Error(), "Client.Timeout") {
			t.Errorf("the stream of a removed user was not cut: %v", err)
		}
		f.Says(dashboardURL+":2376/ui/ on the managers only", "m1", "gateway update --dashboard-public=false")
		form.Await(f, "w1", http.StatusNotFound)
	})
}

func readUntil(t *testing.T, stream io.Reader, text string) {
	t.Helper()
	lines := bufio.NewScanner(stream)
	for lines.Scan() {
		if strings.Contains(lines.Text(), text) {
			return
		}
	}
	t.Fatalf("the stream ended without %q: %v", text, lines.Err())
}

// openTerminal runs a command in the container box, at an address of the dashboard and with the session in jar. It
// returns the open terminal.
func openTerminal(f *fleet.Fleet, addr, host string, jar http.CookieJar, trust *tls.Config) *websocket.Conn {
	config, errConfig := websocket.NewConfig("wss://"+host+"/ui/containers/box/shell", "https://"+host)
	conn, errDial := f.Dial(f.T.Context(), "tcp", addr)
	if err := cmp.Or(errConfig, errDial); err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second)) // it never fails in a simulation

	token := ""
	for _, c := range jar.Cookies(&url.URL{Scheme: "https", Host: host, Path: "/ui/"}) {
		config.Header.Add("Cookie", c.String())
		if c.Name == "__Host-skep-token" {
			token = c.Value
		}
	}
	ws, err := websocket.NewClient(config, tls.Client(conn, trust))
	if err != nil {
		f.T.Fatal(err)
	}

	errSize := websocket.JSON.Send(ws, map[string]any{"Token": token, "Cols": 80, "Rows": 24})
	if err := cmp.Or(errSize, websocket.Message.Send(ws, []byte("echo $((6*7))nd\n"))); err != nil {
		f.T.Fatal(err)
	}
	readUntil(f.T, ws, "42nd")

	return ws
}

// callWebhooks calls the URLs that skep prints for webhooks, at the gateway of w1 and at the port of m1.
func callWebhooks(f *fleet.Fleet, caller visitors.Visitor) {
	f.Do("m1", "stack seal shop")
	worker, manager := caller.Client(f, "w1"), caller.Client(f, "m1")
	for _, command := range []string{"access create hook --role webhook --no-context", "stack follow -d shop https://127.9.0.1/shop.git"} {
		hook := regexp.MustCompile(`https://\S+token=\S+`).FindString(f.Do("m1", command))
		path, found := strings.CutPrefix(strings.Replace(hook, "=IMAGE", "=shop", 1), dashboardURL+"/")
		if !found {
			f.T.Fatalf("the webhook is at %q", hook)
		}

		request(f, worker, http.StatusOK, "POST", dashboardURL+"/"+path, strings.Repeat(" ", 100<<10))
		request(f, manager, http.StatusOK, "POST", dashboardURL+":2376/"+path, "")
		request(f, worker, http.StatusUnauthorized, "POST", dashboardURL+"/"+strings.Replace(path, "token=", "token=x", 1), "")
	}
	f.Prints("m1", "service logs skep-gateway", "POST /skep/stacks/shop/poll HTTP") // without the token
}
