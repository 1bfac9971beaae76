package swarmapi

import (
	"context"
	"errors"
	"log/slog"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/apiserver/access/audit"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/apiserver/access/remote"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// AuditLog returns the log of what the clients of a node do. A manager stores it in the swarm.
func AuditLog(node *membership.Node, hostname string, bus *eventbus.Bus, log *slog.Logger) *audit.Log {
	return audit.New(hostname, bus.Publish, func(ctx context.Context, batch []skepapi.Audited) error {
		m, err := node.Grants()
		switch {
		case errors.Is(err, membership.ErrStarting):
			return err
		case err != nil:
			return nil // not a manager
		}
		return m.AddAudit(ctx, batch)
	}, log.With("component", "audit"))
}

// Remote returns the server of the API on the network, which is open while node is a manager.
func Remote(node *membership.Node, hostname string, group *listeners.Group, records *audit.Log, log *slog.Logger) *remote.Server {
	return &remote.Server{
		State: storeOf(node), Accounts: node.Grants, Group: group, Audit: records.Record, Log: log.With("component", "access"),
		DashboardCertificate: gateways.DashboardCertificate,
		Names:                func() []string { return remote.Names(hostname) },
	}
}
