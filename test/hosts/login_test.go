package hosts

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
)

// printEnv serves a CGI program that shows the headers of a request.
const printEnv = `mkdir -p /www/cgi-bin && cd /www && printf '#!/bin/sh\necho Content-Type: text/plain; echo; env' >cgi-bin/env &&
	chmod +x cgi-bin/env && exec httpd -f`

// TestServiceSignIn signs in to a service in a browser, through the gateway of a worker.
func TestServiceSignIn(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "m1", "w1")
	f.swarm([]string{"m1"}, []string{"w1"})
	f.load("busybox", "m1", "w1")
	f.do("m1", "gateway enable --no-acme")
	f.says("skep access enable", "m1", "service create -d --no-resolve-image --name wiki --host wiki.example.test,docs.example.test --http-tls local "+
		"--http-login alice,group:shop --stop-grace-period 0s busybox", "sh", "-c", printEnv)
	roots := x509.NewCertPool()
	f.eventually("the local CA has a root", func() string {
		r := f.try("m1", "gateway ca")
		roots.AppendCertsFromPEM([]byte(r.out))
		return wants(0, r.exit, "as the exit code")
	})
	f.served("w1", "https://wiki.example.test/", roots, http.StatusServiceUnavailable)
	f.do("m1", "access enable --name swarm.example.test")
	f.do("m1", "access create alice --role none")
	f.prints("m1", "gateway status", "skep access password alice")
	for _, name := range []string{"wiki", "docs"} {
		f.served("w1", "https://"+name+".example.test/", roots, http.StatusUnauthorized)
	}

	host := f.ownAddr("m1")
	f.browse("login.js", "HOST="+host, "TLS="+f.providerCertificate(host), "DOCKER_HOST=unix://"+filepath.Join(f.root, "m1", "skep.sock"),
		fmt.Sprintf("NAMES=MAP swarm.example.test %s, MAP *.example.test %s, MAP * ~NOTFOUND, EXCLUDE %s", f.ip("m1"), f.ip("w1"), host))
	f.prints("m1", "access log", "alice from "+host, "(oidc:developer at wiki.example.test): 303", "visitor may not open wiki.example.test")
}
