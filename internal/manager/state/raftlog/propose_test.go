package raftlog

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func queued(q *queue, n int) {
	for range n {
		q.add(&proposal{entry: []byte{1}, answer: make(chan error, 1)})
	}
}

func TestAFrameWaitsForTheWritersItExpects(t *testing.T) {
	for _, c := range []struct {
		name     string
		writers  int
		patience time.Duration
		later    int // arrive after 100 µs, in addition to the queued one
		took     time.Duration
	}{
		{"single writer", 1, time.Millisecond, 0, 0},
		{"all expected writers arrive", 4, time.Millisecond, 3, 100 * time.Microsecond},
		{"more writers than expected arrive", 4, time.Millisecond, 9, 100 * time.Microsecond},
		{"some expected writers do not arrive", 4, time.Millisecond, 2, time.Millisecond},
		{"no time to wait", 4, 0, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := &Log{proposals: newQueue()}
				queued(l.proposals, 1)
				if c.later > 0 {
					go func() {
						time.Sleep(100 * time.Microsecond)
						queued(l.proposals, c.later)
					}()
				}
				start := time.Now()
				if !l.gather(t.Context(), c.writers, c.patience) {
					t.Fatal("gather gave up")
				}
				if took := time.Since(start); took != c.took {
					t.Errorf("waited %v, want %v", took, c.took)
				}
				synctest.Wait()
				if got := len(l.proposals.nextFrame()); got != 1+c.later {
					t.Errorf("frame has %d proposals, want %d", got, 1+c.later)
				}
			})
		})
	}
}

func TestClosedQueueRefusesProposals(t *testing.T) {
	q := newQueue()
	queued(q, maxInFrame+2)
	if n := len(q.nextFrame()); n != maxInFrame {
		t.Errorf("frame has %d proposals, want maxInFrame", n)
	}
	if n := len(q.close()); n != 2 {
		t.Errorf("close returned %d pending proposals, want 2", n)
	}
	if q.add(&proposal{}) {
		t.Error("a closed queue accepted a proposal")
	}
}

func TestARequestThatRaftNeverTakesLeavesNoGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{hosts: map[string]*host{}}
		m := n.manager(t, "m1", t.TempDir(), nil)
		m.end()

		for range 20 { // Raft refuses about half of them, and queues the others
			if err := m.wait(m.raft.VerifyLeader()); !errors.Is(err, ErrLost) {
				t.Fatalf("got %v, want ErrLost", err)
			}
		}
	})
}
