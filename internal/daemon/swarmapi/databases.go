package swarmapi

import (
	"context"
	"errors"

	"github.com/skep-dev/skep/internal/node/volume/dataserver"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/peerapi"
)

// ServeDatabases returns the handler for streams of the kind nodeapi.KindDatabases.
func ServeDatabases(inLayers func(context.Context, nodeapi.DatabaseQuery) error, inVolumes func(context.Context) error) dispatch.StreamHandler {
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		var q nodeapi.DatabaseQuery
		if err := decode(&q); err != nil {
			return err
		}
		if err := errors.Join(inVolumes(ctx), inLayers(ctx, q)); err != nil {
			return err
		}

		return send([]byte("{}"))
	}
}

// DataRoutes returns the routes by which other nodes reach a data server.
func DataRoutes(server *dataserver.Server) (routes []peerapi.Route) {
	for _, r := range server.PeerRoutes() {
		routes = append(routes, peerapi.Route(r))
	}

	return routes
}
