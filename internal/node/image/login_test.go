package image

import (
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/registry"
)

// unknownHost has a label that is too long for DNS, so no name server is asked and every machine gives the same result.
var unknownHost = strings.Repeat("x", 64) + ".invalid"

// basic is a registry with basic authentication for the user "me". It rejects others with a message.
func basic(w http.ResponseWriter, r *http.Request) {
	if user, pass, _ := r.BasicAuth(); user != "me" || pass != "right" {
		w.Header().Set("WWW-Authenticate", `Basic realm="locked"`)
		w.WriteHeader(http.StatusUnauthorized)
		why := "authentication required"
		if pass == "short" {
			why = "a password has 24 characters"
		}
		fmt.Fprintf(w, `{"errors":[{"code":"UNAUTHORIZED","message":%q}]}`, why)
	}
}

// tokens is a registry with token authentication. It issues tokens to the user "me".
func tokens(w http.ResponseWriter, r *http.Request) {
	r.ParseForm()
	_, pass, _ := r.BasicAuth()
	switch {
	case r.URL.Path == "/token" && (r.Form.Get("password") == "right" || r.Form.Get("refresh_token") == "forever" || pass == "right"):
		fmt.Fprint(w, `{"access_token":"good","token":"good","refresh_token":"forever"}`)
	case r.URL.Path == "/token":
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprint(w, `{"errors":[{"code":"UNAUTHORIZED","message":"no such bee"}]}`)
	case r.Header.Get("Authorization") != "Bearer good":
		w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token",service="x"`, r.Host))
		w.WriteHeader(http.StatusUnauthorized)
	}
}

func serveAt(t *testing.T, h http.HandlerFunc) (host string) {
	t.Helper()
	srv := httptest.NewServer(h)
	t.Cleanup(srv.Close)
	return srv.Listener.Addr().String()
}

func TestLogin(t *testing.T) {
	s := New(Config{Certs: t.TempDir()})
	plain, token := serveAt(t, basic), serveAt(t, tokens)
	broken := serveAt(t, func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(http.StatusTeapot) })
	endless := serveAt(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="http://%s/token"`, r.Host))
		if r.URL.Path != "/token" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		io.WriteString(w, `{"token":"`)
		for r.Context().Err() == nil {
			if _, err := io.WriteString(w, strings.Repeat("a", 1<<20)); err != nil {
				return
			}
		}
	})
	for _, c := range []struct {
		name  string
		auth  registry.AuthConfig
		token string
		kind  func(error) bool
		want  string
	}{
		{"basic", registry.AuthConfig{Username: "me", Password: "right", ServerAddress: plain}, "", nil, ""},
		{"basic, an address", registry.AuthConfig{Username: "me", Password: "right", ServerAddress: "http://" + plain + "/v1/"}, "", nil, ""},
		{"basic, wrong", registry.AuthConfig{Username: "me", Password: "wrong", ServerAddress: plain}, "", errdefs.IsUnauthorized, "login attempt to https://" + plain + "/v2/ failed with status: 401 Unauthorized"},
		{"basic, with a reason", registry.AuthConfig{Username: "me", Password: "short", ServerAddress: plain}, "", errdefs.IsUnauthorized, "/v2/ failed with status: 401 Unauthorized: a password has 24 characters"},
		{"basic, no credentials", registry.AuthConfig{ServerAddress: plain}, "", errdefs.IsUnauthorized, `Get "https://` + plain + `/v2/": no basic auth credentials`},
		{"token", registry.AuthConfig{Username: "me", Password: "right", ServerAddress: token}, "forever", nil, ""},
		{"token, known before", registry.AuthConfig{IdentityToken: "forever", ServerAddress: token}, "forever", nil, ""},
		{"token, wrong", registry.AuthConfig{Username: "me", Password: "wrong", ServerAddress: token}, "", errdefs.IsUnauthorized, `Get "https://` + token + `/v2/": unauthorized: no such bee`},
		{"a teapot", registry.AuthConfig{ServerAddress: broken}, "", nil, "login attempt to https://" + broken + "/v2/ failed with status: 418 I'm a teapot"},
		{"an endless token", registry.AuthConfig{ServerAddress: endless}, "", nil, "is longer than 8388608 bytes"},
		{"no address", registry.AuthConfig{ServerAddress: "http://[::1"}, "", errdefs.IsInvalidArgument, "unable to parse server address"},
		{"unreachable registry", registry.AuthConfig{ServerAddress: unknownHost}, "", errdefs.IsUnavailable, "no such host"},
	} {
		resp, err := s.Login(t.Context(), c.auth)
		switch {
		case c.want == "" && (err != nil || resp.Status != "Login Succeeded" || resp.IdentityToken != c.token):
			t.Errorf("%s: %+v %v", c.name, resp, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || c.kind != nil && !c.kind(err)):
			t.Errorf("%s: got %v\nwant %s", c.name, err, c.want)
		}
	}
}

// TestCertsOfARegistry checks that a registry's own certificate is trusted only through its directory in
// certs.d, as in Docker, and that a mirror in a hosts.toml there is tried first.
func TestCertsOfARegistry(t *testing.T) {
	var asked []string
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { asked = append(asked, r.URL.Path) }))
	defer srv.Close()
	_, port, _ := strings.Cut(srv.Listener.Addr().String(), ":")
	certs := t.TempDir()
	s := New(Config{Certs: certs})
	s.settings.Store(&registrySettings{}) // loopback is not treated as insecure
	host := "example.com:" + port
	client := func(host string) (*http.Client, string) {
		hosts, err := s.hosts(t.Context(), host, nil)
		if err != nil {
			t.Fatal(err)
		}
		return hosts[0].Client, hosts[0].Scheme + "://" + hosts[0].Host + hosts[0].Path
	}
	t.Setenv("HTTPS_PROXY", "")
	c, _ := client(host)
	if _, err := c.Get(srv.URL); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("an unknown certificate: %v", err)
	}
	dir := filepath.Join(certs, host)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw})
	for name, body := range map[string]string{"ca.crt": string(ca)} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(body), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	c, _ = client(host)
	if resp, err := c.Get(srv.URL + "/trusted"); err != nil || resp.StatusCode != 200 || !slices.Equal(asked, []string{"/trusted"}) {
		t.Errorf("with its certificate: %v, asked for %q", err, asked)
	}
	hosts := fmt.Sprintf("[host.%q]\ncapabilities = [\"pull\"]\nca = \"ca.crt\"\n", srv.URL)
	if err := os.WriteFile(filepath.Join(dir, "hosts.toml"), []byte(hosts), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, first := client(host); first != srv.URL+"/v2" {
		t.Errorf("asked first: %s", first)
	}
}

// TestTrust checks that the swarm's certificates for a registry apply if the host has no files for it, and
// that a registry with known certificates is never used without TLS.
func TestTrust(t *testing.T) {
	srv := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer srv.Close()
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer plain.Close()
	t.Setenv("HTTPS_PROXY", "")
	certs := t.TempDir()
	s := New(Config{Certs: certs})
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw})
	get := func(server string) error {
		_, host, _ := strings.Cut(server, "://")
		hosts, err := s.hosts(t.Context(), host, nil)
		if err != nil {
			return err
		}
		resp, err := hosts[0].Client.Get(hosts[0].Scheme + "://" + host)
		if err == nil {
			resp.Body.Close()
		}
		return err
	}
	at := func(server string) string { _, host, _ := strings.Cut(server, "://"); return host }
	s.Trust(map[string][]byte{at(srv.URL): ca, at(plain.URL): ca, "other:1": []byte("no certificate")})
	if err := get(srv.URL); err != nil {
		t.Error("a registry that the swarm knows: ", err)
	}
	if err := get(plain.URL); err == nil {
		t.Error("a known registry was contacted over plain HTTP")
	}
	theirs := strings.Replace(string(ca), "CERTIFICATE", "NONSENSE", 2)
	s.Trust(map[string][]byte{at(srv.URL): []byte(theirs)})
	if err := get(srv.URL); err != nil { // loopback needs no certificate
		t.Error("unreadable trust settings should be ignored: ", err)
	}
	s.Trust(nil)
	if err := get(plain.URL); err != nil {
		t.Error("after the swarm was left: ", err)
	}
}

func TestSearch(t *testing.T) {
	at := serveAt(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/search" {
			http.NotFound(w, r)
			return
		}
		fmt.Fprintf(w, `{"results":[{"name":%q,"star_count":3},{"name":"more"},{"name":"than asked for"}]}`, r.URL.Query().Get("q")+" "+r.URL.Query().Get("n"))
	})
	s := New(Config{Certs: t.TempDir()})
	found, err := s.Search(t.Context(), at+"/team/bee", 2, nil)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]registry.SearchResult{{Name: "team/bee 2", StarCount: 3}, {Name: "more"}}, found); diff != "" {
		t.Error(diff)
	}
	none := serveAt(t, http.NotFound)
	for term, want := range map[string]string{
		"http://x/y":  "invalid repository name: repository name (http://x/y) should not have a scheme",
		none + "/bee": "Unexpected status code 404",
	} {
		if _, err := s.Search(t.Context(), term, 0, nil); err == nil || err.Error() != want {
			t.Errorf("%s: %v", term, err)
		}
	}
	if _, err := s.Search(t.Context(), "bee", 101, nil); !errdefs.IsInvalidArgument(err) {
		t.Errorf("too many: %v", err)
	}
}

// TestTagPagination checks that a list of tags may have several pages, but must end. A registry behind a
// proxy links to the next page by an address that clients cannot reach.
func TestTagPagination(t *testing.T) {
	ends := true
	at := serveAt(t, func(w http.ResponseWriter, r *http.Request) {
		last := r.URL.Query().Get("last")
		if last == "" || !ends {
			w.Header().Set("Link", fmt.Sprintf(`<https://inner.invalid%s?last=b%d>; rel="next"`, r.URL.Path, len(last)))
		}
		fmt.Fprintf(w, `{"tags":["a%s"%s]}`, last, strings.Repeat(`,"b"`, 99))
	})
	s := New(Config{Certs: t.TempDir()})
	named, err := parseTarget(at + "/bee")
	if err != nil {
		t.Fatal(err)
	}
	if all, err := s.tags(t.Context(), named, nil); err != nil || len(all) != 200 || all[100] != "ab0" {
		t.Errorf("%d tags: %v", len(all), err)
	}
	ends = false
	if _, err := s.tags(t.Context(), named, nil); err == nil || !strings.Contains(err.Error(), "more than 10000 tags") {
		t.Errorf("a list without an end: %v", err)
	}
}

func TestRegistryHosts(t *testing.T) {
	for address, want := range map[string]string{
		"": "docker.io", "https://index.docker.io/v1/": "docker.io", "hive": "hive", "hive:5000": "hive:5000",
		"http://localhost/v2/": "localhost", "[::1]:5000": "[::1]:5000", "10.0.0.1": "10.0.0.1",
	} {
		if got, err := registryHost(address); err != nil || got != want {
			t.Errorf("%q: %q %v, want %q", address, got, err, want)
		}
	}
}
