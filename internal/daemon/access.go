package daemon

import (
	"context"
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
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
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
	records := swarmapi.AuditLog(node, host.Hostname, r.events, log)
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
		remote: swarmapi.Remote(node, host.Hostname, group, records, log),
		audit:  records,
	}
}

// serve adds the clients to an API and runs their parts.
func (s *clients) serve(ctx context.Context, group *errgroup.Group, current *atomic.Pointer[Config], api *httpapi.Server) error {
	c := current.Load()
	api.Sockets, api.Authenticate, api.Audit = s.sockets, s.remote.Authenticate, s.audit.Record
	api.Page = swarmapi.Page(s.remote, s.group, swarmapi.SocketPair, api.Log)
	api.Plugins = &authz.Plugins{Names: func() []string { return current.Load().AuthZ }, Call: api.Host.Plugins.Call}
	api.TaskFiles = []string{filepath.Join(c.ExecRoot, "agent"), filepath.Join(c.DataRoot, "agent"), filepath.Join(c.DataRoot, "csi")}
	group.Go(func() error { return s.remote.Run(ctx) })
	group.Go(func() error { return s.audit.Run(ctx) })
	s.sockets.Seals = api.Seals
	err := s.sockets.Open()
	group.Go(func() error { return s.sockets.Run(ctx) })
	return err
}
