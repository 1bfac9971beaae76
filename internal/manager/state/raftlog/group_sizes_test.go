package raftlog

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// TestGroupsOfEachSize: a minority may be lost at once, including the leader. A manager that was
// away for longer than the log goes back gets a snapshot.
func TestGroupsOfEachSize(t *testing.T) {
	for _, size := range []int{1, 3, 5, 7} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &network{hosts: map[string]*host{}}
				ms := group(t, n, size, func(c *Config) { c.Limits = Limits{SnapshotEvery: 10, Trailing: 5} })
				lost, rest := ms[:(size-1)/2], ms[(size-1)/2:]
				for _, m := range lost {
					m.host.unplug(true)
				}
				leader := leaderOf(t, rest...)
				for i := range 40 {
					if err := leader.Propose(t.Context(), named(fmt.Sprint("s", i))); err != nil {
						t.Fatal(err)
					}
				}
				if err := leader.Snapshot(); err != nil {
					t.Fatal(err)
				}
				first, err := leader.wal.FirstIndex()
				if err != nil || first < 30 {
					t.Fatalf("the log begins with entry %d, %v; want it compacted so that a snapshot is needed", first, err)
				}
				for _, m := range lost {
					m.host.unplug(false)
				}
				for _, m := range lost {
					until(t, m.id+" has caught up", func() bool { return m.has("s0") && m.has("s39") })
				}
				for _, m := range ms {
					m.end()
				}
			})
		})
	}
}

// TestIsolatedLeaderCatchesUp: an isolated leader has more unconfirmed entries than the snapshot of
// the next leader covers, and still catches up.
func TestIsolatedLeaderCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{hosts: map[string]*host{}}
		ms := three(t, n)
		old, rest := ms[0], ms[1:]
		old.host.unplug(true)
		for range 30 {
			old.raft.Barrier(0) // an entry like any other
		}
		leader := leaderOf(t, rest...)
		for i := range 5 {
			if err := leader.Propose(t.Context(), named(fmt.Sprint("s", i))); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(leader.reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = 0 }), leader.Snapshot()); err != nil {
			t.Fatal(err)
		}
		if err := leader.Propose(t.Context(), named("after")); err != nil {
			t.Fatal(err)
		}
		before, _ := old.wal.LastIndex()
		if first, err := leader.wal.FirstIndex(); err != nil || first >= before {
			t.Fatalf("the leader's log begins with entry %d, %v; the other's ends with %d", first, err, before)
		}
		old.host.unplug(false)
		until(t, "the old leader has the writes it missed", func() bool { return old.has("s0") && old.has("after") })
		for _, m := range ms {
			m.end()
		}
	})
}
