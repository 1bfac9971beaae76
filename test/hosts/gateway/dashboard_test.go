//go:build root

package gateway

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	"github.com/skep-dev/skep/test/hosts/fixtures/chromium"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const dashboardURL = "https://ui.example.com"

// TestAWorkerServesTheDashboard uses the dashboard, a sign-in and a webhook at port 443 of a worker.
func TestAWorkerServesTheDashboard(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1")
	ca := testca.Start(f, "m1", 0)
	f.Do("m1", "access enable")
	token := strings.TrimSpace(f.Do("m1", "access create alice --role admin --no-context -q"))
	f.Says(dashboardURL+"/ui/ on every node", "m1", "gateway enable --access-log --dashboard-name ui.example.com "+ca.Flags)
	f.Do("m1", "service create -d --name wiki --http-host wiki.example.com --http-login alice skep/whoami")
	f.Do("m1", "service create -d --name all -l traefik.enable=true -l traefik.http.routers.all.rule=PathPrefix(`/`) "+
		"-l traefik.http.routers.all.priority=9999 -l traefik.http.routers.all.tls=true skep/whoami")
	f.Do("m1", "run -d --name box --stop-timeout 0 busybox sh -c", "echo hello; sleep 1000")
	f.Running("m1", "all", 1)
	webclient.Served(f, "w1", dashboardURL+"/ui/sign-in", ca.Issued, http.StatusOK)
	webclient.Served(f, "m1", dashboardURL+"/ui/sign-in", ca.Issued, http.StatusOK)
	webclient.Served(f, "w1", "http://ui.example.com/ui/sign-in", nil, http.StatusMovedPermanently)

	browser := webclient.New(f.IP("w1"), ca.Issued, true, true)
	browser.Jar, _ = cookiejar.New(nil)
	send := func(status int, method, target, body string, header ...string) *http.Response {
		t.Helper()
		return sendWanting(t, browser, status, method, target, body, header...)
	}
	send(http.StatusSeeOther, "POST", dashboardURL+"/ui/sign-in", "token="+token,
		"Content-Type", "application/x-www-form-urlencoded", "X-Forwarded-For", "192.0.2.1")
	f.Prints("m1", "access log", "alice from "+f.OwnAddr("w1"))
	for _, c := range send(http.StatusOK, "GET", dashboardURL+"/ui/services", "").Cookies() {
		if !c.Secure {
			t.Errorf("the cookie %s is not Secure", c.Name)
		}
	}
	for _, request := range []string{"GET /version", "POST /containers/box/stop", "POST /skep/stacks/a%2Fpoll", "POST /ui/../containers/box/stop"} {
		method, path, _ := strings.Cut(request, " ")
		send(http.StatusNotFound, method, dashboardURL+path, "", "Authorization", "Bearer "+token)
	}
	logs := send(http.StatusOK, "GET", dashboardURL+"/ui/logs?container=box", "", "Accept", "text/event-stream")
	readUntil(t, logs.Body, "hello")
	typeInTerminal(f, browser, &tls.Config{RootCAs: ca.Issued, ServerName: "ui.example.com"})

	callWebhooks(f, ca)

	f.Do("m1", "service rm all")
	webclient.Served(f, "w1", "https://wiki.example.com/", ca.Issued, http.StatusUnauthorized)
	page := send(http.StatusFound, "GET", "https://wiki.example.com/", "", "Accept", "text/html", "Sec-Fetch-Mode", "navigate").Header.Get("Location")
	if !strings.HasPrefix(page, dashboardURL+"/ui/sign-in/service?") {
		t.Fatalf("the users of a site sign in at %s", page)
	}
	send(http.StatusOK, "GET", page, "")

	f.Do("m1", "access rm alice")
	if _, err := io.Copy(io.Discard, logs.Body); err == nil || strings.Contains(err.Error(), "Client.Timeout") {
		t.Errorf("the stream of a removed user was not cut: %v", err)
	}
	f.Says(dashboardURL+":2376/ui/ on the managers only", "m1", "gateway update --dashboard-public=false")
	webclient.Served(f, "w1", dashboardURL+"/ui/sign-in", ca.Issued, http.StatusNotFound)

	f.Do("m1", "access oidc enable --client-id skep "+startDiscovery(f))
	f.Refused(1, "add the redirect URI "+dashboardURL+"/ui/sign-in/callback", "m1", "gateway update --dashboard-public")
	f.Do("m1", "gateway update --dashboard-public --force")
	for machine, origin := range map[string]string{"w1": dashboardURL, "m1": dashboardURL + ":2376"} {
		to := webclient.Served(f, machine, origin+"/ui/sign-in/provider", ca.Issued, http.StatusSeeOther).Header.Get("Location")
		if !strings.Contains(to, url.QueryEscape(origin+"/ui/sign-in/callback")) {
			t.Errorf("a user at %s is sent to %s", origin, to)
		}
	}
}

// startDiscovery serves the discovery document of an OpenID provider, and returns the flags that name it.
func startDiscovery(f *fleet.Fleet) string {
	l, err := net.Listen("tcp", net.JoinHostPort(f.OwnAddr("m1"), "0"))
	if err != nil {
		f.T.Fatal(err)
	}
	dir := chromium.ProviderCertificate(f, f.OwnAddr("m1"))
	file := filepath.Join(dir, "cert.pem")
	issuer := "https://" + l.Addr().String()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"issuer":"%s","authorization_endpoint":"%[1]s/auth","token_endpoint":"%[1]s/token","jwks_uri":"%[1]s/keys"}`, issuer)
	})}
	go func() { _ = server.ServeTLS(l, file, filepath.Join(dir, "key.pem")) }() // it ends with Close
	f.T.Cleanup(func() { server.Close() })
	return "--issuer " + issuer + " --ca-cert " + file
}

// sendWanting sends a request with pairs of header names and values, and fails unless the answer has a status.
func sendWanting(t *testing.T, c *http.Client, status int, method, target, body string, header ...string) *http.Response {
	t.Helper()
	req, err := http.NewRequest(method, target, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	if resp.StatusCode != status {
		text, _ := io.ReadAll(resp.Body)
		t.Fatalf("%s %s: %s, want %d: %.300s", method, target, resp.Status, status, text)
	}
	return resp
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

// typeInTerminal runs a command in the container box, through the gateway of w1 and with the session of browser.
func typeInTerminal(f *fleet.Fleet, browser *http.Client, trust *tls.Config) {
	must := func(err error) {
		f.T.Helper()
		if err != nil {
			f.T.Fatal(err)
		}
	}
	config, err := websocket.NewConfig("wss://ui.example.com/ui/containers/box/shell", dashboardURL)
	must(err)
	token := ""
	for _, c := range browser.Jar.Cookies(&url.URL{Scheme: "https", Host: "ui.example.com", Path: "/ui/"}) {
		if config.Header.Add("Cookie", c.String()); c.Name == "skep-token" {
			token = c.Value
		}
	}
	conn, err := tls.Dial("tcp", f.IP("w1")+":443", trust)
	must(err)
	defer conn.Close()
	must(conn.SetDeadline(time.Now().Add(webclient.GaveUp)))
	ws, err := websocket.NewClient(config, conn)
	must(err)
	must(websocket.JSON.Send(ws, map[string]any{"Token": token, "Cols": 80, "Rows": 24}))
	must(websocket.Message.Send(ws, []byte("echo $((6*7))nd\n")))
	readUntil(f.T, ws, "42nd")
}

// callWebhooks calls the URLs that skep prints for webhooks, at the gateway of w1 and at the port of m1.
func callWebhooks(f *fleet.Fleet, ca *testca.CA) {
	f.Do("m1", "stack seal shop")
	worker, manager := webclient.New(f.IP("w1"), ca.Issued, false, false), webclient.New(f.IP("m1"), ca.Issued, false, false)
	for _, command := range []string{"access create hook --role webhook --no-context", "stack follow -d shop https://127.0.0.1:1/shop.git"} {
		hook := regexp.MustCompile(`https://\S+token=\S+`).FindString(f.Do("m1", command))
		path, found := strings.CutPrefix(strings.Replace(hook, "=IMAGE", "=shop", 1), dashboardURL+"/")
		if !found {
			f.T.Fatalf("the webhook is at %q", hook)
		}
		sendWanting(f.T, worker, http.StatusOK, "POST", dashboardURL+"/"+path, strings.Repeat(" ", 100<<10))
		sendWanting(f.T, manager, http.StatusOK, "POST", dashboardURL+":2376/"+path, "")
		sendWanting(f.T, worker, http.StatusUnauthorized, "POST", dashboardURL+"/"+strings.Replace(path, "token=", "token=x", 1), "")
	}
	f.Prints("m1", "service logs skep-gateway", "POST /skep/stacks/shop/poll HTTP") // without the token
}
