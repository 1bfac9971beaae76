//go:build root

package build

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/docker/cli/cli/config/configfile"
	clitypes "github.com/docker/cli/cli/config/types"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth/authprovider"
	"github.com/moby/buildkit/session/secrets/secretsprovider"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/tonistiigi/fsutil"

	"github.com/skep-dev/skep/internal/api/filebatch"
)

// kitClient returns BuildKit's own client, which buildx and skep build use.
func (r *rig) kitClient() *client.Client {
	r.t.Helper()
	over := func(serve func(net.Conn) error) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go serve(theirs)
		return ours, nil
	}
	c, err := client.New(r.t.Context(), "", client.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return over(func(c net.Conn) error { return r.Serve(r.t.Context(), c) })
	}), client.WithSessionDialer(func(ctx context.Context, _ string, meta map[string][]string) (net.Conn, error) {
		return over(func(c net.Conn) error { return r.Session(r.t.Context(), c, meta) })
	}))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { c.Close() })
	return c
}

// TestKitClient checks that files, secrets and results are transferred over the client's session.
func TestKitClient(t *testing.T) {
	r := newRig(t)
	from, to := t.TempDir(), t.TempDir()
	text := `FROM busybox AS run
RUN --mount=type=secret,id=key --mount=type=cache,target=/c --mount=type=tmpfs,target=/t --mount=type=bind,target=/ctx \
    cat /run/secrets/key /ctx/Dockerfile > /out && touch /c/x /t/y && ls /c /t
FROM scratch
COPY --from=run /out /out
`
	if err := os.WriteFile(filepath.Join(from, "Dockerfile"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	dir, err := fsutil.NewFS(from)
	if err != nil {
		t.Fatal(err)
	}
	opt := client.SolveOpt{
		Frontend: "dockerfile.v0", LocalMounts: map[string]fsutil.FS{"context": dir, "dockerfile": dir},
		Exports: []client.ExportEntry{{Type: client.ExporterLocal, OutputDir: to}},
		Session: []session.Attachable{secretsprovider.FromMap(map[string][]byte{"key": []byte("honey ")})},
	}
	c := r.kitClient()
	workers, err := c.ListWorkers(t.Context())
	if err != nil || len(workers) != 1 || workers[0].Labels["org.mobyproject.buildkit.worker.moby.host-gateway-ip"] != "10.9.8.7" {
		t.Errorf("workers: %+v, %v", workers, err)
	} else if workers[0].Labels["org.mobyproject.buildkit.worker.snapshotter"] == "" {
		t.Error("the worker has no snapshotter label, which buildx needs")
	}
	if _, err := c.Solve(t.Context(), nil, opt, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(to, "out")); err != nil || string(got) != "honey "+text {
		t.Errorf("the result is %q, %v", got, err)
	}
	opt.Exports = []client.ExportEntry{{Type: mobyExporter, Attrs: map[string]string{"name": "fromkit"}}}
	if _, err := c.Solve(t.Context(), nil, opt, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := r.images.Resolve(t.Context(), "fromkit"); err != nil {
		t.Error(err)
	}
}

// TestTokensAreFetchedByTheDaemon checks that the daemon's trust in a registry also applies to its token
// server.
func TestTokensAreFetchedByTheDaemon(t *testing.T) {
	r := newRig(t) // registries at loopback are trusted
	var shown string
	tokens := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, secret, _ := r.BasicAuth()
		shown = user + ":" + secret
		io.WriteString(w, `{"token":"t"}`)
	}))
	defer tokens.Close()
	empty := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer t" {
			w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="%s/token",service="x"`, tokens.URL))
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		http.NotFound(w, r)
	}))
	defer empty.Close()
	host := empty.Listener.Addr().String()
	out, err := r.classic(Request{
		Auth: map[string]registry.AuthConfig{host: {Username: "me", Password: "mine"}},
		Body: pack(t, map[string]string{"Dockerfile": "FROM " + host + "/base"}),
	})
	if err == nil || !strings.Contains(err.Error(), "not found") || shown != "me:mine" {
		t.Errorf("got %v with credentials %q, want not found with me:mine\n%s", err, shown, out)
	}

	// The session of skep build has the same effect.
	from := t.TempDir()
	if err := os.WriteFile(filepath.Join(from, "Dockerfile"), []byte("FROM "+host+"/other"), 0o600); err != nil {
		t.Fatal(err)
	}
	dir, err := fsutil.NewFS(from)
	if err != nil {
		t.Fatal(err)
	}
	logins := &configfile.ConfigFile{AuthConfigs: map[string]clitypes.AuthConfig{host: {Username: "you", Password: "yours"}}}
	_, err = r.kitClient().Solve(t.Context(), nil, client.SolveOpt{
		Frontend: "dockerfile.v0", LocalMounts: map[string]fsutil.FS{"context": dir, "dockerfile": dir},
		Session: []session.Attachable{filebatch.Credentials(authprovider.LoadAuthConfig(logins))},
	}, nil)
	if err == nil || !strings.Contains(err.Error(), "not found") || shown != "you:yours" {
		t.Errorf("with BuildKit's client: got %v with credentials %q, want not found with you:yours", err, shown)
	}
}

// TestStalledSessionEndsBuild checks that a build ends if its client's session is dead.
func TestStalledSessionEndsBuild(t *testing.T) {
	r := newRig(t)
	ours, theirs := net.Pipe()
	defer ours.Close()
	go io.Copy(io.Discard, ours) // the client reads requests and never answers
	go r.Session(t.Context(), theirs, map[string][]string{
		"X-Docker-Expose-Session-Uuid": {"s1"}, "X-Buildkit-Session-Health-Custom-Timeout": {"1000"},
	})
	body := pack(t, map[string]string{"Dockerfile": "FROM busybox\nRUN sleep 1000"})
	err := r.Build(t.Context(), "2", "b1", Request{Body: body, Session: "s1"}, func(jsonstream.Message) error { return nil })
	if err == nil || !strings.Contains(err.Error(), "session has ended") {
		t.Errorf("got %v, want session has ended", err)
	}
	r.awaitCleanup()
}
