package network

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// forwardingInterval is how often the host's forwarding settings are checked.
const forwardingInterval = 5 * time.Second

// watchForwarding calls restoreForwarding until ctx ends.
func (m *Manager) watchForwarding(ctx context.Context) error {
	for {
		m.restoreForwarding()
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(forwardingInterval):
		}
	}
}

// restoreForwarding enables IP forwarding after another program, such as `sysctl --system`, has disabled it. If it
// cannot or may not, it sets the condition health.ForwardingOff.
func (m *Manager) restoreForwarding() {
	off := map[string]string{}
	for key, ipv6 := range m.links.ForwardingOff() {
		if m.cfg.NoForwarding {
			off[key] = "the daemon runs with --ip-forward=false"
		} else if _, err := m.links.Forward(ipv6); err != nil {
			off[key] = err.Error()
		} else {
			m.log.Warn("another program disabled IP forwarding, enabled it again", "key", key)
		}
	}
	m.cfg.Health.Replace(health.ForwardingOff, off)
}
