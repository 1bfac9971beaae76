package swarmapi

import (
	"context"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// ServeDatabases returns the handler for streams of the kind nodeapi.KindDatabases.
func ServeDatabases(refresh func(context.Context, nodeapi.DatabaseQuery) error) dispatch.StreamHandler {
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		var q nodeapi.DatabaseQuery
		if err := decode(&q); err != nil {
			return err
		}
		if err := refresh(ctx, q); err != nil {
			return err
		}

		return send([]byte("{}"))
	}
}
