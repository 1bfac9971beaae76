package moves

import (
	"cmp"
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

const (
	// cloneWait is how long a copy waits for a backup that is about to upload the snapshot of its volumes.
	cloneWait = 2 * time.Minute
	// maxFreezes limits the attempts to copy the last changes within a freeze.
	maxFreezes = 3
)

// noRoom is the error of a node that has no spare room for a copy.
type noRoom struct{ error }

// withObstacle returns the error of a call, as noRoom if its reply says so.
func withObstacle(reply datacall.Reply, err error) error {
	if err != nil && reply.Obstacle == datacall.NoRoom {
		return noRoom{err}
	}

	return err
}

// clone has the node of another stack's volumes copy a snapshot of them, and brings that to the node To.
func (r *run) clone(ctx context.Context) error {
	source := r.t.Copy.NodeID
	size, err := r.snapshot(ctx)
	if err != nil || source == r.t.To {
		return err
	}

	r.progress.total.Store(size)
	for i := range r.t.Volumes {
		req := datacall.Request{Transfer: r.t.ID, Volumes: r.t.Volumes[i : i+1], Still: true, ForCopy: true}
		if i == 0 {
			req.Size = size
		}

		if _, err := r.copyVolume(ctx, source, req); err != nil {
			return err
		}
	}

	_, err = r.call(ctx, source, datacall.Request{Op: datacall.Cancel})

	return err
}

// snapshot runs datacall.Clone, and returns the size of the result.
func (r *run) snapshot(ctx context.Context) (size int64, _ error) {
	req := datacall.Request{Op: datacall.Clone, Pause: r.t.Copy.Pause, Thorough: true}

	for began, freezes := time.Now(), 0; ; {
		reply, err := r.call(ctx, r.t.Copy.NodeID, req)
		if reply.Obstacle == datacall.TooSlow {
			freezes++
		}

		isBusy := reply.Obstacle == datacall.Outdated && time.Since(began) < cloneWait
		wasSlow := reply.Obstacle == datacall.TooSlow && freezes < maxFreezes
		if !isBusy && !wasSlow {
			return reply.Size, withObstacle(reply, err)
		}
		if !reconcile.Sleep(ctx, time.Second) {
			return 0, cmp.Or(context.Cause(ctx), err)
		}
	}
}

// noteCopy completes the record of a volume that gets the data of another stack, whose services may not exist yet.
func noteCopy(t *cluster.Transfer, o *cluster.LocalVolume) {
	if t.Copy == nil {
		return
	}

	o.Kept = o.Kept || len(t.Services) == 0
	if m, isNew := t.Copy.Mounts[o.Name]; isNew {
		o.Replica, o.Service = &m, m.Service
	}
}
