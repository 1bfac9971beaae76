package raftlog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/skep-dev/skep/internal/disk/boltfile"
)

// DamagedError means that the log on disk cannot be used. Nothing was changed.
type DamagedError struct {
	Dir string
	Err error
}

func (e *DamagedError) Error() string {
	return fmt.Sprintf("the log in %s is damaged: %v", e.Dir, e.Err)
}
func (e *DamagedError) Unwrap() error { return e.Err }

// damaged returns err as a *DamagedError, unless it is about the machine's resources, a read-only file
// system or permissions, so that the log may be intact.
func (l *Log) damaged(err error) error {
	for _, errno := range []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EMFILE, syscall.ENFILE,
		syscall.ENOMEM, syscall.EACCES, syscall.EPERM} {
		if errors.Is(err, errno) {
			return err
		}
	}
	return &DamagedError{l.cfg.Dir, err}
}

// tornSuffix is the suffix of a damaged log's directory until other managers have sent all entries
// again.
const tornSuffix = ".torn"

// SetAside renames a log that cannot be used, so that other managers fill a new one.
func SetAside(dir string) error {
	err := os.RemoveAll(dir + tornSuffix)
	if err == nil {
		err = os.Rename(dir, dir+tornSuffix)
	}
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// Traces returns all paths that belong to a log.
func Traces(dir string) []string { return []string{dir, dir + tornSuffix, dir + markSuffix} }

const markSuffix = ".mark"

// guarded runs f and returns panics and faults in mapped memory as errors. f reads files that may
// be damaged through libraries that do not expect it.
func guarded(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
	}()
	return f()
}

// checkMeta checks the database of the WAL before the WAL maps it. If its last transaction is
// missing, the WAL could delete its newest entries. That is only acceptable if force is set.
func checkMeta(walDir string, force bool) error {
	path := filepath.Join(walDir, metadb.FileName)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if left, _ := filepath.Glob(filepath.Join(walDir, "*.wal")); len(left) > 0 {
			return fmt.Errorf("%s is missing", path)
		}
		return nil
	}
	st, err := boltfile.Check(path)
	if err == nil && st.MetaDamaged && !force {
		return fmt.Errorf("%s: one of its meta pages is damaged", path)
	}
	return err
}

// inspect reads the snapshots and all entries that Raft depends on. It returns the last entry, and
// the first entry that cannot be read, or 0.
func inspect(logs raft.LogStore, snaps *snapshots) (last, bad uint64, err error) {
	snap, err := snaps.newestWhole()
	if err != nil {
		return 0, 0, err
	}
	first, err := logs.FirstIndex()
	if err != nil {
		return 0, 0, err
	}
	if last, err = logs.LastIndex(); err != nil || last == 0 {
		return snap, 0, err
	}
	if first > snap+1 {
		return 0, 0, fmt.Errorf("the log begins at entry %d, the last snapshot that can be read ends at %d", first, snap)
	}
	for i := first; i <= last; i++ {
		var l raft.Log
		if err := guarded(func() error { return logs.GetLog(i, &l) }); err != nil {
			return last, i, fmt.Errorf("entry %d of %d: %w", i, last, err)
		}
		if l.Index != i {
			return last, i, fmt.Errorf("entry %d of %d has the index %d", i, last, l.Index)
		}
	}
	return max(last, snap), 0, nil
}

// newestWhole returns the index of the newest snapshot that is completely readable, and records its
// index and term in s. It returns 0 if there never was a snapshot, and an error if none is readable.
func (s *snapshots) newestWhole() (uint64, error) {
	metas, err := s.List()
	if err != nil {
		return 0, err
	}
	readErr := error(nil)
	for _, m := range metas {
		_, r, err := s.Open(m.ID)
		if err == nil {
			_, err = io.Copy(io.Discard, r)
			err = errors.Join(err, r.Close())
		}
		if err == nil {
			s.term.Store(m.Term)
			s.newest.Store(m.Index)
			return m.Index, nil
		}
		readErr = err
	}
	// List omits the files that it cannot open. Open them here to get their error.
	files, err := os.ReadDir(s.dir)
	if err != nil {
		return 0, err
	}
	for _, f := range files {
		if id, ok := strings.CutSuffix(f.Name(), snapSuffix); ok && readErr == nil {
			_, _, readErr = s.Open(id)
		}
	}
	return 0, readErr
}

// check compares the log with the mark before Raft starts. If the log has less than was
// acknowledged, this manager has no vote until the log is filled. known is false if there was no
// valid mark.
func (l *Log) check(logs raft.LogStore, stable *markedStable, known bool) error {
	last, bad, err := inspect(logs, l.snaps)
	defer func() { l.backlog.begin(last, l.cfg.WasMember) }()
	if err != nil && l.cfg.ForceNewCluster && bad > 0 {
		// The user continues with what is left: the entries before the first damaged one.
		l.cfg.Log.Warn("Raft log truncated at a damaged entry", "entry", bad, "err", err)
		if err := logs.DeleteRange(bad, last); err != nil {
			return err
		}
		last, _, err = inspect(logs, l.snaps)
	}
	if err == nil && last == 0 && l.cfg.ForceNewCluster {
		err = errors.New("nothing is left of it")
	}
	if err != nil {
		return l.damaged(err)
	}
	term, err := stable.GetUint64(keyTerm)
	if err != nil {
		return l.damaged(err)
	}
	p := l.mark.get()
	switch {
	case l.cfg.ForceNewCluster:
		err = l.mark.change(true, func(p *acknowledged) { p.Lost, p.Last = false, last })
	// The log or the term is behind the mark, or a former member has lost both its log and its mark.
	case last < p.Last || term < p.Term, !known && last == 0 && l.cfg.WasMember:
		l.cfg.Log.Error("acknowledged entries are missing in the Raft log: this manager has no vote until another one has sent them", "last", last, "acknowledged", p.Last)
		err = l.mark.change(true, func(p *acknowledged) {
			p.Lost, p.LostTerm, p.LostLast, p.Last = true, max(p.LostTerm, p.Term), max(p.LostLast, p.Last), last
			if !known { // without a mark the lost term is unknown, so no term may count as later
				p.LostTerm = math.MaxUint64
			}
		})
	case !known: // create the mark from the stable store
		if p, err = stable.acknowledged(last); err != nil {
			return l.damaged(err)
		}
		err = l.mark.change(true, func(stored *acknowledged) { *stored = p })
	}
	return errors.Join(err, stable.restore())
}

// MissingEntries returns an error if this manager's log has lost entries that it had acknowledged. Until
// another manager has sent them, this one has no vote.
func (l *Log) MissingEntries() error {
	p := l.mark.get()
	if !p.Lost {
		return nil
	}
	return fmt.Errorf("this manager's log has lost entries that it had acknowledged (up to entry %d), so it has no vote until another manager has sent them", p.LostLast)
}

// never is longer than any manager runs without a vote.
const never = 10000 * time.Hour

// gate filters the requests of other managers to Raft. It lets leaderWatch answer requests for an
// election. If this manager has lost a part of its log, gate lets others fill the log, but refuses
// votes and transfers of leadership.
//
// The log is complete again when it has a committed entry of a later term than any acknowledged
// one. Its leader was elected without this manager's vote, so it has everything that was
// committed. With the same leader as before, all acknowledged entries are enough.
type gate struct {
	log  *Log
	stop chan struct{}
	once sync.Once
	// firstLater is the first entry of a later term than the lost ones, or MaxUint64 if there is none
	// yet. leaderCommit is the leader's commit index.
	firstLater, leaderCommit uint64
}

func newGate(l *Log) *gate {
	return &gate{log: l, stop: make(chan struct{}), firstLater: math.MaxUint64}
}

func (g *gate) close() { g.once.Do(func() { close(g.stop) }) }

// run forwards requests until the gate is closed.
func (g *gate) run(from <-chan raft.RPC, to chan<- raft.RPC) {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-from:
		case <-g.stop:
			return
		}
		g.log.backlog.hear(rpc)
		// The check below uses the commit index from before this request. Raft will not have applied the request by
		// then, so with a busy leader it would never reach the newest index.
		before := g.leaderCommit
		if g.log.mark.get().Lost && g.refuse(rpc) {
			continue
		}
		if req, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok && g.log.leaderWatch.answer(rpc, req) {
			continue
		}
		if req, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok && g.answerInstalled(rpc, req) {
			continue
		}
		select {
		case to <- g.waitForDisk(rpc):
		case <-g.stop:
			rpc.Respond(nil, raft.ErrRaftShutdown)
			return
		}
		g.restoreVoteIfComplete(before)
	}
}

// waitForDisk returns rpc, wrapped so that a refusal of AppendEntries becomes an error while this
// manager's disk is full. The leader then retries later. It would take a refusal as a sign that the
// logs differ, go back entry by entry, and finally send a snapshot that is older than the log here.
// Raft does not recover from that.
func (g *gate) waitForDisk(rpc raft.RPC) raft.RPC {
	req, appends := rpc.Command.(*raft.AppendEntriesRequest)
	if !appends || g.log.WriteError() == nil {
		return rpc
	}
	toLeader, answers := rpc.RespChan, make(chan raft.RPCResponse, 1)
	rpc.RespChan = answers
	go func() { // ends with the gate
		select {
		case a := <-answers:
			// A refusal with another term stays as it is: it tells an outdated leader to step down.
			if resp, is := a.Response.(*raft.AppendEntriesResponse); is && !resp.Success && resp.Term == req.Term && a.Error == nil {
				a.Error = g.log.WriteError()
			}
			toLeader <- a
		case <-g.stop:
		}
	}()
	return rpc
}

// answerInstalled answers a request to install a snapshot that this manager already has. The leader
// sends it again if it did not wait for the answer. Raft would install it again and delete the
// entries after it, but still count them.
func (g *gate) answerInstalled(rpc raft.RPC, req *raft.InstallSnapshotRequest) bool {
	if req.Term < g.log.raft.CurrentTerm() || req.LastLogIndex > g.log.raft.AppliedIndex() {
		return false
	}
	go func() { // ends with the connection
		_, err := io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: g.log.header(), Term: req.Term, Success: err == nil}, err)
	}()
	return true
}

// refuse answers requests that a manager without a vote must not follow, and records the leader's
// commit index. It reports whether it has answered.
func (g *gate) refuse(rpc raft.RPC) bool {
	head := g.log.header()
	switch req := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		rpc.Respond(&raft.RequestVoteResponse{RPCHeader: head, Term: req.Term}, nil)
	case *raft.RequestPreVoteRequest:
		rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: head, Term: req.Term}, nil)
	case *raft.TimeoutNowRequest:
		rpc.Respond(nil, errors.New("this manager has no vote"))
	case *raft.AppendEntriesRequest:
		g.noteEntry(req.PrevLogEntry, req.PrevLogTerm)
		for _, e := range req.Entries {
			g.noteEntry(e.Index, e.Term)
		}
		g.leaderCommit = max(g.leaderCommit, req.LeaderCommitIndex)
		return false
	case *raft.InstallSnapshotRequest:
		g.noteEntry(req.LastLogIndex, req.LastLogTerm)
		return false
	default:
		return false
	}
	return true
}

// noteEntry updates firstLater with an entry that the leader has.
func (g *gate) noteEntry(index, term uint64) {
	switch later := term > g.log.mark.get().LostTerm; {
	case later:
		g.firstLater = min(g.firstLater, index)
	case index >= g.firstLater: // another leader has replaced the entries of the later term
		g.firstLater = math.MaxUint64
	}
}

// restoreVoteIfComplete restores the vote of this manager if its log is complete; see gate.
func (g *gate) restoreVoteIfComplete(leaderCommit uint64) {
	p := g.log.mark.get()
	if !p.Lost {
		return
	}
	applied := g.log.raft.AppliedIndex()
	// The log is complete if an entry of a later term is applied, or if a leader has sent its commit index and
	// everything up to that index and up to the last lost entry is applied.
	if applied < g.firstLater && (leaderCommit == 0 || applied < max(leaderCommit, p.LostLast)) {
		return
	}
	if err := g.log.restoreVote(); err != nil {
		g.log.cfg.Log.Warn("cannot restore the vote of this manager", "err", err)
	}
}

// restoreVote clears the loss in the mark, lets Raft start elections again, and deletes the log that was set aside.
func (l *Log) restoreVote() error {
	if err := l.mark.change(true, func(p *acknowledged) { p.Lost, p.LostTerm, p.LostLast = false, 0, 0 }); err != nil {
		return err
	}
	l.cfg.Log.Info("the Raft log is complete again: this manager has its vote back")
	err := l.reload(func(c *raft.ReloadableConfig) { c.HeartbeatTimeout, c.ElectionTimeout = l.cfg.Tick, l.cfg.Tick })
	return errors.Join(err, os.RemoveAll(l.cfg.Dir+tornSuffix))
}
