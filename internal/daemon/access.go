package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/apiserver/access/audit"
	"github.com/skep-dev/skep/internal/apiserver/access/authz"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/apiserver/access/remote"
	"github.com/skep-dev/skep/internal/apiserver/access/sockets"
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// clients are the parts that serve the API to clients with limited rights, and that record what clients do.
type clients struct {
	group   *listeners.Group
	sockets *sockets.Sockets
	remote  *remote.Server
	audit   *audit.Log
}

func newClients(c *Config, host *httpapi.Host, node *membership.Node, r *components, log *slog.Logger) *clients {
	group := r.apiListeners
	records := audit.New(host.Hostname, r.events.Publish, func(ctx context.Context, batch []cluster.Audited) error {
		m, err := node.Grants()
		switch {
		case errors.Is(err, membership.ErrStarting):
			return err
		case err != nil:
			return nil // not a manager
		}
		return m.AddAudit(ctx, batch)
	}, log.With("component", "audit"))
	return &clients{
		group: group,
		sockets: &sockets.Sockets{
			File: filepath.Join(c.DataRoot, "sockets.json"), Group: group, Log: log.With("component", "access"),
			Listen: func(path, group string) (net.Listener, error) {
				if group == "" {
					group = c.Group
				}
				return listenStored(path, group, log)
			},
		},
		remote: &remote.Server{
			Group: group, Audit: records.Record, Log: log.With("component", "access"),
			DashboardCertificate: gateways.DashboardCertificate,
			Names:                func() []string { return remote.Names(host.Hostname) },
			State: func() (*store.Store, error) {
				m, err := node.Control()
				if err != nil {
					return nil, err
				}
				return m.Store, nil
			},
		},
		audit: records,
	}
}

// swarmGrants returns a function that returns the grants of the swarm, if node is a manager.
func swarmGrants(node *membership.Node) func() (httpapi.Grants, error) {
	return func() (httpapi.Grants, error) {
		if _, err := awaitManager(node); err != nil {
			return nil, err
		}
		return node.Grants()
	}
}

// serve adds the clients to an API and runs their parts.
func (s *clients) serve(ctx context.Context, group *errgroup.Group, current *atomic.Pointer[Config], api *httpapi.Server) error {
	c := current.Load()
	api.Sockets, api.Authenticate, api.Audit = s.sockets, s.remote.Authenticate, s.audit.Record
	api.Page = newPage(s, api.Log)
	api.Plugins = &authz.Plugins{Names: func() []string { return current.Load().AuthZ }, Call: api.Host.Plugins.Call}
	api.TaskFiles = []string{filepath.Join(c.ExecRoot, "agent"), filepath.Join(c.DataRoot, "agent"), filepath.Join(c.DataRoot, "csi")}
	group.Go(func() error { return s.remote.Run(ctx) })
	group.Go(func() error { return s.audit.Run(ctx) })
	return s.sockets.Open()
}
