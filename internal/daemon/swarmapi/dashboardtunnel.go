package swarmapi

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"

	"github.com/skep-dev/skep/internal/apiserver/access/remote"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/tunnel"
	"github.com/skep-dev/skep/internal/swarm/membership"
	"github.com/skep-dev/skep/internal/swarm/peerapi"
)

// dashboardPath is the route by which a node passes a request of its gateway to a manager.
const dashboardPath = "/dashboard"

// DialDashboard returns a connection to the first manager that serves the dashboard to a client of the gateway.
func DialDashboard(ctx context.Context, node *membership.Node, client netip.AddrPort) (net.Conn, error) {
	return membership.DialManager(ctx, node, func(ctx context.Context, conn net.Conn) error {
		return tunnel.Open(ctx, conn, dashboardPath+"?client="+url.QueryEscape(client.String()))
	})
}

// DashboardRoute returns the route at which a manager hands the connections of gateways to its remote API. server
// returns nil while the daemon starts.
func DashboardRoute(server func() *remote.Server) peerapi.Route {
	allow := func(_ *http.Request, nodeID string) error {
		if s := server(); s != nil {
			return s.AllowGateway(nodeID)
		}
		return errs.Unavailablef("the daemon is starting")
	}

	serve := func(w http.ResponseWriter, req *http.Request, nodeID string) {
		client, err := netip.ParseAddrPort(req.URL.Query().Get("client"))
		if err != nil || client.Addr().Zone() != "" {
			http.Error(w, "client must be ADDRESS:PORT", http.StatusBadRequest)
			return
		}
		if conn, err := tunnel.Accept(w); err == nil { // otherwise the node tries the next manager
			peerapi.Detach(conn)
			server().AcceptGateway(conn, nodeID, client)
		}
	}

	return peerapi.Route{Pattern: "POST " + dashboardPath, Allow: allow, Serve: serve}
}
