package control

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
)

// readsOf are the reads that managers may answer without a leader.
func readsOf(a *API) map[string]func(context.Context) (int, error) {
	count := func(n int, err error) (int, error) { return n, err }
	return map[string]func(context.Context) (int, error){
		"configs": func(ctx context.Context) (int, error) {
			l, err := a.Configs.List(ctx, nil)
			return count(len(l), err)
		},
		"networks": func(ctx context.Context) (int, error) { l, err := a.Networks.List(ctx); return count(len(l), err) },
		"services": func(ctx context.Context) (int, error) {
			l, err := a.Services.List(ctx, nil, true)
			return count(len(l), err)
		},
		"volumes": func(ctx context.Context) (int, error) { l, err := a.Volumes.List(ctx); return count(len(l)+1, err) },
	}
}

// TestIncompleteStateIsNotRead: without a leader, a manager answers reads if its state is complete, and
// otherwise returns an error.
func TestIncompleteStateIsNotRead(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m2"]
	if _, err := a.Services.Create(t.Context(), webSpec("web"), ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Configs.Create(t.Context(), swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "c"}, Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	for _, leader := range []string{"m1", ""} {
		s.leader = leader
		for _, s.part = range []error{nil, errs.Unavailablef("starting")} {
			for name, read := range readsOf(a) {
				n, err := read(t.Context())
				if refused := leader == "" && s.part != nil; refused != errdefs.IsUnavailable(err) || !refused && (err != nil || n == 0) {
					t.Errorf("%s, leader %q, whole: %v: %d, %v", name, leader, s.part == nil, n, err)
				}
			}
		}
	}
}

// recorder is a Forwarder that records the names of the calls.
type recorder struct {
	calls.Forwarder
	names []string
}

func (r *recorder) Forward(ctx context.Context, name string, writes bool, body []byte) ([]byte, error) {
	r.names = append(r.names, name)
	return r.Forwarder.Forward(ctx, name, writes, body)
}

// TestFollowersAnswerListsThemselves checks that a follower asks the leader only for its index when it
// lists replicated objects.
func TestFollowersAnswerListsThemselves(t *testing.T) {
	s := newSwarm(t)
	if _, err := s.apis["m1"].Configs.Create(t.Context(), swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "c"}, Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"configs", "networks"} {
		sent := &recorder{Forwarder: s}
		follower := New(s.store, seat{s.group, "m2"}, sent, slog.New(slog.DiscardHandler))
		if n, err := readsOf(follower)[name](t.Context()); err != nil || n == 0 || !slices.Equal(sent.names, []string{"swarm.index"}) {
			t.Errorf("%s: %d entries, %v; forwarded %q", name, n, err, sent.names)
		}
	}
}

// TestBackupWithoutALeader checks that the state on disk is used if, and only if, there is no leader.
func TestBackupWithoutALeader(t *testing.T) {
	s := newSwarm(t)
	unreadable := errors.New("the log is unreadable")
	for _, c := range []struct {
		leader     string
		disk, want error
	}{{"", nil, nil}, {"", unreadable, unreadable}, {"m1", unreadable, nil}} {
		s.leader, s.part = c.leader, c.disk
		if state, err := s.apis["m2"].Swarm.Backup(t.Context()); !errors.Is(err, c.want) || err == nil && !state.HasSwarm() {
			t.Errorf("leader %q, disk error %v: %v, want %v; has the swarm: %t", c.leader, c.disk, err, c.want, state.HasSwarm())
		}
	}
}

// TestCallsSayWhetherTheyWrite checks that a leader that was cut off answers no read, and that no write is
// made twice.
func TestCallsSayWhetherTheyWrite(t *testing.T) {
	s := newSwarm(t)
	s.lost = errs.ErrNotLeader // m1 leads as far as it knows, and a majority follows another
	for name, c := range s.apis["m1"].Calls.Kinds() {
		_, err := s.apis["m1"].Calls.Handle(t.Context(), name, []byte(`{}`))
		if refused := err == errs.ErrNotLeader; refused == c.Writes {
			t.Errorf("%s (writes = %v) on a follower: unexpected result %v", name, c.Writes, err)
		}
	}
	if k := s.apis["m1"].Calls.Kinds()["task.steps"]; !k.StaleOK || k.Writes {
		t.Error("task.steps should be a read that allows stale data")
	}
}

// TestCallsKeepTheirNames: managers of released versions forward calls by these names.
func TestCallsKeepTheirNames(t *testing.T) {
	released := []string{
		"check", "config", "config.create", "config.remove", "config.update", "configs",
		"network", "network.create", "network.remove", "networks", "node", "node.remove", "node.update", "nodes",
		"secret", "secret.create", "secret.remove", "secret.update", "secrets",
		"service", "service.create", "service.remove", "service.update", "services",
		"swarm", "swarm.index", "swarm.update", "task", "task.steps", "tasks", "unlockkey",
		"volume", "volume.create", "volume.remove", "volume.update", "volumes",
	}
	kinds := newSwarm(t).apis["m1"].Calls.Kinds()
	for _, name := range released {
		if _, known := kinds[name]; !known {
			t.Errorf("call %s no longer exists", name)
		}
	}
}
