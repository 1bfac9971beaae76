package git

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/skep-dev/skep/internal/cluster"
)

func FuzzParseURL(f *testing.F) {
	for text, want := range map[string]URL{
		"git@Example.com:team/shop.git":      {"ssh", "git", "example.com", "22", "team/shop.git"},
		"ssh://git@[::1]:2222/~/shop":        {"ssh", "git", "::1", "2222", "~/shop"},
		"https://ci@example.com/a%20b/shop/": {"https", "ci", "example.com", "443", "/a b/shop"},
		"git://example.com/shop":             {"git", "", "example.com", "9418", "/shop"},
		"https://ci:hunter2@example.com/a":   {},
		"git@example.com:a';id;'":            {},
		"git@example.com:--help":             {},
		"ext::sh -c id":                      {},
		"/srv/shop":                          {},
	} {
		f.Add(text)
		if got, err := ParseURL(text); (err != nil) != (want == URL{}) || err == nil && got != want || strings.Contains(fmt.Sprint(err), "hunter2") {
			f.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		if u, err := ParseURL(text); err == nil && (strings.ContainsAny(u.Path, "'\\!\n\x00") || u.Path[0] == '-') {
			t.Errorf("a shell would interpret %q", u.Path)
		}
	})
}

func TestABadAnswerIsNoListOfBranches(t *testing.T) {
	ref := "003d" + strings.Repeat("1", 40) + " refs/heads/main"
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	for _, c := range []struct {
		reason string
		serve  http.HandlerFunc
	}{
		{"web page", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Type", "text/html") }},
		{"redirects", http.RedirectHandler("http://127.0.0.2/shop", http.StatusFound).ServeHTTP},
		{"EOF", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, ref+"\x00") }},
		{"16 MiB", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, ref+"\x00", strings.Repeat(ref+"\n", 300_000))
		}},
		{"too slow", func(_ http.ResponseWriter, r *http.Request) { cancel(errors.New("too slow")); <-r.Context().Done() }},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/x-git-upload-pack-advertisement")
			c.serve(w, r)
		}))
		if _, err := List(ctx, cluster.GitAccess{URL: server.URL + "/shop"}); err == nil || !strings.Contains(err.Error(), c.reason) {
			t.Errorf("want %q, got %v", c.reason, err)
		}
		server.Close()
	}
}

func TestAChangedHostKeyIsRefused(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	seed := func(b string) []byte { return []byte(strings.Repeat(b, ed25519.SeedSize)) }
	config := &ssh.ServerConfig{NoClientAuth: true}
	config.AddHostKey(signer(seed("a")))
	go func() {
		if conn, err := l.Accept(); err == nil {
			ssh.NewServerConn(conn, config)
			conn.Close()
		}
	}()
	access := cluster.GitAccess{URL: "ssh://" + l.Addr().String() + "/shop", DeployKey: seed("c"), HostKey: signer(seed("b")).PublicKey().Marshal()}
	if _, err := List(t.Context(), access); err == nil || !strings.Contains(err.Error(), "host key changed") {
		t.Error(err)
	}
}
