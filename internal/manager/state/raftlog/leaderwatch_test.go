package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/limit/keylock"
)

// TestSuspendedLeaderKeepsLeadership: a leader that sends nothing for over a second keeps its leadership if its
// host answers.
func TestSuspendedLeaderKeepsLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := three(t, &network{hosts: map[string]*host{}})
		term := ms[0].raft.CurrentTerm()
		for range 5 {
			ms[0].host.held.Store(true)
			time.Sleep(1500 * time.Millisecond)
			ms[0].host.held.Store(false)
			time.Sleep(3 * time.Second)
		}
		if now := ms[0].raft.CurrentTerm(); !ms[0].IsLeader() || now != term {
			t.Errorf("leading: %v, in term %d after %d", ms[0].IsLeader(), now, term)
		}
		for _, m := range ms {
			m.end()
		}
	})
}

// TestHungLeaderIsReplaced: one that stays silent is replaced although its host answers.
func TestHungLeaderIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := three(t, &network{hosts: map[string]*host{}})
		lost := time.Now()
		ms[0].host.held.Store(true)
		leaderOf(t, ms[1], ms[2])
		if d := time.Since(lost); d > 6*time.Second {
			t.Errorf("replaced after %v", d)
		}
		ms[0].host.held.Store(false)
		time.Sleep(time.Second)
		for _, m := range ms {
			m.end()
		}
	})
}

// TestBrokenLinkStartsNoElection: if only one manager has lost its connection to the leader, it
// starts no election.
func TestBrokenLinkStartsNoElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{hosts: map[string]*host{}}
		ms := three(t, n)
		term := ms[0].raft.CurrentTerm()
		ms[2].host.unplug(true)
		time.Sleep(20 * time.Second)
		ms[2].host.unplug(false)
		time.Sleep(10 * time.Second)
		if now := ms[0].raft.CurrentTerm(); !ms[0].IsLeader() || now != term {
			t.Errorf("leading: %v, in term %d after %d", ms[0].IsLeader(), now, term)
		}
		for _, m := range ms {
			m.end()
		}
	})
}

// TestCommitIsSentAtOnce: followers have a write when its writer gets the answer.
func TestCommitIsSentAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := three(t, &network{hosts: map[string]*host{}})
		time.Sleep(time.Second) // no other request is sent meanwhile
		if err := ms[0].Propose(t.Context(), named("web")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * maxGather)
		synctest.Wait()
		for _, m := range ms {
			if !m.has("web") {
				t.Errorf("%s has not applied the write", m.cfg.ID)
			}
			m.end()
		}
	})
}

// tap counts what a pipeline sends.
type tap struct {
	raft.AppendPipeline
	sent int
}

func (w *tap) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	w.sent++
	return nil, nil
}

// TestNothingNewIsNotSent checks that requests without news are rarely sent, and that news is sent at
// once.
func TestNothingNewIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &tap{}
		p := &pipeline{AppendPipeline: w, repeat: time.Second, patience: time.Second, ioLock: keylock.NewMutex()}
		send := func(what string, want int, args *raft.AppendEntriesRequest) {
			t.Helper()
			before := w.sent
			if _, err := p.AppendEntries(args, nil); err != nil || w.sent-before != want {
				t.Errorf("%s: sent %d times (%v), want %d", what, w.sent-before, err, want)
			}
		}
		send("an entry", 1, &raft.AppendEntriesRequest{PrevLogEntry: 4, LeaderCommitIndex: 4, Entries: []*raft.Log{{Index: 5}}})
		send("its commit", 1, &raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 5})
		send("the same", 0, &raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 5})
		time.Sleep(time.Second)
		send("the same, later", 1, &raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 5})
		p.suspect.Store(true)
		send("the same, after a failed heartbeat", 1, &raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 5})
		send("the same once more", 0, &raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 5})
		send("another entry", 1, &raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 5, Entries: []*raft.Log{{Index: 6}}})
		for _, c := range []struct{ index, sent int }{{7, 0}, {6, 1}, {6, 0}} {
			before := w.sent
			if p.commit(uint64(c.index)); w.sent-before != c.sent {
				t.Errorf("%d is committed: sent %d times, want %d", c.index, w.sent-before, c.sent)
			}
		}
	})
}

// blocked is a pipeline that has no room until it is closed.
type blocked struct {
	raft.AppendPipeline
	closed chan struct{}
}

func (b *blocked) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	<-b.closed
	return nil, raft.ErrPipelineShutdown
}

func (b *blocked) Close() error { close(b.closed); return nil }

// TestFullPipelineDoesNotBlock: a full pipeline returns an error to Raft instead of blocking
// it.
func TestFullPipelineDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipeline{AppendPipeline: &blocked{closed: make(chan struct{})}, repeat: time.Second, patience: time.Second, ioLock: keylock.NewMutex()}
		p.last = raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 4}
		go p.commit(5)
		synctest.Wait()
		if _, err := p.AppendEntries(&raft.AppendEntriesRequest{PrevLogEntry: 6}, nil); err == nil {
			t.Error("AppendEntries on a full pipeline succeeded, want an error")
		}
	})
}
