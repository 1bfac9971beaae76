package durability

import (
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/raftlog"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/networks/allocate"
	"github.com/skep-dev/skep/internal/manager/services/gc"
	"github.com/skep-dev/skep/internal/manager/services/replicas"
	"github.com/skep-dev/skep/internal/manager/services/rollout"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
	"github.com/skep-dev/skep/internal/manager/volumes/moves"
	"github.com/skep-dev/skep/internal/manager/volumes/standby"
)

// site is a swarm: a store with the real calls and loops of a leader, and its hosts.
type site struct {
	control.Raft // only for the methods that the simulation does not need
	world        *world
	dir          string
	store        *store.Store
	control      *control.API
	data         *volumes.API
	standbys     *standby.Loop
	depose       func()

	mu    sync.Mutex // guards hosts, and orders the entries
	hosts []*host
}

const passphrase = "the passphrase of the backups"

var (
	targetAccess = cluster.TargetAccess{URL: "s3:https://bucket.test/backups", AccessKey: "key", SecretKey: "secret"}
	// targetSecret is what `backup target add` derives. That takes longer than a seed.
	targetSecret = sync.OnceValues(func() ([]byte, error) { return pbkdf2.Key(sha256.New, passphrase, []byte(repositoryID), 600_000, 32) })
)

// newSite starts a swarm with a state, and hosts of these names.
func (w *world) newSite(st *store.Store, hosts ...string) *site {
	s := &site{world: w, dir: filepath.Join(w.dir, w.newID()), store: st}
	s.control = control.New(st, s, nil, discard)
	s.standbys = &standby.Loop{Store: st, Propose: s.Propose, NewID: w.newID, Nodes: s.dial, Log: discard}
	s.data = volumes.New(s.control.Calls, volumes.Config{
		Nodes: s.dial, Restic: w.bucket.runner(s), Standbys: s.standbys, Progress: func(string) (_, _ int64) { return },
	})
	s.standbys.Rules = volumes.StandbyRules(s.data)
	s.elect()
	w.t.Cleanup(s.destroy)
	for _, name := range hosts {
		s.addHost(name)
	}
	return s
}

// newState returns the state of a new swarm with the target. Only the labels of services limit its retention.
func (w *world) newState(labels map[string]string) *store.Store {
	secret, err := targetSecret()
	w.must(err)
	st := store.New()
	w.must(st.Apply(1, store.Entry{At: time.Now(), Changes: []store.Change{
		store.PutCluster(&cluster.Cluster{
			ID: w.newID(), Spec: &swarm.Spec{Annotations: swarm.Annotations{Labels: labels}}, Format: store.Format, Converted: store.Format,
		}),
		store.BackupTargets.Create(withoutFloor(&cluster.BackupTarget{
			ID: w.newID(), Name: "offsite", TargetAccess: targetAccess, Passphrase: passphrase, Secret: secret, Schedule: "@daily",
		})),
	}}))
	return st
}

func (s *site) Members() []raftlog.Member          { return nil }
func (s *site) IsLeader() bool                     { return true }
func (s *site) VerifyLeader(context.Context) error { return nil }
func (s *site) Complete() error                    { return nil }

func (s *site) Propose(ctx context.Context, changes ...store.Change) error {
	time.Sleep(2 * time.Millisecond)
	if ctx.Err() != nil {
		return errs.ErrNotLeader
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.store.Apply(s.store.View().Index()+1, store.Entry{At: time.Now(), Changes: changes})
}

func (s *site) write(changes func(store.View) []store.Change) {
	for {
		if err := s.Propose(context.Background(), changes(s.store.View())...); !errors.Is(err, errs.ErrStale) {
			s.world.must(err)
			return
		}
	}
}

func (s *site) editNode(id string, edit func(*cluster.Node)) {
	s.write(func(v store.View) []store.Change {
		n := *v.Node(id)
		edit(&n)
		return []store.Change{store.Nodes.Update(&n)}
	})
}

func (s *site) setState(id string, state swarm.NodeState) {
	s.editNode(id, func(n *cluster.Node) { n.Status = cluster.NodeStatus{State: state, Since: time.Now()} })
}

// elect starts the loops of a leader.
func (s *site) elect() {
	st, propose, newID := s.store, s.Propose, s.world.newID
	ctx, cancel := context.WithCancel(context.Background())
	var loops sync.WaitGroup
	s.depose = func() { cancel(); loops.Wait() }
	for _, run := range []func(context.Context) error{
		(&allocate.Loop{Store: st, Propose: propose, Log: discard}).Run,
		(&replicas.Loop{Store: st, Propose: propose, NewID: newID, Log: discard}).Run,
		(&schedule.Loop{Store: st, Propose: propose, NewID: newID, Log: discard}).Run,
		(&rollout.Loop{Store: st, Propose: propose, NewID: newID, Log: discard}).Run,
		(&gc.Loop{Store: st, Propose: propose, Log: discard}).Run,
		(&moves.Loop{Store: st, Propose: propose, NewID: newID, Nodes: s.dial, StandbyOf: s.standbys.NodeWith, Log: discard}).Run,
		s.standbys.Run,
		(&backup.Loop{Store: st, Propose: propose, NewID: newID, Nodes: s.dial, Restic: s.world.bucket.runner(s), Log: discard,
			WriteState: func(_ context.Context, w io.Writer) error { return st.Snapshot(w) }}).Run,
	} {
		loops.Go(func() { _ = run(ctx) })
	}
}

func (s *site) allHosts() []*host {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.hosts)
}

func (s *site) dial(_ context.Context, nodeID, _ string) (net.Conn, error) {
	for _, h := range s.allHosts() {
		h.mu.Lock()
		found := h.nodeID == nodeID && h.link != nil
		if h.mu.Unlock(); found {
			return h.dial()
		}
	}
	return nil, errors.New("it is not connected")
}

// destroy ends the swarm and all its hosts.
func (s *site) destroy() {
	s.depose()
	for _, h := range s.allHosts() {
		h.cutPower()
	}
}

func (s *site) String() string {
	var out strings.Builder
	v := s.store.View()
	for _, n := range v.Nodes() {
		fmt.Fprintln(&out, "node", n.ID, n.Hostname(), n.Status.State, n.Spec.Availability)
	}
	for _, service := range v.Services() {
		for _, t := range v.TasksOf(service.ID) {
			fmt.Fprintln(&out, "task", t.Name(service.Spec.Name), "on", t.NodeID, "wanted", t.Desired, "is", t.Status.State, t.Status.Err)
		}
	}
	for _, o := range store.LocalVolumes.List(v) {
		c := *o
		c.Meta = cluster.Meta{}
		fmt.Fprintf(&out, "volume %+v\n", c)
	}
	for _, t := range store.Transfers.List(v) {
		fmt.Fprintln(&out, "transfer", t.ID, t.Source, t.Names(), t.From, t.To, t.Phase, t.Err, t.Chores)
	}
	for _, b := range store.Backups.List(v) {
		fmt.Fprintf(&out, "backup %s %s %s %v %s %.8s %s\n", b.ID, b.Kind, b.Service, b.Volumes, b.State, b.Snapshot, b.Err)
	}
	return out.String()
}
