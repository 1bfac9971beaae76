//go:build root

package gateway

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/chromium"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// printEnv serves a CGI program that shows the headers of a request.
const printEnv = `mkdir -p /www/cgi-bin && cd /www && printf '#!/bin/sh\necho Content-Type: text/plain; echo; env' >cgi-bin/env &&
	chmod +x cgi-bin/env && exec httpd -f`

// TestServiceSignIn signs in to a service in a browser, through the gateway of a worker.
func TestServiceSignIn(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	f.Do("m1", "gateway enable --no-acme")
	f.Says("skep access enable", "m1", "service create -d --no-resolve-image --name wiki --http-host wiki.example.test,docs.example.test --http-tls local "+
		"--http-login alice,group:shop --stop-grace-period 0s busybox", "sh", "-c", printEnv)
	roots := x509.NewCertPool()
	f.Eventually("the local CA has a root", func() string {
		r := f.Try("m1", "gateway ca")
		roots.AppendCertsFromPEM([]byte(r.Out))
		return fleet.Wants(0, r.Exit, "as the exit code")
	})
	webclient.Served(f, "w1", "https://wiki.example.test/", roots, http.StatusServiceUnavailable)
	f.Do("m1", "access enable --name swarm.example.test")
	f.Do("m1", "access create alice --role none")
	f.Prints("m1", "gateway status", "skep access password alice")
	for _, name := range []string{"wiki", "docs"} {
		webclient.Served(f, "w1", "https://"+name+".example.test/", roots, http.StatusUnauthorized)
	}

	host := f.OwnAddr("m1")
	chromium.RunScript(f, "login.js", "HOST="+host, "TLS="+chromium.ProviderCertificate(f, host), "DOCKER_HOST=unix://"+f.Socket("m1"),
		fmt.Sprintf("NAMES=MAP swarm.example.test %s, MAP *.example.test %s, MAP * ~NOTFOUND, EXCLUDE %s", f.IP("m1"), f.IP("w1"), host))
	f.Prints("m1", "access log", "alice from "+host, "(oidc:developer at wiki.example.test): 303", "visitor may not open wiki.example.test")
}
