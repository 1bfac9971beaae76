package membership

import (
	"context"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/nodes"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Rebooter reboots this host.
type Rebooter interface {
	Boot() cluster.Boot
	// Reboot returns when the shutdown has begun.
	Reboot(ctx context.Context) error
}

// Nodes returns the calls about reboots and risks. Its errors are those of Node.Control.
func Nodes(n *Node) (*nodes.API, error) {
	mgr, err := n.manager()
	if err != nil {
		return nil, err
	}
	return mgr.nodes, nil
}

// rebooter carries out the leader's orders.
type rebooter struct {
	cfg    *Config
	orders chan *nodeapi.RebootOrder // that of the last Session; capacity 1
	err    atomic.Pointer[string]    // see cluster.Boot.Err
}

// boot returns what the node reports.
func (r *rebooter) boot() (b cluster.Boot) {
	if r.cfg.Rebooter != nil {
		b = r.cfg.Rebooter.Boot()
	}
	if err := r.err.Load(); err != nil {
		b.Err = *err
	}
	return b
}

// run tries each order once. It calls report when the result of boot has changed.
func (r *rebooter) run(ctx context.Context, nodeID string, report func()) error {
	for tried := false; ; {
		var order *nodeapi.RebootOrder
		select {
		case order = <-r.orders:
		case <-ctx.Done():
			return nil
		}
		mine := order != nil && order.NodeID == nodeID && order.BootID != "" && order.BootID == r.boot().ID
		if mine && !tried {
			r.cfg.Log.Info("rebooting the host at the swarm's request")
			if err := r.cfg.Rebooter.Reboot(ctx); err != nil {
				r.err.Store(new(sanitize.Shorten(err.Error(), 500)))
				report()
			}
		} else if !mine && r.err.Swap(nil) != nil {
			report()
		}
		tried = mine
	}
}
