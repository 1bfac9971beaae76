//go:build root

package gateway

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/chromium"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// printEnv serves a CGI program that shows the headers of a request.
const printEnv = `mkdir -p /www/cgi-bin && cd /www && printf '#!/bin/sh\necho Content-Type: text/plain; echo; env' >cgi-bin/env &&
	chmod +x cgi-bin/env && exec httpd -f`

// TestServiceSignIn signs in to a service in a browser and with an OpenID provider, through the gateway of a worker.
func TestServiceSignIn(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	f.Do("m1", "gateway enable --no-acme")
	f.Says("skep access enable", "m1", "service create -d --no-resolve-image --name wiki --http-host wiki.example.test --http-tls local "+
		"--http-login alice,group:shop --stop-grace-period 0s busybox", "sh", "-c", printEnv)
	roots := x509.NewCertPool()
	f.Eventually("the local CA has a root", func() string {
		r := f.Try("m1", "gateway ca")
		roots.AppendCertsFromPEM([]byte(r.Out))
		return fleet.Wants(0, r.Exit, "as the exit code")
	})
	f.Do("m1", "access enable --name swarm.example.test")
	f.Do("m1", "access create alice --role none")
	webclient.Served(f, "w1", "https://wiki.example.test/", roots, http.StatusUnauthorized)

	host := f.OwnAddr("m1")
	chromium.RunScript(f, "login.js", "HOST="+host, "TLS="+chromium.ProviderCertificate(f, host), "DOCKER_HOST=unix://"+f.Socket("m1"),
		fmt.Sprintf("NAMES=MAP swarm.example.test %s, MAP *.example.test %s, MAP * ~NOTFOUND, EXCLUDE %s", f.IP("m1"), f.IP("w1"), host))
	f.Prints("m1", "access log", "alice from "+host, "(oidc:developer at wiki.example.test): 303", "visitor may not open wiki.example.test")

	returnsToTheSameOrigin(f)
}

// returnsToTheSameOrigin checks that a provider sends users back to the gateway or the manager from which they came.
func returnsToTheSameOrigin(f *fleet.Fleet) {
	const dashboardURL = "https://ui.example.test"
	ca := testca.Start(f, "m1", 0)
	f.Do("m1", "gateway update --dashboard-name ui.example.test --dashboard-public=false --force "+ca.Flags)
	f.Do("m1", "access oidc enable --client-id skep "+startDiscovery(f))
	f.Refused(1, "add the redirect URI "+dashboardURL+"/ui/sign-in/callback", "m1", "gateway update --dashboard-public")
	f.Do("m1", "gateway update --dashboard-public --force")

	for machine, origin := range map[string]string{"w1": dashboardURL, "m1": dashboardURL + ":2376"} {
		to := webclient.Served(f, machine, origin+"/ui/sign-in/provider", ca.Issued, http.StatusSeeOther).Header.Get("Location")
		if !strings.Contains(to, url.QueryEscape(origin+"/ui/sign-in/callback")) {
			f.T.Errorf("a user at %s is sent to %s", origin, to)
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
