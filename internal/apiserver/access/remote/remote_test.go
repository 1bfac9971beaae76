package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/skepapi"
)

// alone is the Raft group of one manager.
type alone struct{ *store.Store }

func (alone) IsLeader() bool                                                { return true }
func (alone) VerifyLeader(context.Context) error                            { return nil }
func (alone) Complete() error                                               { return nil }
func (a alone) OnDisk() (store.Frozen, error)                               { return a.Freeze(), nil }
func (alone) Forward(context.Context, string, bool, []byte) ([]byte, error) { return nil, nil }
func (a alone) Propose(_ context.Context, changes ...store.Change) error {
	return a.Apply(a.View().Index()+1, store.Entry{At: time.Now(), Changes: changes})
}

// manager is the state of a swarm with the calls that change its grants.
type manager struct {
	*grants.API
	Store *store.Store
}

func newManager(t *testing.T) manager {
	t.Helper()
	root, err := pki.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key, err := root.KeyPEM()
	if err != nil {
		t.Fatal(err)
	}
	changes, err := control.Bootstrap(control.Founding{
		ClusterID: "c", NodeID: "m1", Addr: "127.0.0.1:2377", Description: &swarm.NodeDescription{Hostname: "m1"},
		RootCA: cluster.RootCA{Cert: root.CertPEM(), Key: key},
	})
	if err != nil {
		t.Fatal(err)
	}
	raft := alone{store.New()}
	if err := raft.Propose(t.Context(), changes...); err != nil {
		t.Fatal(err)
	}
	return manager{grants.New(calls.New(raft.Store, raft, raft)), raft.Store}
}

// freePort returns a port that no process listens on.
func freePort(t *testing.T) uint16 {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return uint16(l.Addr().(*net.TCPAddr).Port)
}

// TestClientsOnTheNetwork connects clients with a token, a certificate and a session, and takes their access away
// while they are connected.
func TestClientsOnTheNetwork(t *testing.T) {
	api, port := newManager(t), freePort(t)
	group := listeners.New(slog.New(slog.DiscardHandler))
	s := &Server{State: func() (*store.Store, error) { return api.Store, nil }, Group: group, Audit: func(skepapi.Audited) {}, Names: func() []string { return []string{"127.0.0.1"} }, Log: slog.New(slog.DiscardHandler)}
	srv := &http.Server{ConnContext: access.WithPeer, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, err := s.Authenticate(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		fmt.Fprint(w, id.Name, " ", id.Role)
		if r.URL.Path == "/ui/stream" {
			http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
	})}
	go srv.Serve(group)
	defer srv.Close()
	go s.Run(t.Context())

	ctx := t.Context()
	if err := api.SetRemote(ctx, grants.RemoteChange{API: &cluster.RemoteAPI{Port: port}}); err != nil {
		t.Fatal(err)
	}
	made, err := api.CreateGrant(ctx, cluster.Grant{Name: "ci", ClientRights: cluster.ClientRights{Role: cluster.RoleOperate}})
	if err != nil {
		t.Fatal(err)
	}
	client := func(with func(*http.Request), certs ...tls.Certificate) func(path string) (int, string, io.ReadCloser) {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(made.CA)
		c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: certs}}}
		return func(path string) (int, string, io.ReadCloser) {
			t.Helper()
			var resp *http.Response
			for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) { // until the port is open
				r, err := http.NewRequestWithContext(ctx, "GET", fmt.Sprintf("https://127.0.0.1:%d/ui%s", port, path), nil)
				if err != nil {
					t.Fatal(err)
				}
				if with != nil {
					with(r)
				}
				if resp, err = c.Do(r); err == nil {
					break
				}
				if time.Now().After(end) {
					t.Fatal(err)
				}
			}
			if path == "/stream" {
				first := make([]byte, len("ci operate"))
				io.ReadFull(resp.Body, first)
				return resp.StatusCode, string(first), resp.Body
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			return resp.StatusCode, string(body), nil
		}
	}
	pair, err := tls.X509KeyPair(made.Cert, made.Key)
	if err != nil {
		t.Fatal(err)
	}
	signedIn := httptest.NewRecorder()
	if err := s.SignInByToken(signedIn, from("192.0.2.1"), made.Token); err != nil {
		t.Fatal(err)
	}
	if s.SignInByToken(httptest.NewRecorder(), from("192.0.2.1"), made.Token+"0") == nil {
		t.Error("a wrong token starts a session")
	}
	clients := map[string]func(string) (int, string, io.ReadCloser){
		"token":       client(func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+made.Token) }),
		"certificate": client(nil, pair),
		"session":     client(func(r *http.Request) { r.AddCookie(signedIn.Result().Cookies()[0]) }),
	}
	streams := map[string]io.ReadCloser{}
	for how, get := range clients {
		if code, body, _ := get("/"); code != 200 || body != "ci operate" {
			t.Errorf("by %s: %d %s", how, code, body)
		}
		_, _, streams[how] = get("/stream")
	}
	if code, _, _ := client(nil)("/"); code != http.StatusUnauthorized {
		t.Errorf("without credentials: %d", code)
	}
	if err := api.RemoveGrant(ctx, "ci"); err != nil {
		t.Fatal(err)
	}
	for how, get := range clients {
		if _, err := io.ReadAll(streams[how]); err == nil {
			t.Errorf("by %s: the stream ended cleanly, want a broken connection", how)
		}
		if code, _, _ := get("/"); code != http.StatusUnauthorized {
			t.Errorf("by %s after the removal: %d", how, code)
		}
	}
}
