package membership

import (
	"context"
	"io"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Recover creates a swarm from the state in a backup target, with this host as its only node. The swarm places no task
// until volumes.API.StartRecovery. With StateOnly it does what Restore does. With DryRun it only returns the plan.
func (n *Node) Recover(ctx context.Context, req skepapi.RecoveryRequest) (plan skepapi.RecoveryPlan, err error) {
	if err := n.checkNoSwarm(); err != nil && !req.DryRun {
		return plan, err
	}
	lostSwarm, err := volumes.FindSwarm(ctx, n.cfg.Restic, req)
	if err != nil {
		return plan, err
	}
	in, out := io.Pipe()
	defer in.Close()
	go func() { out.CloseWithError(lostSwarm.Write(ctx, out)) }() // ends with in
	st, note, err := readBackup(in)
	if err != nil {
		return plan, err
	}
	addresses := api.InitRequest{ListenAddr: req.ListenAddr, AdvertiseAddr: req.AdvertiseAddr, DataPathAddr: req.DataPathAddr}
	if req.StateOnly {
		if plan, err = lostSwarm.PrepareState(st); err == nil && !req.DryRun {
			_, err = restoreWithNodes(ctx, n, st, note, addresses)
		}
		return plan, err
	}
	if plan, err = lostSwarm.Prepare(ctx, st); err != nil || req.DryRun {
		return plan, err
	}
	v, now := st.View(), time.Now()
	c := *v.Cluster()
	changes := control.ForgetNodes(v, &c, now)
	if err := st.Apply(v.Index()+1, store.Entry{At: now, Changes: append(changes, store.PutCluster(&c))}); err != nil {
		return plan, errs.Invalidf("the backup cannot be restored: %v", err)
	}
	return plan, n.do(ctx, func(run context.Context) error {
		_, err := n.restore(run, st, note, addresses)
		return err
	})
}
