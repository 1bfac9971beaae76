package grants

import (
	"context"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
)

// group is a fake Raft group whose managers share one store. m1 leads.
type group struct {
	store *store.Store
	apis  map[string]*API
	// forward answers in place of the leader if it is set.
	forward func(name string, body []byte) ([]byte, error)
}

func (g *group) Forward(ctx context.Context, name string, _ bool, body []byte) ([]byte, error) {
	if g.forward != nil {
		return g.forward(name, body)
	}
	return g.apis["m1"].calls.Handle(ctx, name, body)
}

// member is one manager's member of the group.
type member struct {
	*group
	leads bool
}

func (m member) IsLeader() bool                     { return m.leads }
func (m member) VerifyLeader(context.Context) error { return nil }
func (m member) Complete() error                    { return errs.Unavailablef("this manager is starting") }
func (m member) OnDisk() (store.Frozen, error)      { return m.store.Freeze(), nil }

func (m member) Propose(_ context.Context, changes ...store.Change) error {
	b, err := m.store.Encode(store.Entry{At: time.Now(), Changes: changes})
	if err != nil {
		return err
	}
	e, err := m.store.Decode(b)
	if err != nil {
		return err
	}
	return m.store.Apply(m.store.View().Index()+1, e)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSwarm(t testing.TB) *group {
	t.Helper()
	root, err := pki.NewRoot(time.Now())
	must(t, err)
	key, err := root.KeyPEM()
	must(t, err)
	changes, err := control.Bootstrap(control.Founding{
		ClusterID: "c", NodeID: "m1", Addr: "10.99.0.11:2377", RootCA: cluster.RootCA{Cert: root.CertPEM(), Key: key},
	})
	must(t, err)
	g := &group{store: store.New(), apis: map[string]*API{}}
	for _, id := range []string{"m1", "m2"} {
		g.apis[id] = New(calls.New(g.store, member{g, id == "m1"}, g))
	}
	must(t, member{g, true}.Propose(t.Context(), changes...))
	return g
}

// withPort returns a swarm that serves its API on the network.
func withPort(t *testing.T) *group {
	t.Helper()
	g := newSwarm(t)
	must(t, g.apis["m1"].SetRemote(t.Context(), RemoteChange{API: &cluster.RemoteAPI{Port: 2376}}))
	return g
}

// Managers of released versions forward calls by these names.
func TestCallsKeepTheirNames(t *testing.T) {
	kinds := newSwarm(t).apis["m1"].calls.Kinds()
	for name, want := range map[string]calls.Kind{
		"grants": calls.Reads, "remote": calls.Reads, "audit": calls.Reads,
		"grant.put": calls.Writes, "grant.remove": calls.Writes, "grant.password": calls.Writes,
		"oidc.set": calls.Writes, "oidc.update": calls.Writes, "remote.set": calls.Writes, "audit.add": calls.Writes,
	} {
		if kinds[name] != want {
			t.Errorf("call %s is %+v, want %+v", name, kinds[name], want)
		}
	}
}

func TestAStartingManagerWithoutALeaderReadsItsDisk(t *testing.T) {
	g := withPort(t)
	g.forward = func(string, []byte) ([]byte, error) { return nil, errs.Unavailablef("no leader") }
	starting := New(calls.New(store.New(), member{g, false}, g))
	if r, err := starting.Remote(t.Context()); err != nil || r.Port != 2376 {
		t.Errorf("%+v, %v", r, err)
	}
}
