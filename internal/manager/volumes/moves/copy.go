package moves

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// Passes are repeated while the tasks run, until one copies less than smallPass bytes or more than half of what the one
// before has copied, and at most maxPasses times.
const (
	maxPasses = 5
	smallPass = 16 << 20
)

// maxLosses is how often in a row the nodes may lose their connection without getting any further.
const maxLosses = 3

// copyWhileRunning copies nearly all data. After a lost connection it continues with what has arrived.
func (r *run) copyWhileRunning(ctx context.Context) error {
	// Without a size, the receiver only stops when its disk runs short.
	reply, _ := r.Nodes.Call(ctx, r.Store.View().Node(r.t.From), datacall.Request{Op: datacall.Measure, Volumes: r.t.Volumes}, nil, nil)
	r.progress.total.Store(reply.Size)
	for losses, furthest := 1, int64(0); ; losses++ {
		err := r.converge(ctx)
		if copied := min(r.progress.copied.Load(), reply.Size); copied > furthest {
			losses, furthest = 0, copied
		}
		if !errors.As(err, new(datacall.PeerLost)) || losses == maxLosses || !reconcile.Sleep(ctx, retryAfter) {
			return err
		}
		r.Log.Warn("move of volumes was interrupted, will continue", "volumes", r.t.Names(), "err", err)
	}
}

// converge makes passes, beginning with pass 0, until little is left to copy.
func (r *run) converge(ctx context.Context) error {
	r.passes = 0
	r.progress.copied.Store(0)
	for before := int64(math.MaxInt64); r.passes < maxPasses; {
		changed, err := r.pass(ctx, false)
		if err != nil || changed < smallPass || changed > before/2 {
			return err
		}
		before = changed
	}
	return nil
}

// pass copies what has changed in all volumes since the last pass, and returns the number of bytes. sealed marks the
// last pass, after the tasks have stopped and the volumes are sealed.
func (r *run) pass(ctx context.Context, sealed bool) (changed int64, err error) {
	t := *r.t
	t.Volumes = slices.Clone(t.Volumes)
	for i := range t.Volumes {
		req := datacall.Request{Transfer: t.ID, Volumes: t.Volumes[i : i+1], Pass: r.passes, Still: sealed}
		if r.passes == 0 && i == 0 {
			req.Size = r.progress.total.Load()
		}
		reply, err := r.copyVolume(ctx, t.From, req)
		if err != nil {
			return 0, err
		}
		changed += reply.Changed
		if reply.Labels[cluster.LabelStack] != t.Volumes[i].Labels[cluster.LabelStack] {
			return 0, fmt.Errorf("volume %s has been replaced by that of another stack", t.Volumes[i].Name)
		}
		t.Volumes[i].Labels = reply.Labels // the node sends all labels; the swarm's state has only some
	}
	r.t = &t
	r.passes++
	return changed, nil
}

// copyVolume has the two nodes copy one pass over a volume, and returns the reply of the source.
func (r *run) copyVolume(ctx context.Context, from string, req datacall.Request) (datacall.Reply, error) {
	v := r.Store.View()
	pair := datacall.Pair{From: v.Node(from), To: v.Node(r.t.To), Send: req, Receive: req, Progress: r.countBytes()}
	pair.Send.Op, pair.Receive.Op = datacall.Send, datacall.Receive

	sent, received, err := r.Nodes.CallPair(ctx, pair)

	return sent, withObstacle(received, err)
}

// countBytes returns a writer for the progress of a call. Each write is the number of bytes that it has copied so far.
func (r *run) countBytes() datacall.WriterFunc {
	before := r.progress.copied.Load()
	return func(p []byte) (int, error) {
		copied, err := strconv.ParseInt(string(p), 10, 64)
		r.progress.copied.Store(before + copied)
		return len(p), err
	}
}

var errNoBackup = errors.New("the backup or its target has been removed")

// fetch has the node restore the volumes of a backup, and verify them.
func (r *run) fetch(ctx context.Context) error {
	v := r.Store.View()
	b := store.Backups.Get(v, r.t.Backup)
	if b == nil || v.Target(b.Target) == nil && !b.Local() {
		return errNoBackup
	}
	// Only the size of the whole backup is known.
	if len(r.t.Volumes) == len(b.Volumes) {
		r.progress.total.Store(b.Size)
	}

	req := datacall.Request{Op: datacall.Fetch, Transfer: r.t.ID, Volumes: r.t.Volumes, ForCopy: r.t.Copy != nil}
	if b.Local() {
		req.Backup = b.ID
	} else {
		req.Snapshot, req.Repository = b.Snapshot, v.Target(b.Target).Repository(b.Repository)
	}
	return withObstacle(r.Nodes.Call(ctx, v.Node(r.t.To), req, nil, r.countBytes()))
}
