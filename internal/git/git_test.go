package git

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"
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

func TestVeryManyTagsAreCutOff(t *testing.T) {
	const count = 10_000 // 20 MiB
	var list bytes.Buffer
	out, commit, tag := pktline.NewEncoder(&list), strings.Repeat("1", 40), strings.Repeat("2", 40)
	out.Encodef("%s HEAD\x00\n", commit)
	for i := range count {
		out.Encodef("%s refs/tags/%01000d\n", tag, i)
		out.Encodef("%s refs/tags/%01000d^{}\n", commit, i)
	}
	out.EncodeString(commit+" refs/heads/main\n", pktline.FlushString)
	refs, err := readRefs(&list)
	if err != nil {
		t.Fatal(err)
	}
	b := (&Session{refs: refs}).Branches()
	if b.Commits["main"] != commit || len(b.Tags) == 0 || len(b.Tags) == count {
		t.Errorf("%v, and %d tags", b.Commits, len(b.Tags))
	}
	for _, id := range b.Tags {
		if id != commit {
			t.Fatalf("a tag has the commit %s", id)
		}
	}
}

func TestCredentialsFitTheForge(t *testing.T) {
	for address, want := range map[string]string{
		"https://github.com/team/shop":        "x-access-token",
		"https://ci@example.com/shop":         "ci",
		"https://bitbucket.org/team/shop":     "x-token-auth x-bitbucket-api-token-auth",
		"https://ann@bitbucket.org/team/shop": "ann x-token-auth x-bitbucket-api-token-auth",
	} {
		r, _ := NewRemote(cluster.GitAccess{URL: address, Token: "token"})
		if got := strings.Join(r.tokenUsers(), " "); got != want {
			t.Errorf("%s: %s", address, got)
		}
	}
	for address, awaited := range map[string]bool{"git@github.com:team/shop": true, "git@ssh.dev.azure.com:v3/a/b/shop": false} {
		r, _ := NewRemote(cluster.GitAccess{URL: address})
		if err := r.keyError("refused"); errdefs.IsPermissionDenied(err) != awaited || !strings.Contains(err.Error(), "--token-file") {
			t.Errorf("%s: %v", address, err)
		}
	}
}
