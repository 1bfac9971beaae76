package raftlog

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestStateIsReadableOnlyWhenComplete checks that a manager that has joined or restarted serves its own
// state only once it is complete. Until then, the state on its disk can be read for a backup.
func TestStateIsReadableOnlyWhenComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &network{hosts: map[string]*host{}}
		ms := three(t, n)
		const writes = 200
		for i := range writes {
			must(t, ms[0].Propose(t.Context(), named(fmt.Sprint("s", i))))
		}
		last := fmt.Sprint("s", writes-1)
		late := n.manager(t, "m4", t.TempDir(), nil)
		if err := late.Complete(); !errdefs.IsUnavailable(err) {
			t.Errorf("Complete before joining: %v, want unavailable", err)
		}
		if _, err := late.OnDisk(); !errdefs.IsUnavailable(err) {
			t.Errorf("OnDisk before joining: %v, want unavailable", err)
		}
		joined := make(chan error, 1)
		go func() { joined <- ms[0].AddVoter(t.Context(), "m4", "m4", nil) }()
		until(t, "the new manager is complete", func() bool {
			if late.Complete() != nil {
				return false
			}
			if !late.has(last) {
				t.Errorf("complete with %d of %d services", len(store.Services.List(late.store.View())), writes)
			}
			return true
		})
		must(t, <-joined)
		for _, m := range append(ms, late) {
			m.end()
		}

		alone := n.manager(t, "m2", ms[1].dir, func(c *Config) { c.WasMember = true })
		time.Sleep(time.Minute)
		if err := alone.Complete(); !errdefs.IsUnavailable(err) || alone.has(last) {
			t.Errorf("Complete without the other managers: %v, has the last write = %v; want unavailable and false", err, alone.has(last))
		}
		state, err := alone.OnDisk()
		must(t, err)
		var b bytes.Buffer
		must(t, state.Write(&b))
		all := store.New()
		must(t, all.Restore(&b))
		if got := len(store.Services.List(all.View())); got != writes {
			t.Errorf("%d of %d services are on its disk", got, writes)
		}
		alone.end()
	})
}
