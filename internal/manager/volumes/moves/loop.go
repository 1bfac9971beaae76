package moves

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Loop runs Plan, the steps of transfers and their chores. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	Nodes   datacall.Connect
	Log     *slog.Logger
	// StandbyOf returns the host name of the node with the standby of a volume, or "". It may be nil.
	StandbyOf func(volume string) string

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
	services := reconcile.ServiceSet{Has: func(s *cluster.Service) bool { return slot.HasVolumes(s) || slot.InGroup(s) }}
	return reconcile.Loop{
		Name: "placement", Store: l.Store, Log: l.Log, Propose: l.Propose, Wake: workers.Ended,
		Kinds: []store.Kind{store.KindService, store.KindTask, store.KindNode, store.KindCluster, store.KindLocalVolume, store.KindTransfer, store.KindBackup},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			workers.Sync(ctx, l.work(v))
			todo, again := Plan(now, v, services.In(v), l.NewID)
			l.preferStandbys(todo)
			return todo, again
		},
	}.Run(ctx)
}

// preferStandbys makes the moves that a plan begins go to the nodes that have most of their data already.
func (l *Loop) preferStandbys(todo reconcile.Todo) {
	for _, group := range todo {
		for _, c := range group {
			if t, isTransfer := c.Object.(*cluster.Transfer); isTransfer && c.Op == store.OpCreate && l.StandbyOf != nil {
				t.Prefer = l.StandbyOf(t.Volumes[0].Name)
			}
		}
	}
}

// work returns the goroutines that should run beside the plan, by a key that identifies each: one for each transfer
// that has begun and is busy, and one for each chore and each repair on a node that is up.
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
		if o.Copy == "" || o.Blocked() || !n.Up() {
			continue
		}
		if req := repair(v, o, c); req.Op != "" {
			work[fmt.Sprint(o.Name, " ", o.Version)] = func(ctx context.Context) { l.callOnce(ctx, n, req) }
		}
	}
	return work
}

// repair returns the request that makes the copy c on a volume's home match its record. Op is empty if it does. c may be
// nil.
func repair(v store.View, o *cluster.LocalVolume, c *cluster.VolumeCopy) datacall.Request {
	req := datacall.Request{Volumes: []cluster.TransferVolume{{Name: o.Name}}, Copy: o.Copy, Keep: o.Kept}
	req.Named = o.Kept && slot.Named(v, o)
	switch {
	case o.Missing(): // this finds it when its disk has been mounted
		req.Op = datacall.Mark
	case c == nil || c.ID != o.Copy:
	case c.VolumeID != o.IDOn(o.Home) || c.Kept != o.Kept || c.Named != req.Named:
		req.Op, req.Volumes[0].ID = datacall.Mark, o.IDOn(o.Home)
	case c.SealedBy != "": // the chores of a failed move go with a node that is removed, and its host may join again
		if t := store.Transfers.Get(v, c.SealedBy); t == nil || t.Phase == cluster.TransferFailed {
			req.Op, req.Transfer = datacall.Cancel, c.SealedBy
		}
	}
	return req
}

// callOnce makes a call and waits. The loop repeats it until the node's report shows its effect.
func (l *Loop) callOnce(ctx context.Context, n *cluster.Node, req datacall.Request) {
	if _, err := l.Nodes.Call(ctx, n, req, nil, nil); err != nil && ctx.Err() == nil {
		l.Log.Debug("cannot update a volume on its node, will retry", "volume", req.Volumes[0].Name, "err", err)
	}
	reconcile.Sleep(ctx, retryAfter)
}

// suffix returns the suffix of the names of the volumes that a transfer sets aside.
func suffix(t *cluster.Transfer) string {
	return fmt.Sprintf("%s%s-%.4s", cluster.AsideMark, t.CreatedAt.UTC().Format("20060102-150405"), t.ID)
}

// IsSuffixOf reports whether suffix is the one that a transfer appends to the names of the volumes that it sets aside.
func IsSuffixOf(suffix, transferID string) bool {
	return strings.HasSuffix(suffix, fmt.Sprintf("-%.4s", transferID))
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
