package swarmapi

import (
	"context"
	"errors"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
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
