package swarmapi

import (
	"context"
	"encoding/json"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// ServeConnections returns the handler for streams of the kind nodeapi.KindConnections.
func ServeConnections(list func(context.Context, nodeapi.ConnectionQuery) (nodeapi.Connections, error)) dispatch.StreamHandler {
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		var q nodeapi.ConnectionQuery
		if err := decode(&q); err != nil {
			return err
		}
		all, err := list(ctx, q)
		if err != nil {
			return err
		}
		raw, err := json.Marshal(all)
		if err != nil {
			return err
		}
		return send(raw)
	}
}
