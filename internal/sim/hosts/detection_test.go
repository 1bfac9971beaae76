package hosts

import (
	"testing"
	"testing/synctest"
	"time"

	api "github.com/moby/moby/api/types/swarm"
)

// TestTimeUntilAHostIsDown checks how soon the leader marks a worker as down, for each way to lose it.
func TestTimeUntilAHostIsDown(t *testing.T) {
	for name, c := range map[string]struct {
		lose        func(*Swarm, *Host)
		least, most time.Duration
	}{
		"power cut":   {func(_ *Swarm, h *Host) { h.Cut() }, 0, 5 * time.Second},
		"no network":  {func(s *Swarm, h *Host) { s.LAN.Move(1, h.ip) }, 0, 5 * time.Second},
		"daemon ends": {func(_ *Swarm, h *Host) { h.Stop(); h.off = true }, 9 * time.Second, 16 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := New(t, 3, 2)
				defer s.Close()
				time.Sleep(30 * time.Second)
				h, manager := s.Hosts[4], s.API()
				id, lost := h.NodeID(), time.Now()
				c.lose(s, h)
				Until(t, time.Minute, "the node is down", func() bool {
					n, err := manager.Nodes.Get(t.Context(), id)
					return err == nil && n.Status.State == api.NodeStateDown
				})
				if d := time.Since(lost); d < c.least || d > c.most {
					t.Errorf("down after %v, want %v to %v", d, c.least, c.most)
				}
			})
		})
	}
}
