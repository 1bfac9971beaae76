package membership

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// If a host was cloned, two hosts have the same identity. The leader refuses one of them
// permanently; see package dispatch.

// errRefused ends the membership of a refused host.
var errRefused = errors.New("another host runs with this node's identity")

// duplicateWait limits the search for another host with this identity.
const duplicateWait = 2 * time.Second

// refuse records that this host is refused and ends its work. The record also applies after a
// restart.
func (m *member) refuse(reason string) {
	first := false
	m.update(func(s *state) {
		if first = s.Refused == ""; first {
			s.Refused = reason
		}
	})
	if first {
		close(m.refused)
	}
}

// run runs the membership until ctx ends. Once this host is refused because another one has the same identity, run
// removes the swarm's tasks and only keeps asking for a session.
func (m *member) run(ctx context.Context) error {
	st, _, _ := m.snapshot()
	if st.Refused == "" {
		if err := m.work(ctx); !errors.Is(err, errRefused) {
			return err
		}
		st, _, _ = m.snapshot()
	}
	m.cfg.Health.Set(health.SameIdentity, "node "+st.NodeID, st.Refused)
	defer m.cfg.Health.Clear(health.SameIdentity, "node "+st.NodeID)
	leaveCtx, cancel := context.WithTimeout(ctx, cleanWait)
	defer cancel()
	if err := m.agent.Leave(leaveCtx); err != nil && ctx.Err() == nil { // the other host uses the tasks' addresses
		m.cfg.Log.Error("cannot remove all tasks of the swarm", "err", err)
	}
	return m.client.Run(ctx) // so that managers keep reporting this host
}

// duplicateError returns an error if another host uses this node's identity.
func (m *member) duplicateError() error {
	if st, _, _ := m.snapshot(); st.Refused != "" {
		return errs.Unavailablef("%s", st.Refused)
	}
	return nil
}

// checkDuplicateHost refuses this host if it is a manager with a new address, and another host
// with its identity answers at the old one. Both would vote with the same id.
func (m *member) checkDuplicateHost(ctx context.Context) {
	st, _, _ := m.snapshot()
	if st.Joined == "" || st.Joined == st.Advertise.String() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, duplicateWait)
	defer cancel()
	raw, err := m.cfg.Dial(ctx, st.Joined)
	if err != nil {
		return
	}
	defer raw.Close()
	if tls.Client(raw, m.id.ClientTLS(pki.ProtoRaft, st.NodeID)).HandshakeContext(ctx) == nil {
		m.refuse(dispatch.Refusal(st.NodeID, st.Joined).Text)
	}
}
