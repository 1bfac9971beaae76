package raftlog

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestCrashedLeaderIsReplacedWithinTwoSeconds loses the leader's process only: its host answers, and refuses
// connections.
func TestCrashedLeaderIsReplacedWithinTwoSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var crashed atomic.Bool
		ms := group(t, &network{hosts: map[string]*host{}}, 3, func(c *Config) {
			dial := c.Dial
			c.Answers = func(context.Context, string) bool { return true }
			c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if addr == "m1" && crashed.Load() {
					return nil, syscall.ECONNREFUSED
				}
				return dial(ctx, addr)
			}
		})
		lost := time.Now()
		crashed.Store(true)
		ms[0].host.unplug(true)
		leaderOf(t, ms[1], ms[2])
		if d := time.Since(lost); d >= 2*time.Second {
			t.Errorf("writes resumed after %v, want less than 2s", d)
		}
		for _, m := range ms {
			m.end()
		}
	})
}
