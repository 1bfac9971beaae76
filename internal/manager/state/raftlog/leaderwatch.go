package raftlog

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/limit/poll"
)

// leaderWatch starts an election soon after the leader was lost. The timeouts of Raft are long, so
// that a manager that was suspended for a moment keeps its leadership. leaderWatch considers a leader
// lost if
//
//   - no heartbeat has arrived for longer than their interval, and
//   - its host does not answer, or refuses connections, or it says itself that it does not lead,
//     and
//   - a majority of the managers does not hear from it either.
//
// It then makes Raft start an election at once, as in a transfer of leadership. Raft's rules
// decide the result, so a mistake can only cause a change of leader.
type leaderWatch struct {
	log   *Log
	pacer pacer

	lost string // the lost leader, until there is another one; only run uses it

	mu            sync.Mutex // guards the fields below
	resumedAt     time.Time  // when this manager was last found to have been suspended
	asking        bool       // an election is being prepared
	promisedUntil time.Time  // until then it leaves the election to another manager
}

// silence is how long a leader may be silent before leaderWatch checks it. Raft sends heartbeats
// at least every fifth of a tick.
func (l *Log) silence() time.Duration { return l.cfg.Tick / 4 }

func (w *leaderWatch) run(ctx context.Context) {
	for {
		wait, began := w.check(ctx), time.Now()
		if poll.Sleep(ctx, wait) != nil {
			return
		}
		// A timer that fires this late means that this manager was suspended, so the silence is not the leader's.
		if time.Since(began) > wait+w.log.silence()/2 {
			w.mu.Lock()
			w.resumedAt = time.Now()
			w.mu.Unlock()
		}
	}
}

// check checks the leader once and returns the time until the next check.
func (w *leaderWatch) check(ctx context.Context) time.Duration {
	l := w.log
	if next := w.pacer.beat(); l.raft.State() == raft.Leader { // a leader has nobody to watch, so the pacer uses this timer
		return next
	}
	if l.raft.State() != raft.Follower || l.mark.get().Lost {
		return l.silence()
	}
	unheard := w.unheard()
	if unheard < l.silence() {
		w.lost = ""
		return l.silence() - unheard
	}
	soon := l.silence()/4 + rand.N(l.silence()/4) // random, so that two managers do not keep asking at the same time
	id, addr := l.Leader()
	// Probe the leader first, unless none is known, it is known to be lost, or it has been silent for a whole tick.
	if id != "" && id != w.lost && unheard < l.cfg.Tick && !w.leaderGone(ctx, Member{ID: id, Addr: addr}, l.cfg.Tick-unheard) {
		return soon
	}
	w.lost = id
	if w.reserve() {
		defer w.release()
		if w.majority(ctx, id) {
			l.cfg.Log.Info("the leader is lost: starting an election", "leader", id)
			w.elect(ctx)
		}
	}
	return soon
}

// unheard returns how long this manager has not heard from a leader.
func (w *leaderWatch) unheard() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	since := w.log.raft.LastContact()
	if w.resumedAt.After(since) {
		since = w.resumedAt
	}
	return time.Since(since)
}

// leaderGone reports whether the last leader does not lead any more: its host does not answer, its
// port is closed, or it says so itself. The check takes up to limit.
func (w *leaderWatch) leaderGone(ctx context.Context, leader Member, limit time.Duration) bool {
	l := w.log
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	verdict := make(chan bool, 2)
	go func() { // ends with ctx, or after the timeout of the transport
		for ctx.Err() == nil {
			agrees, err := w.askVote(leader)
			if err == nil || errors.Is(err, syscall.ECONNREFUSED) {
				verdict <- agrees || err != nil
				return
			}
			select { // try again: the error may be that of a stale pooled connection
			case <-time.After(l.silence() / 10):
			case <-ctx.Done():
			}
		}
	}()
	if l.cfg.Answers != nil {
		go func() { // ends with ctx
			if !l.cfg.Answers(ctx, leader.Addr) && ctx.Err() == nil {
				verdict <- true
			}
		}()
	}
	select {
	case gone := <-verdict:
		return gone
	case <-ctx.Done():
		return false
	}
}

// askVote asks another manager whether it agrees to an election.
func (w *leaderWatch) askVote(m Member) (agrees bool, err error) {
	l := w.log
	index, term := l.lastEntry()
	var resp raft.RequestPreVoteResponse
	err = l.transport.RequestPreVote(raft.ServerID(m.ID), raft.ServerAddress(m.Addr), &raft.RequestPreVoteRequest{
		RPCHeader: l.header(), Term: l.raft.CurrentTerm() + 1, LastLogIndex: index, LastLogTerm: term,
	}, &resp)
	return resp.Granted, err
}

// majority reports whether a majority of the managers, including this one, agrees to an election.
// It does not wait for the lost leader.
func (w *leaderWatch) majority(ctx context.Context, lost string) bool {
	l := w.log
	voters, asked, agree, member := 0, 0, 1, false // agree begins with this manager; member means that it is a voter
	answers := make(chan bool)
	ctx, cancel := context.WithTimeout(ctx, l.silence())
	defer cancel()
	for _, m := range l.Members() {
		if !m.Voter {
			continue
		}
		voters++
		if m.ID == l.cfg.ID || m.ID == lost {
			member = member || m.ID == l.cfg.ID
			continue
		}
		asked++
		go func() { // ends after the timeout of the transport
			agrees, _ := w.askVote(m)
			select {
			case answers <- agrees:
			case <-ctx.Done():
			}
		}()
	}
	for ; member && agree <= voters/2 && asked > 0; asked-- {
		select {
		case agrees := <-answers:
			if agrees {
				agree++
			}
		case <-ctx.Done():
			return false
		}
	}
	return member && agree > voters/2
}

// reserve reserves this manager's agreement for its own election. It reports false if the agreement is promised to
// another manager.
func (w *leaderWatch) reserve() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asking = time.Now().After(w.promisedUntil)
	return w.asking
}

func (w *leaderWatch) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asking = false
}

// answer agrees to the election of another manager if this one does not hear from the leader
// either. Raft itself would refuse until its timeout. Only one manager at a time gets the
// agreement. It reports whether it has answered the request.
func (w *leaderWatch) answer(rpc raft.RPC, req *raft.RequestPreVoteRequest) bool {
	l := w.log
	if l.raft.State() != raft.Follower || w.unheard() < l.silence() {
		return false
	}
	index, term := l.lastEntry()
	behind := req.LastLogTerm < term || req.LastLogTerm == term && req.LastLogIndex < index
	resp := &raft.RequestPreVoteResponse{RPCHeader: l.header(), Term: req.Term}
	// Raft's rules for a pre-vote: the candidate's log is up to date, its term is newer, and it is a voter.
	if !behind && req.Term > l.raft.CurrentTerm() && l.isVoter(string(req.ID)) {
		w.mu.Lock()
		if now := time.Now(); !w.asking && now.After(w.promisedUntil) {
			w.promisedUntil, resp.Granted = now.Add(l.silence()/2), true
		}
		w.mu.Unlock()
	}
	rpc.Respond(resp, nil)
	return true
}

// elect makes Raft start an election now.
func (w *leaderWatch) elect(ctx context.Context) {
	l := w.log
	if w.unheard() < l.silence() {
		return // another manager was faster
	}
	rpc := raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: l.header()}, RespChan: make(chan raft.RPCResponse, 1)}
	select {
	case l.transport.incoming <- rpc:
	case <-time.After(l.silence()): // Raft is busy, and the request may be outdated when it reads it
	case <-ctx.Done():
	}
}

func (l *Log) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(l.cfg.ID), Addr: []byte(l.cfg.Addr)}
}

// lastEntry returns the index and the term of the last log entry, which may only be in the snapshot.
func (l *Log) lastEntry() (index, term uint64) {
	stats := l.raft.Stats()
	number := func(key string) uint64 {
		n, _ := strconv.ParseUint(stats[key], 10, 64) // always a number
		return n
	}
	if index = number("last_log_index"); index >= number("last_snapshot_index") {
		return index, number("last_log_term")
	}
	return number("last_snapshot_index"), number("last_snapshot_term")
}
