package membership

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/pki/unlockkey"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// withRepairHint adds to err how the user can repair the membership in dir.
func withRepairHint(dir string, err error) error {
	advice := "Use \"docker swarm leave --force\" and join again. Named volumes stay."
	if _, logErr := os.Lstat(filepath.Join(dir, dirRaft)); !errors.Is(logErr, fs.ErrNotExist) {
		advice = dir + " may have the only copy of the swarm's services and secrets, so first copy it to a safe place. " +
			"Then restore its files from a backup and restart the daemon. If other managers have a leader, or you have a " +
			"backup of the swarm, you can instead use \"docker swarm leave --force\", and then join or restore the swarm."
	}
	return errs.Unavailablef("The swarm state of this node is damaged: %v. %s", err, advice)
}

// withLogRepairHint adds to err how the user can repair the Raft log of a manager that has no leader to copy it from.
// Only the sole manager is told to continue with a damaged log, since any other manager may have a complete one.
func (m *member) withLogRepairHint(err error) error {
	st, _, _ := m.snapshot()
	advice := "It gets a new log when the other managers have a leader. Start them, or restore its files from a backup " +
		"and restart the daemon. If too few are left to elect one, follow 'Recover from a lost majority' in " +
		"docs/operate/disaster-recovery.md on a manager whose log is intact."
	if !slices.ContainsFunc(st.Managers, func(other dispatch.Manager) bool { return other.NodeID != st.NodeID }) {
		advice = "It is the only manager, so first copy " + m.cfg.Dir + " to a safe place. Then restore its files from a backup " +
			"and restart the daemon, use \"docker swarm init --force-new-cluster\" to continue with the remaining state, " +
			"or \"docker swarm leave --force\" to delete the swarm."
	}
	return errs.Unavailablef("This manager cannot work: %v. %s", err, advice)
}

// onDisk returns the membership on disk, or nil if there is none. If it is locked, onDisk starts to wait for the unlock
// key and returns nil.
func (n *Node) onDisk(ctx context.Context) (*member, error) {
	st, damage, err := loadState(n.cfg.Dir)
	n.logRepair(damage)
	if err != nil || st == nil {
		return nil, err
	}
	m, err := n.resume(st, nil)
	if errors.Is(err, unlockkey.ErrLocked) {
		n.lock(ctx, st)
		return nil, nil
	}
	return m, err
}

// logRepair logs that a damaged file was replaced by its copy.
func (n *Node) logRepair(damage error) {
	if damage != nil {
		n.cfg.Log.Warn("damaged file replaced by its copy", "err", damage)
	}
}

// unusableError returns an error for the user if this node is a member but cannot take part in its swarm. A
// missing leader is no such error.
func (n *Node) unusableError() error {
	if damage := n.damage.Load(); damage != nil {
		return *damage
	}
	m := n.cur.Load()
	if m == nil {
		return nil
	}
	if err := m.duplicateError(); err != nil {
		return err
	}
	if failure := m.failure.Load(); failure != nil {
		return *failure
	}
	if mgr := m.manager.Load(); mgr != nil {
		if id, _ := mgr.raft.Leader(); id != "" {
			return nil // the manager part is running
		}
		if err := mgr.raft.MissingEntries(); err != nil {
			return m.withLogRepairHint(err)
		}
	}
	return nil
}

// writeError returns the error of the last write to the log, or nil.
func (mgr *manager) writeError() error {
	if err := mgr.raft.WriteError(); err != nil {
		return errs.Unavailablef("This manager cannot write to its disk: %v. It continues when it can write again.", err)
	}
	return nil
}

// openKeys opens the data keys of the log. It only creates keys for a new log, because an existing
// one cannot be read without its own keys.
func openKeys(dir string, key unlockkey.Key) (*raftlog.Keys, error) {
	path, log := filepath.Join(dir, fileKeys), filepath.Join(dir, dirRaft)
	_, logErr := os.Stat(log)
	_, keysErr := os.Stat(path)
	_, copyErr := os.Stat(path + ".copy")
	if logErr == nil && errors.Is(keysErr, fs.ErrNotExist) && errors.Is(copyErr, fs.ErrNotExist) {
		return nil, &raftlog.DamagedError{Dir: log, Err: errors.New("its keys, " + path + ", are missing")}
	}
	keys, err := raftlog.OpenKeys(path, key)
	if err != nil && !errors.Is(err, unlockkey.ErrLocked) {
		return nil, &raftlog.DamagedError{Dir: log, Err: err}
	}
	return keys, err
}

// leaderPollInterval is the interval at which a manager with a damaged log looks for a leader.
const leaderPollInterval = 100 * time.Millisecond

// handleDamagedLog handles a log that cannot be used. When another manager leads, it renames the
// log, and the other managers fill a new one. Without another leader it changes nothing, because
// the log may be the only one left, and users see the error. It returns false if err is not about
// the log or the renaming fails, otherwise true when the manager part can be started again.
func (m *member) handleDamagedLog(ctx context.Context, err error) bool {
	damaged := new(raftlog.DamagedError)
	if !errors.As(err, &damaged) {
		return false
	}
	subject := "this manager's log in " + damaged.Dir
	m.cfg.Health.Set(health.Damaged, subject, damaged.Err.Error())
	defer m.cfg.Health.Clear(health.Damaged, subject)
	err = m.withLogRepairHint(err)
	m.failure.Store(&err)
	defer m.failure.Store(nil)
	poll := time.NewTicker(leaderPollInterval)
	defer poll.Stop()
	for {
		if st, session, _ := m.snapshot(); session.Leader != "" && session.Leader != st.NodeID {
			break
		}
		select {
		case <-poll.C:
			if m.id.Peer().Role != api.NodeRoleManager {
				return true
			}
		case <-ctx.Done():
			return true
		}
	}
	if err := errors.Join(raftlog.SetAside(damaged.Dir), m.renameKeys(damaged.Dir)); err != nil {
		m.cfg.Log.Error("cannot rename the damaged Raft log", "err", err)
		return false
	}
	m.cfg.Log.Info("damaged Raft log renamed, other managers fill a new one")
	return true
}

// handleNewerState handles a state that this version cannot read. The manager part stays stopped,
// because it could make wrong decisions, and users see the error. It returns false if err has
// another cause, otherwise true when this node is demoted.
func (m *member) handleNewerState(ctx context.Context, err error) bool {
	if unread := new(raftlog.UnreadError); !errors.As(err, &unread) {
		return false
	}
	m.cfg.Log.Error("this manager has stopped because another one runs a newer skep: upgrade this host", "err", err)
	err = errs.Unavailablef("This manager has stopped: %v. Another manager runs a newer skep: install that one here too.", err)
	m.failure.Store(&err)
	defer m.failure.Store(nil)
	for {
		changed := m.id.Changed()
		if m.id.Peer().Role != api.NodeRoleManager {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return true
		}
	}
}

// renameKeys moves the data keys of a damaged log into LOG.torn, the directory to which raftlog.SetAside renames the log.
func (m *member) renameKeys(log string) error {
	path := filepath.Join(m.cfg.Dir, fileKeys)
	if err := os.MkdirAll(log+".torn", 0o700); err != nil {
		return err
	}
	for _, name := range []string{path, path + ".copy"} {
		if _, err := os.Lstat(name); errors.Is(err, fs.ErrNotExist) {
			continue // keep the keys that were renamed before
		}
		to := filepath.Join(log+".torn", filepath.Base(name))
		if err := errors.Join(os.RemoveAll(to), os.Rename(name, to)); err != nil {
			return err
		}
	}
	return nil
}
