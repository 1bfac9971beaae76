package pluginclient_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
)

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// TestFind checks that a plugin is found by its socket or spec file in Docker's directories, and disappears
// with it.
func TestFind(t *testing.T) {
	socks, etc, lib := t.TempDir(), t.TempDir(), t.TempDir()
	r := pluginclient.New(pluginclient.Dirs{Sockets: socks, Specs: []string{etc, lib, "/nonexistent"}})
	if got := r.All(t.Context()); len(got) != 0 {
		t.Errorf("found %v", got)
	}
	plain := plugintest.New(t, socks, "plain")
	plugintest.New(t, filepath.Join(socks, "own"), "own")
	elsewhere := plugintest.New(t, t.TempDir(), "x")
	write(t, filepath.Join(etc, "said.spec"), "unix://"+elsewhere.Socket+"\n")
	web := httptest.NewServer(elsewhere)
	defer web.Close()
	write(t, filepath.Join(lib, "tcp", "tcp.spec"), strings.Replace(web.URL, "http", "tcp", 1))
	secure := httptest.NewTLSServer(elsewhere)
	defer secure.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	write(t, ca, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})))
	write(t, filepath.Join(etc, "tls.json"), fmt.Sprintf(`{"Addr": %q, "TLSConfig": {"CAFile": %q}}`, secure.URL, ca))
	write(t, filepath.Join(etc, "stranger.json"), fmt.Sprintf(`{"Addr": %q}`, secure.URL)) // its certificate is not trusted
	write(t, filepath.Join(etc, "odd.spec"), "gopher://x")
	write(t, filepath.Join(socks, "file.sock"), "no socket")
	write(t, filepath.Join(lib, "plain.spec"), "unix:///nonexistent") // the socket comes first

	var names []string
	for _, p := range r.Of(t.Context(), pluginclient.Volume) {
		names = append(names, p.Name)
	}
	if diff := cmp.Diff([]string{"own", "plain", "said", "tcp", "tls"}, names); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(names, r.Names(pluginclient.Volume)); diff != "" {
		t.Error(diff)
	}
	for name, want := range map[string]string{"odd": "is not a plugin address", "stranger": "certificate"} {
		if _, err := r.Get(t.Context(), name, pluginclient.Volume); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := r.Get(t.Context(), "plain", "NetworkDriver"); !errdefs.IsNotFound(err) {
		t.Errorf("found as a network driver: %v", err)
	}
	plain.Stop()
	if _, err := r.Get(t.Context(), "plain", pluginclient.Volume); !errdefs.IsUnavailable(err) { // now its spec file applies
		t.Errorf("a plugin without its socket: %v", err)
	}
	plain.Start(t)
	if _, err := r.Get(t.Context(), "plain:latest", pluginclient.Volume); err != nil {
		t.Errorf("started again: %v", err)
	}
}

// TestResponsesAreValidated checks that an oversized or malformed response counts as a failure of the plugin.
func TestResponsesAreValidated(t *testing.T) {
	dir := t.TempDir()
	r := pluginclient.New(pluginclient.Dirs{Sockets: dir})
	s := plugintest.New(t, dir, "p")
	for _, c := range []struct {
		answer    string
		want      string
		responded bool // the response is well-formed
	}{
		{`{"Mountpoint": "/x"}`, "", true},
		{`{"Mountpoint": "/x"}` + "\n{}trailing", "", true}, // as Docker reads it
		{`{"Err": "no\nroom"}`, "no room", true},
		{`{"Err": "` + strings.Repeat("é", 5000) + `"}`, strings.Repeat("é", 512), true},
		{`no JSON`, "the answer is not valid JSON", false},
		{`{"Mountpoint": 7}`, "cannot unmarshal number", false},
		{`{"Mountpoint": "` + strings.Repeat("x", 5<<20) + `"}`, "the answer is longer than", false},
		{``, "the answer is not valid JSON", false},
	} {
		p, err := r.Get(t.Context(), "p", pluginclient.Volume)
		if err != nil {
			t.Fatal(err)
		}
		s.Answer(func(method string) (string, bool) { return c.answer, method != "Plugin.Activate" })
		var out struct{ Mountpoint string }
		err = p.Call(t.Context(), "VolumeDriver.Path", time.Minute, nil, &out)
		refused := pluginclient.Refused("")
		switch {
		case c.want == "" && (err != nil || out.Mountpoint != "/x"):
			t.Errorf("%v %+v", err, out)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || len(err.Error()) > 2000 || errors.As(err, &refused) != c.responded):
			t.Errorf("%.50s: %v", c.answer, err)
		}
		if known := len(r.Names(pluginclient.Volume)) == 1; known != c.responded {
			t.Errorf("%.50s: listed as a plugin = %t, want the opposite", c.answer, known)
		}
	}
}

// TestUnresponsivePluginIsAwaitedOnce checks that there is no second wait until a user names the plugin.
func TestUnresponsivePluginIsAwaitedOnce(t *testing.T) {
	dir, asked, hold := t.TempDir(), make(chan string, 10), make(chan struct{})
	s := plugintest.New(t, dir, "p")
	s.Answer(func(method string) (string, bool) {
		asked <- method
		<-hold
		return `{"Implements": ["VolumeDriver"]}`, true
	})
	r := pluginclient.New(pluginclient.Dirs{Sockets: dir})
	if got := r.Names(pluginclient.Volume); got != nil {
		t.Errorf("listed before activation: %v", got)
	}
	all := r.All(t.Context()) // waits for the activation timeout
	if len(all) != 1 || !errors.Is(all[0].Err(), context.DeadlineExceeded) || !strings.Contains(all[0].Err().Error(), "Plugin.Activate: no answer within 3s") {
		t.Errorf("%v", all[0].Err())
	}
	for range 3 {
		r.All(t.Context())
		r.Names(pluginclient.Volume)
	}
	if len(asked) != 1 {
		t.Errorf("the plugin was called %d times, want 1", len(asked))
	}
	close(hold)
	if _, err := r.Get(t.Context(), "p", pluginclient.Volume); err != nil {
		t.Error(err)
	}
	if got := r.Names(pluginclient.Volume); len(got) != 1 {
		t.Errorf("plugins after it responds = %v, want one", got)
	}
}

// TestNoRedirects checks that the daemon does not follow a plugin's HTTP redirects.
func TestNoRedirects(t *testing.T) {
	inner := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string][]string{"Implements": {pluginclient.Volume}})
	}))
	defer inner.Close()
	outer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		http.Redirect(w, r, inner.URL, http.StatusTemporaryRedirect)
	}))
	defer outer.Close()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "p.spec"), outer.URL)
	r := pluginclient.New(pluginclient.Dirs{Specs: []string{dir}})
	if _, err := r.Get(t.Context(), "p", pluginclient.Volume); err == nil || !strings.Contains(err.Error(), "307") {
		t.Errorf("%v", err)
	}
}

// TestAskClassifiesErrors checks that the kind of error tells callers whether a retry can help.
func TestAskClassifiesErrors(t *testing.T) {
	dir := t.TempDir()
	r := pluginclient.New(pluginclient.Dirs{Sockets: dir})
	vault := plugintest.NewSecrets(t, dir, "vault")
	vault.Set("db", "hush", true)
	ask := func(plugin, secret string) (resp struct {
		Value      []byte
		DoNotReuse bool
	}, err error) {
		return resp, r.Call(t.Context(), plugin, "secretprovider", "SecretProvider.GetSecret", time.Minute, map[string]string{"SecretName": secret, "ServiceName": "web"}, &resp)
	}
	if resp, err := ask("vault", "db"); err != nil || string(resp.Value) != "hush" || !resp.DoNotReuse {
		t.Errorf("%+v, %v", resp, err)
	}
	if _, err := ask("vault", "other"); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "web may not have it") {
		t.Errorf("refused: %v", err)
	}
	if _, err := ask("safe", "db"); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), `plugin "safe" not found`) {
		t.Errorf("not there: %v", err)
	}
}
