package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

func TestAFullDiskKeepsTheStoredLogins(t *testing.T) {
	l, err := loadLogins(t.TempDir(), nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	password := strings.Repeat("x", minPassword)
	if err := l.add("first", password); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/dev/full", l.file+"~"); err != nil {
		t.Fatal(err)
	}
	if err := l.add("second", password); err == nil {
		t.Error("a login was accepted that could not be stored")
	}
	if info, err := os.Lstat(l.file); err != nil || !info.Mode().IsRegular() {
		t.Errorf("the file of logins was replaced: %v", err)
	}
}

// TestNodesRegisterPasswords: a password is accepted once a client with a node's certificate has sent it. It
// survives a restart, but not a change of the CA.
func TestNodesRegisterPasswords(t *testing.T) {
	dir := t.TempDir()
	var registry http.Handler
	var kept *logins
	boot := func(ca string) {
		t.Helper()
		l, err := loadLogins(dir, []byte(ca), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		kept, registry = l, l.guard(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	}
	ask := func(node bool, path, password string) string {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		r.TLS = &tls.ConnectionState{}
		if node {
			r.TLS.VerifiedChains = [][]*x509.Certificate{{}}
		}
		if password != "" {
			r.SetBasicAuth("me", password)
		}
		w := httptest.NewRecorder()
		registry.ServeHTTP(w, r)
		if w.Code == http.StatusUnauthorized && !strings.HasPrefix(w.Header().Get("WWW-Authenticate"), "Basic ") {
			t.Errorf("%s: the 401 has no Basic challenge", path)
		}
		return fmt.Sprint(w.Code, " ", w.Body)
	}
	long := strings.Repeat("x", minPassword)
	boot("first")
	for _, c := range []struct {
		node           bool
		path, password string
		want           string
	}{
		{false, "/v2/app/manifests/1", "", "401"},
		{true, "/v2/app/manifests/1", "", "200"},
		{false, "/v2/", long, "401"},
		{true, "/v2/", "", "401"}, // the node's daemon then sends the password
		{true, "/v2/", "short", "a password for this registry has 24"},
		{false, "/v2/app/manifests/1", "short", "401"},
		{true, "/v2/", long, "200"},
		{false, "/v2/", long, "200"},
		{false, "/v2/app/manifests/1", long, "200"},
		{false, "/v2/app/manifests/1", long + "y", "401"},
	} {
		if got := ask(c.node, c.path, c.password); !strings.Contains(got, c.want) {
			t.Errorf("a node: %v, %s with %q: %s, want %s", c.node, c.path, c.password, got, c.want)
		}
	}
	boot("first")
	if got := ask(false, "/v2/", long); got != "200 " {
		t.Errorf("after a restart: %s", got)
	}
	for len(kept.known) < maxLogins {
		kept.known = append(kept.known, "another")
	}
	if got := ask(true, "/v2/", long+"new"); got != "200 " {
		t.Error(got)
	}
	if old, last := ask(false, "/v2/", long), ask(false, "/v2/", long+"new"); !strings.HasPrefix(old, "401") || last != "200 " {
		t.Errorf("over the limit: the oldest password gets %s, want 401; the newest %s, want 200", old, last)
	}
	boot("second")
	if got := ask(false, "/v2/", long+"new"); !strings.HasPrefix(got, "401") {
		t.Errorf("with another authority: %s", got)
	}
}
