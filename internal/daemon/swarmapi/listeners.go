package swarmapi

import (
	"context"
	"encoding/json"
	"net/netip"

	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/tcptable"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
)

// ServeListeners returns the handler for streams of the kind nodeapi.KindListeners.
func ServeListeners(containers *engine.Engine) dispatch.StreamHandler {
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		var q nodeapi.ListenerQuery
		if err := decode(&q); err != nil {
			return err
		}

		c, err := containers.Inspect(ctx, q.Container, false)
		if err != nil {
			return err
		}

		var addrs []netip.Addr
		err = tcptable.Each(c.State.Pid, func(s tcptable.Socket) bool {
			if s.State == tcptable.Listen && s.Port == uint32(q.Port) {
				addrs = append(addrs, s.Addr)
			}
			return s.State == tcptable.Listen && len(addrs) < nodeapi.MaxListeners
		})
		if err != nil {
			return err
		}

		raw, err := json.Marshal(addrs)
		if err != nil {
			return err
		}

		return send(raw)
	}
}
