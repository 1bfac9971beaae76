package raftlog

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// lineRecorder collects log lines.
type lineRecorder struct {
	mu    sync.Mutex
	lines []string
}

func (r *lineRecorder) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, string(b))
	return len(b), nil
}

// TestLostPeersDoNotFloodTheLog covers a leader with a lost follower that needs a snapshot, and a manager without a
// majority.
func TestLostPeersDoNotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warnings lineRecorder
		ms := group(t, &network{hosts: map[string]*host{}}, 3, func(c *Config) {
			c.Log = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
			c.Limits.Trailing = 1
		})
		ms[2].host.unplug(true)
		for _, name := range []string{"a", "b", "c"} {
			if err := ms[0].Propose(t.Context(), named(name)); err != nil {
				t.Fatal(err)
			}
		}
		if err := ms[0].Snapshot(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		ms[1].host.unplug(true)
		time.Sleep(time.Minute)
		for _, m := range ms {
			m.end()
		}
		time.Sleep(time.Minute) // calls to lost peers end
		if lines := warnings.lines; len(lines) > 1 {
			t.Errorf("%d warnings, want at most one, about the snapshot:\n%s", len(lines), strings.Join(lines[:min(len(lines), 10)], ""))
		}
	})
}
