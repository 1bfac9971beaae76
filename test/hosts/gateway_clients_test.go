package hosts

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gateway/certs/acmetest"
)

// ownAddr returns the address from which the test reaches a machine.
func (f *fleet) ownAddr(machine string) string {
	c, err := net.Dial("udp", net.JoinHostPort(f.ip(machine), "9")) // sends nothing
	if err != nil {
		f.t.Fatal(err)
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).IP.String()
}

// authority is Pebble at an address that the machines reach.
type authority struct {
	*acmetest.Server
	port  int
	flags string // for `gateway enable`
	// names has a func() netip.Addr for each host name that does not lead to the default machine.
	names sync.Map
}

// newAuthority starts an authority that validates challenges at a machine.
func (f *fleet) newAuthority(machine string, validity time.Duration) *authority {
	l, err := net.Listen("tcp", net.JoinHostPort(f.ownAddr(machine), "0"))
	if err != nil {
		f.t.Fatal(err)
	}
	a, at := &authority{port: l.Addr().(*net.TCPAddr).Port}, netip.MustParseAddr(f.ip(machine))
	a.Server = acmetest.Start(f.t, acmetest.Config{Listener: l, HTTPPort: 80, Validity: validity, Resolve: func(name string) netip.Addr {
		if resolve, found := a.names.Load(name); found {
			return resolve.(func() netip.Addr)()
		}
		return at
	}})
	file := filepath.Join(f.t.TempDir(), "ca.pem")
	writeFile(f.t, file, string(a.RootsPEM))
	a.flags = "--acme-directory " + a.Directory + " --acme-ca " + file
	return a
}

// webClient returns a client that sends all requests to one address and follows no redirects.
func webClient(addr string, roots *x509.CertPool, keep, http2 bool) *http.Client {
	return &http.Client{
		Timeout: gaveUp, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: !keep, ForceAttemptHTTP2: http2,
			DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
				_, port, _ := net.SplitHostPort(to)
				return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(addr, port))
			},
		},
	}
}

// webAnswer is a response with its body.
type webAnswer struct {
	*http.Response
	body string
}

func webRequest(c *http.Client, method, url string) (webAnswer, error) {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("item=1")
	}
	req, err := http.NewRequest(method, url, body)
	if err != nil {
		return webAnswer{}, err
	}
	resp, err := c.Do(req)
	if err != nil {
		return webAnswer{}, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return webAnswer{resp, string(text)}, err
}

// fromTask returns an error unless a task of skep/whoami has answered. It refuses POST with a text of its own.
func fromTask(a webAnswer, err error) error {
	if err == nil && answer(a.body)["Task"] == "" && !strings.HasPrefix(a.body, "only GET") {
		return fmt.Errorf("%s: %q", a.Status, a.body)
	}
	return err
}

// served waits until a URL answers with a status at a machine.
func (f *fleet) served(machine, url string, roots *x509.CertPool, status int) (a webAnswer) {
	f.t.Helper()
	c := webClient(f.ip(machine), roots, false, false)
	f.eventually(url+" at "+machine, func() string {
		var err error
		if a, err = webRequest(c, http.MethodGet, url); err != nil {
			return err.Error()
		}
		if a.StatusCode != status {
			return a.Status + ": " + a.body
		}
		return ""
	})
	return a
}

// prints waits until the output of a command has all the words.
func (f *fleet) prints(machine, line string, words ...string) {
	f.t.Helper()
	f.eventually(line, func() string {
		r := f.try(machine, line)
		for _, w := range words {
			if !strings.Contains(r.out+r.err, w) {
				return fmt.Sprintf("no %q in:\n%s%s", w, r.out, r.err)
			}
		}
		return ""
	})
}

// says runs a command that must succeed with the words in its output or its warnings.
func (f *fleet) says(words, machine, line string, more ...string) {
	f.t.Helper()
	f.refused(0, words, machine, line, more...)
}

// step runs a subtest that later ones depend on.
func (f *fleet) step(name string, run func(f *fleet)) {
	if !f.t.Run(name, func(t *testing.T) { run(f.in(t)) }) {
		f.t.Log(f.try("manager1", "service logs --tail 30 skep-gateway"))
		f.t.FailNow()
	}
}
