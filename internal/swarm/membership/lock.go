package membership

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/pki/unlockkey"
)

// locked is a manager that needs the unlock key. Its tasks keep running.
type locked struct {
	state  *state
	agent  Agent
	cancel context.CancelFunc
	done   chan struct{}
}

// lock starts to wait for the unlock key.
func (n *Node) lock(ctx context.Context, st *state) {
	ctx, cancel := context.WithCancel(ctx)
	l := &locked{state: st, agent: n.cfg.NewAgent(st.NodeID), cancel: cancel, done: make(chan struct{})}
	n.locked.Store(l)
	n.cfg.Log.Warn("this manager is locked: run docker swarm unlock")
	go func() {
		defer close(l.done)
		if err := l.agent.Run(ctx); err != nil && ctx.Err() == nil {
			n.cfg.Log.Error("the agent of a locked manager has failed", "err", err)
		}
	}()
}

func (l *locked) end() {
	l.cancel()
	<-l.done
}

// Unlock opens the files of a locked manager with its key.
func (n *Node) Unlock(ctx context.Context, text string) error {
	return n.do(ctx, func(run context.Context) error {
		l := n.locked.Load()
		if l == nil {
			if _, err := n.manager(); err != nil {
				return err
			}
			return errNotLocked
		}
		key, err := unlockkey.Parse(text)
		if err != nil {
			return err
		}
		m, err := n.resume(l.state, key)
		if errors.Is(err, unlockkey.ErrLocked) {
			return errWrongKey
		}
		if err != nil {
			return withRepairHint(n.cfg.Dir, err)
		}
		l.end()
		n.begin(run, m)
		n.locked.Store(nil)
		return m.awaitLeader(run)
	})
}

// unlockWait limits how long Unlock waits for a leader. Other managers may have to be unlocked
// first.
const unlockWait = 5 * time.Second

// awaitLeader waits until this manager knows a leader. It also returns nil after unlockWait, and an error only if the
// membership ends.
func (m *member) awaitLeader(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, unlockWait)
	defer cancel()
	poll := time.NewTicker(leaderPollInterval)
	defer poll.Stop()
	for {
		if mgr := m.manager.Load(); mgr != nil {
			if id, _ := mgr.raft.Leader(); id != "" {
				return nil
			}
		}
		select {
		case <-poll.C:
		case <-m.done:
			_, _, err := m.snapshot()
			return orShutdown(err)
		case <-ctx.Done():
			return nil
		}
	}
}

// followLock encrypts the files of this manager with the current unlock key, and reports whether
// all of them are. The log gets new data keys, so that a copy of the old keys cannot decrypt new
// entries.
func (mgr *manager) followLock(c *cluster.Cluster) (done bool, err error) {
	id := mgr.m.id
	current, since := mgr.keys.Lock()
	// Encrypt again if the log's keys or the node's key have another unlock key than c, but only if c is newer than
	// version since: while the log is replayed, c may be older than the key that the files have.
	if want := unlockkey.Key(c.UnlockKey); c.Version > since && !(slices.Equal(want, current) && slices.Equal(want, id.Lock())) {
		err := id.Relock(want, func() error { return mgr.keys.Relock(want, c.Version) })
		if err != nil {
			return false, err
		}
		if want != nil {
			if err := mgr.raft.Rekey(); err != nil {
				return false, err
			}
		}
		mgr.m.cfg.Log.Info("files of this manager encrypted with another unlock key", "locked", want != nil)
	}
	return mgr.raft.ForgetKeys()
}
