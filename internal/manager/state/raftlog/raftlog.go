package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Config configures a Log. ID, Addr, Dir, Keys, Store, Listener, Dial and Log are required.
type Config struct {
	ID   string // node id
	Addr string // host:port at which other managers reach this one
	Dir  string // for log and snapshots; created if missing
	Keys *Keys
	// Store is changed only by the log.
	Store *store.Store
	// Listener and Dial create connections for Raft. Both ends must be authenticated as managers
	// of this swarm. Run closes the listener.
	Listener net.Listener
	Dial     func(ctx context.Context, addr string) (net.Conn, error)
	Health   *health.Board
	Measured *counters.Set
	Log      *slog.Logger

	// Admit is called for each proposal, and calls write unless it refuses the changes. If it is nil, all are written.
	Admit func(ctx context.Context, changes []store.Change, write func(context.Context) error) error

	// Prepare runs at the start of each term in which this manager leads, when its store is current. Until it has
	// succeeded the manager does not act as the leader, and only propose can write, without Admit. It may be nil.
	Prepare func(ctx context.Context, propose func(context.Context, ...store.Change) error) error

	// Answers reports whether the host of a manager answers. It may take half a second and must
	// return when ctx ends. If it is nil, that is unknown.
	Answers func(ctx context.Context, addr string) bool

	// Tick is how long a leader may be suspended or isolated and still lead. See DefaultTick.
	// Lost leaders are detected sooner; see leaderWatch.
	Tick   time.Duration
	Limits Limits // initial limits; see SetLimits
	// ForceNewCluster makes this manager the only member, with whatever is left of the log.
	ForceNewCluster bool
	// Begin is the state of a new group, from a backup. It is ignored if the log is not empty.
	Begin *store.Frozen
	// WasMember means that this manager was in the group before. An empty log was then lost.
	WasMember bool
}

// Limits are settings that SetLimits can change at run time.
type Limits struct {
	SnapshotEvery uint64 // log entries between snapshots; default 10,000
	KeepOld       uint64 // older snapshots to keep
	Trailing      uint64 // entries to keep after a snapshot for slow followers; default 500
}

func (l Limits) withDefaults() Limits {
	if l.SnapshotEvery == 0 {
		l.SnapshotEvery = 10000
	}
	if l.Trailing == 0 {
		l.Trailing = 500
	}
	return l
}

// DefaultTick is the default of Config.Tick.
const DefaultTick = 2 * time.Second

// snapshotCheck is the interval at which Raft checks whether a snapshot is due.
const snapshotCheck = 5 * time.Second

// prepareRetry is the delay before Config.Prepare runs again after an error.
const prepareRetry = 2 * time.Second

// cachedEntries is the number of recent entries in memory, for followers that are slightly behind.
// Entries can be large.
const cachedEntries = 128

// Log is this manager's member of the Raft group. Its methods are safe for concurrent use from New
// until Run returns.
type Log struct {
	cfg         Config
	raft        *raft.Raft
	fsm         *fsm
	transport   *transport
	wal         *reopeningWAL
	meta        *metadb.BoltMetaDB // database of the WAL, which does not close it
	snaps       *snapshots
	mark        *mark
	sealed      *sealedLog
	backlog     backlog
	gate        *gate
	leaderWatch *leaderWatch
	fresh       bool
	reloading   sync.Mutex
	changing    keylock.Keyed // by manager; held while it gets its vote or is removed

	leadership chan bool
	since      atomic.Pointer[time.Time] // start of the current term as leader, or nil
	current    atomic.Uint64             // the last term in which this manager led with a current store
	writeErr   *writeError
	proposals  *queue
	closing    chan struct{} // closed when Raft must stop
	down       chan struct{} // closed when Raft has stopped
}

// New opens the log, restores the last snapshot and starts Raft. A new manager waits for
// Bootstrap, or until the leader adds it. The caller must then call Run, which handles proposals
// and closes the log. New returns a *DamagedError if the log cannot be used. If the log has less
// than this manager has acknowledged, the manager starts without a vote; see MissingEntries.
func New(cfg Config) (*Log, error) {
	if cfg.Tick == 0 {
		cfg.Tick = DefaultTick
	}
	cfg.Limits = cfg.Limits.withDefaults()
	l := &Log{
		cfg: cfg, leadership: make(chan bool, 1),
		proposals: newQueue(), closing: make(chan struct{}), down: make(chan struct{}), meta: &metadb.BoltMetaDB{},
		writeErr: &writeError{health: cfg.Health, dir: cfg.Dir},
	}
	l.gate, l.leaderWatch = newGate(l), &leaderWatch{log: l, pacer: pacer{log: l}}
	if err := l.open(); err != nil {
		if l.wal != nil {
			err = errors.Join(err, l.wal.Close())
		}
		err = errors.Join(err, l.meta.Close())
		if l.mark != nil {
			err = errors.Join(err, l.mark.close())
		}
		return nil, fmt.Errorf("raft log: %w", err)
	}
	return l, nil
}

func (l *Log) open() error {
	logger := hclogTo(l.cfg.Log)
	sealed, stable, err := l.openFiles(logger)
	if err != nil {
		return err
	}
	logs, err := raft.NewLogCache(cachedEntries, sealed)
	if err != nil {
		return err
	}
	conf := l.raftConfig()
	conf.Logger = logger
	l.transport = newTransport(l.cfg, logger)
	if l.cfg.ForceNewCluster {
		alone := raft.Configuration{Servers: []raft.Server{l.self()}}
		scratch := newFSM(store.New(), nil)
		if err := raft.RecoverCluster(conf, scratch, sealed, stable, l.snaps, l.transport, alone); err != nil {
			return errors.Join(cmp.Or(scratch.err, err), l.transport.Close())
		}
	}
	if l.mark.get().Lost {
		conf.HeartbeatTimeout, conf.ElectionTimeout = never, never // a manager that has lost entries starts no election
	}
	l.fsm = newFSM(l.cfg.Store, l.cfg.Measured)
	l.raft, err = raft.NewRaft(conf, l.fsm, logs, stable, l.snaps, l.transport)
	if err != nil {
		return errors.Join(cmp.Or(l.fsm.err, err), l.transport.Close())
	}
	go l.gate.run(l.transport.NetworkTransport.Consumer(), l.transport.incoming) // ends with the gate
	return nil
}

// openFiles opens the log, the snapshots and the mark, and checks them.
func (l *Log) openFiles(logger hclog.Logger) (*sealedLog, *markedStable, error) {
	walDir := filepath.Join(l.cfg.Dir, "wal")
	if err := os.MkdirAll(walDir, 0o700); err != nil {
		return nil, nil, err
	}
	var known bool
	err := checkMeta(walDir, l.cfg.ForceNewCluster)
	if err == nil {
		err = guarded(func() (err error) {
			l.wal, err = openWAL(walDir, l.meta, segmentSize, logger)
			return err
		})
	}
	if err != nil {
		return nil, nil, l.damaged(err)
	}
	if l.mark, known, err = openMark(l.cfg.Dir + markSuffix); err != nil {
		return nil, nil, err
	}
	if l.snaps, err = openSnapshots(filepath.Join(l.cfg.Dir, "snapshots"), l.cfg.Keys, int(l.cfg.Limits.KeepOld)); err != nil {
		return nil, nil, err
	}
	if err := l.begin(); err != nil {
		return nil, nil, err
	}
	l.wal.writeErr = l.writeErr
	sealed := &sealedLog{LogStore: l.wal, keys: l.cfg.Keys, mark: l.mark, snaps: l.snaps}
	stable := &markedStable{StableStore: stableStore{l.meta}, mark: l.mark, closing: l.closing, log: l.cfg.Log, writeErr: l.writeErr}
	has, err := raft.HasExistingState(sealed, stable, l.snaps)
	if err != nil {
		return nil, nil, err
	}
	l.fresh, l.sealed = !has, sealed
	return sealed, stable, l.check(sealed, stable, known)
}

func (l *Log) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(l.cfg.ID)
	c.HeartbeatTimeout = l.cfg.Tick
	c.ElectionTimeout = l.cfg.Tick
	c.LeaderLeaseTimeout = l.cfg.Tick
	c.CommitTimeout = max(l.cfg.Tick/4, time.Millisecond) // see pipeline
	c.MaxAppendEntries = 64
	c.BatchApplyCh = false     // frames are batches already
	c.ShutdownOnRemove = false // the daemon stops a demoted manager itself
	c.SnapshotInterval = snapshotCheck
	c.SnapshotThreshold = l.cfg.Limits.SnapshotEvery
	c.TrailingLogs = l.cfg.Limits.Trailing
	c.NoLegacyTelemetry = true
	return c
}

func (l *Log) self() raft.Server {
	return raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(l.cfg.ID), Address: raft.ServerAddress(l.cfg.Addr)}
}

// Fresh reports whether the log was empty when it was opened.
func (l *Log) Fresh() bool { return l.fresh }

// Bootstrap makes this manager the first member of a new group. It fails if the log is not empty.
func (l *Log) Bootstrap() error {
	return l.raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{l.self()}}).Error()
}

// Run handles proposals and follows the leadership until ctx ends. It then transfers the
// leadership, stops Raft and closes the files. It returns an *UnreadError if this version cannot
// read an entry.
func (l *Log) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	workers.Go(func() { l.batch(ctx) })
	workers.Go(func() { l.leaderWatch.run(ctx) })
	err := l.follow(ctx)
	cancel()
	l.handOver()
	close(l.closing)
	err = errors.Join(err, l.raft.Shutdown().Error())
	l.gate.close()
	close(l.down) // ends waits in batch
	workers.Wait()
	l.cfg.Store.ForgetObserved()
	return errors.Join(err, l.transport.Close(), l.wal.Close(), l.meta.Close(), l.mark.close())
}

// follow reports a new leadership after the store has all earlier entries.
func (l *Log) follow(ctx context.Context) error {
	var again <-chan time.Time // set after Prepare has failed
	for {
		leads, retry := true, false
		select {
		case <-ctx.Done():
			l.announce(false)
			return nil
		case <-l.fsm.stopped:
			l.announce(false)
			return l.fsm.err
		case <-again:
			retry = true
		case leads = <-l.raft.LeaderCh():
			l.since.Store(nil)
			if leads {
				now := time.Now()
				l.since.Store(&now)
			}
			l.cfg.Store.ForgetObserved()
		}

		again = nil
		if leads {
			err := l.beginTerm(ctx)
			if errors.Is(err, errs.ErrNotLeader) || ctx.Err() != nil {
				continue // lost again, which the channel reports next
			}
			if err != nil {
				l.declineTerm(err, retry)
				again = time.After(prepareRetry)
				continue
			}
		}

		leader, _ := l.Leader()
		l.cfg.Log.Info("Raft leadership has changed", "leads", leads, "leader", leader)
		l.announce(leads)
	}
}

// beginTerm applies the rest of the log and runs Prepare. Once it has succeeded, IsLeader is true.
func (l *Log) beginTerm(ctx context.Context) error {
	term := l.raft.CurrentTerm()
	if l.raft.Barrier(0).Error() != nil {
		return errs.ErrNotLeader
	}

	if l.cfg.Prepare != nil {
		propose := func(ctx context.Context, changes ...store.Change) error { return l.write(ctx, changes) }
		if err := l.cfg.Prepare(ctx, propose); err != nil {
			return err
		}
	}

	l.current.Store(term)
	l.backlog.done.Store(true)

	return nil
}

// declineTerm handles an error of Prepare. It lets another manager lead only after a retry, so that managers with the
// same error do not pass the leadership around without a pause.
func (l *Log) declineTerm(cause error, retry bool) {
	l.cfg.Log.Error("this manager cannot lead, will retry", "err", cause)
	l.announce(false) // the loops of an earlier term may still run

	if retry {
		l.handOver()
	}
}

// announce sends leads on the channel of Leadership. It replaces a value that was not read yet.
func (l *Log) announce(leads bool) {
	select {
	case <-l.leadership:
	default:
	}
	l.leadership <- leads
}

// Leadership returns a channel that receives true when this manager leads and its store is
// current, and false when it stops leading. A second true means that the leadership was lost and
// won again. Only one goroutine may read the channel.
func (l *Log) Leadership() <-chan bool { return l.leadership }

// IsLeader reports whether this manager leads, as far as it knows, and its store is current. A new
// leader applies the rest of its log first.
func (l *Log) IsLeader() bool {
	return l.raft.State() == raft.Leader && l.raft.CurrentTerm() == l.current.Load()
}

// VerifyLeader returns nil if a majority confirms that this manager leads. Its store then has
// everything that was confirmed before the call. An isolated leader can continue for a while
// beside its successor. Errors are errs.ErrNotLeader and those of ctx.
func (l *Log) VerifyLeader(ctx context.Context) error {
	if !l.IsLeader() {
		return errs.ErrNotLeader
	}
	done := make(chan error, 1)
	go func() { done <- l.wait(l.raft.VerifyLeader()) }() // ends with the leadership at the latest
	select {
	case err := <-done:
		if err != nil || !l.IsLeader() {
			return errs.ErrNotLeader
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Leader returns the id and the address of the leader, or empty strings if none is known.
func (l *Log) Leader() (id, addr string) {
	a, i := l.raft.LeaderWithID()
	return string(i), string(a)
}

// SetLimits changes when snapshots are made and how many are kept.
func (l *Log) SetLimits(to Limits) error {
	to = to.withDefaults()
	l.snaps.old.Store(int64(to.KeepOld))
	return l.reload(func(c *raft.ReloadableConfig) { c.SnapshotThreshold, c.TrailingLogs = to.SnapshotEvery, to.Trailing })
}

// reload changes settings of Raft. Since that writes all settings, it holds a lock from reading them on:
// otherwise concurrent calls would undo each other's changes.
func (l *Log) reload(f func(*raft.ReloadableConfig)) error {
	l.reloading.Lock()
	defer l.reloading.Unlock()
	c := l.raft.ReloadableConfig()
	old := c
	if f(&c); c == old {
		return nil
	}
	return l.raft.ReloadConfig(c)
}

// Snapshot makes a snapshot now.
func (l *Log) Snapshot() error {
	err := l.wait(l.raft.Snapshot())
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// handOver transfers the leadership before this manager stops.
func (l *Log) handOver() {
	if l.raft.State() != raft.Leader || l.voters() < 2 {
		return
	}
	if err := l.StepDown(); err != nil {
		l.cfg.Log.Warn("cannot transfer the leadership", "err", err)
	}
}

// StepDown transfers the leadership to the manager with the longest log, and returns afterwards.
func (l *Log) StepDown() error {
	return l.wait(l.raft.LeadershipTransfer())
}
