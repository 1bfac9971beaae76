package raftlog

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestManagerStopsAtUnreadableEntry: it changes nothing, and continues from there after an
// upgrade.
func TestManagerStopsAtUnreadableEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{hosts: map[string]*host{}}
		dir := t.TempDir()
		m := n.manager(t, "m1", dir, nil)
		if err := m.Bootstrap(); err != nil {
			t.Fatal(err)
		}
		leaderOf(t, m)
		if err := m.Propose(t.Context(), named("before")); err != nil {
			t.Fatal(err)
		}
		if err := m.Propose(t.Context(), store.Change{Op: 99, Kind: store.KindTask}); err == nil {
			t.Error("an entry with an unknown operation was accepted")
		}
		good, err := m.store.Encode(store.Entry{At: time.Now(), Changes: []store.Change{named("beside")}})
		if err != nil {
			t.Fatal(err)
		}
		index := m.store.View().Index()
		m.raft.Apply(encodeFrame([][]byte{good, {99}}), time.Second) // an entry from a newer manager
		check := func(when string) {
			t.Helper()
			if err := <-m.done; !errors.As(err, new(*UnreadError)) {
				t.Errorf("%s: the manager stopped with %v, want an UnreadError", when, err)
			}
			if m.has("beside") || m.store.View().Index() != index {
				t.Errorf("%s: changes were applied after entry %d", when, index)
			}
		}
		check("the first time")
		m = n.manager(t, "m1", dir, nil)
		check("started again,")
	})
}
