package raftlog

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// unreachableTicks is how long calls to a manager must fail before it is unreachable. A daemon restarts in less
// time, and Raft repeats a failed call sooner.
const unreachableTicks = 5

// callResults sums up the latest calls to a member.
type callResults struct {
	last           time.Time
	err            error // of the last call
	failingSince   time.Time
	snapshotFailed bool
}

// Reaches returns nil if the last call to a member succeeded, and the error if calls have failed for some seconds.
// In all other cases known is false: followers make no calls.
func (l *Log) Reaches(id string) (known bool, err error) {
	t := l.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.results[raft.ServerID(id)]
	// There was no recent call, or calls have not been failing for long enough.
	if time.Since(r.last) > t.unreachableAfter || r.err != nil && time.Since(r.failingSince) < t.unreachableAfter {
		return false, nil
	}
	return true, r.err
}

// record records the result of a call to a member, and returns err.
func (t *transport) record(id raft.ServerID, err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, now := t.results[id], time.Now()
	// A series of failures can begin after a success, or after a long time without calls.
	if r.err == nil || now.Sub(r.last) > t.unreachableAfter {
		r.failingSince = now
	}
	r.last, r.err = now, err
	t.results[id] = r
	return err
}

// RequestVote implements raft.Transport.
func (t *transport) RequestVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.record(id, t.NetworkTransport.RequestVote(id, addr, args, resp))
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.record(id, t.NetworkTransport.RequestPreVote(id, addr, args, resp))
}

// InstallSnapshot implements raft.Transport. It logs the first failure and the next success, because snapshots can
// fail while the member answers heartbeats.
func (t *transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.NetworkTransport.InstallSnapshot(id, addr, args, resp, data)
	t.mu.Lock()
	r := t.results[id]
	failedBefore := r.snapshotFailed
	r.snapshotFailed = err != nil
	t.results[id] = r
	t.mu.Unlock()
	switch {
	case err != nil && !failedBefore:
		t.log.Warn("cannot send a snapshot to a manager, will retry", "node", string(id), "addr", string(addr), "err", err)
	case err == nil && failedBefore:
		t.log.Info("snapshot sent to a manager", "node", string(id), "addr", string(addr))
	}
	return err
}
