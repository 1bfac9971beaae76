package membership

import (
	"context"
	"io"
	"slices"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/manager/volumes/backup"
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
	st, note, err := readFromTarget(ctx, lostSwarm.Write)
	if err != nil {
		return plan, err
	}
	warnings, err := revokeAgain(ctx, lostSwarm, st)
	if err != nil {
		return plan, err
	}
	defer func() { plan.Warnings = append(slices.Clip(plan.Warnings), warnings...) }()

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

// readFromTarget reads the backup that write produces.
func readFromTarget(ctx context.Context, write func(context.Context, io.Writer) error) (*store.Store, backupNote, error) {
	in, out := io.Pipe()
	defer in.Close()
	go func() { out.CloseWithError(write(ctx, out)) }() // ends with in

	return readBackup(in)
}

// revokeAgain removes from st the access that was revoked after it, and returns warnings for the user.
func revokeAgain(ctx context.Context, lost *volumes.LostSwarm, st *store.Store) ([]string, error) {
	if !lost.IsOlder() {
		return nil, nil
	}

	// A damaged newest state may be the reason for restoring an older one.
	newest, _, unreadable := readFromTarget(ctx, lost.WriteNewest)
	if unreadable != nil {
		return []string{"the newest state cannot be read, so access that was revoked since this one returns: see 'skep access ls'"}, ctx.Err()
	}

	v := st.View()
	changes, warnings := backup.RevokeAgain(v, newest.View())
	if len(changes) == 0 {
		return warnings, nil
	}

	return warnings, st.Apply(v.Index()+1, store.Entry{At: time.Now(), Changes: changes})
}
