package placement

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/slot"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Loop runs Plan, the steps of transfers and their chores. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	Nodes   datacall.Connect
	Log     *slog.Logger

	progress sync.Map // of *progress, by the id of a transfer
}

// progress counts bytes.
type progress struct{ copied, total atomic.Int64 }

// Progress returns the bytes of a transfer that this manager has seen copied, and all its bytes. Unknown numbers are 0.
func (l *Loop) Progress(id string) (copied, total int64) {
	if p, found := l.progress.Load(id); found {
		return p.(*progress).copied.Load(), p.(*progress).total.Load()
	}
	return 0, 0
}

// retryAfter is the delay before a step that must succeed is tried again.
const retryAfter = 3 * time.Second

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	workers := reconcile.NewWorkers()
	defer workers.Close()
	services := reconcile.ServiceSet{Has: slot.HasVolumes}
	return reconcile.Loop{
		Name: "placement", Store: l.Store, Log: l.Log, Propose: l.Propose, Wake: workers.Ended,
		Kinds: []store.Kind{store.KindService, store.KindTask, store.KindNode, store.KindCluster, store.KindLocalVolume, store.KindTransfer, store.KindBackup},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			workers.Sync(ctx, l.work(v))
			return Plan(now, v, services.In(v), l.NewID)
		},
	}.Run(ctx)
}

// work returns the goroutines that should run beside the plan, by a key that identifies each: one for each transfer
// that has begun and is busy, and one for each chore and each outdated mark on a node that is up.
func (l *Loop) work(v store.View) map[string]func(context.Context) {
	work := map[string]func(context.Context){}
	for _, t := range store.Transfers.List(v) {
		if t.Busy() && t.Phase != cluster.TransferRequested {
			work[t.ID] = func(ctx context.Context) { l.drive(ctx, t.ID) }
		}
		for _, c := range t.Chores {
			if v.Node(c.NodeID).Up() {
				work[fmt.Sprint(t.ID, c)] = func(ctx context.Context) { l.doChore(ctx, t, c) }
			}
		}
	}
	for _, o := range store.LocalVolumes.List(v) {
		n, c := v.Node(o.Home), o.CopyOn(o.Home)
		if o.Copy == "" || o.Hold != nil || o.Awaited || !n.Up() || n.SupportedFormat < store.FormatSixth {
			continue
		}
		if o.Missing() || c != nil && c.ID == o.Copy && (c.VolumeID != o.IDOn(n.ID) || c.Kept != o.Kept) {
			work[fmt.Sprint(o.Name, " ", o.Version)] = func(ctx context.Context) { l.mark(ctx, n, o) }
		}
	}
	return work
}

// mark has a node store the id of a volume, and whether it is kept. The loop repeats it until the node reports both, and
// so also finds a missing volume whose disk has been mounted.
func (l *Loop) mark(ctx context.Context, n *cluster.Node, o *cluster.LocalVolume) {
	volume := cluster.TransferVolume{Name: o.Name, ID: o.IDOn(n.ID)}
	if o.Missing() {
		volume.ID = "" // the node keeps the id that it has
	}
	req := datacall.Request{Op: datacall.Mark, Volumes: []cluster.TransferVolume{volume}, Copy: o.Copy, Keep: o.Kept}
	if _, err := l.Nodes.Call(ctx, n, req, nil, nil); err != nil && ctx.Err() == nil {
		l.Log.Debug("cannot mark a volume, will retry", "volume", o.Name, "err", err)
	}
	reconcile.Sleep(ctx, retryAfter)
}

// suffix returns the suffix of the names of the volumes that a transfer sets aside.
func suffix(t *cluster.Transfer) string {
	return fmt.Sprintf("%s%s-%.4s", cluster.AsideMark, t.CreatedAt.UTC().Format("20060102-150405"), t.ID)
}

var choreOps = map[cluster.ChoreOp]datacall.Op{
	cluster.ChoreCancel: datacall.Cancel, cluster.ChoreDrop: datacall.Drop, cluster.ChoreSetAside: datacall.SetAside,
}

// doChore has a node do a chore, and removes it from its transfer.
func (l *Loop) doChore(ctx context.Context, t *cluster.Transfer, c cluster.Chore) {
	req := datacall.Request{Op: choreOps[c.Op], Transfer: t.ID, Volumes: []cluster.TransferVolume{{Name: c.Volume}}, Copy: c.Copy, Suffix: suffix(t)}
	for first := true; ; first = false {
		_, err := l.Nodes.Call(ctx, l.Store.View().Node(c.NodeID), req, nil, nil)
		if err == nil {
			break
		}
		if first && ctx.Err() == nil {
			l.Log.Warn("cannot clean up after a transfer, will retry", "volume", c.Volume, "step", c.Op, "err", err)
		}
		if !reconcile.Sleep(ctx, retryAfter) {
			return
		}
	}
	err := reconcile.Edit(ctx, l.Store, l.Propose, func(v store.View) ([]store.Change, error) {
		current := store.Transfers.Get(v, t.ID)
		if current == nil {
			return nil, nil
		}
		next := *current
		next.Chores = slices.DeleteFunc(slices.Clone(current.Chores), func(x cluster.Chore) bool { return x == c })
		return []store.Change{store.Transfers.Update(&next)}, nil
	})
	if err != nil {
		reconcile.Sleep(ctx, retryAfter) // the loop starts it again
	}
}
