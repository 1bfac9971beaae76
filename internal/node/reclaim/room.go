package reclaim

import (
	"context"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/image"
)

// MakeRoom removes items, the cheapest first, until the file system of dir has wantFree bytes free, or only kept logs are
// left. dir is the data root or the root of the volumes.
func (r *Reclaimer) MakeRoom(ctx context.Context, dir string, wantFree int64) {
	measure := func() (Usage, error) {
		if fd, err := unix.Open(dir, unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err == nil {
			_ = unix.Syncfs(fd) // blocks may count as free only after their removal is committed
			unix.Close(fd)
		}
		u, err := r.cfg.Measure(dir)
		u.Inodes, u.FreeInodes = 0, 0 // only bytes count here
		return u, err
	}
	u, err := r.cfg.Measure(dir)
	if err != nil || u.Free >= wantFree {
		return
	}
	const never = 100 // percent, a mark that the use does not exceed
	mark := max(percentUsed(u.Size, wantFree), 0)
	m := marks{low: mark, high: mark, copies: mark, full: never}
	// Only snapshots are removed if the threshold is off, or if dir is on another file system than the data root.
	if root, _ := r.measure(); r.cfg.Threshold == 0 || root.FileSystem != u.FileSystem {
		m.low, m.high = never, never
	}
	r.pass(ctx, m, u, measure)
}

// Prepare frees space before work whose size is unknown: a fetch, or a step of a build. If the disk is above the high mark, it
// removes items for at most fetchWait. It then wakes Run, which measures the disk more often for a while.
func (r *Reclaimer) Prepare(ctx context.Context) {
	defer r.Wake()
	ctx, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	if u, err := r.measure(); err == nil && u.percent() >= r.marks.high {
		r.pass(ctx, r.marks, u, r.measure)
	}
}

// Fetch calls fetch, which gets an image for the swarm. If the image does not fit, it makes all the room that it can, and
// calls fetch again.
func (r *Reclaimer) Fetch(ctx context.Context, fetch func() error) error {
	defer r.Wake()
	r.Prepare(ctx)
	before := r.removals.Load()
	err := fetch()
	if !image.IsDiskFull(err) || r.cfg.Threshold == 0 {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	if r.MakeRoom(waiting, r.cfg.Dir, math.MaxInt64); r.removals.Load() == before { // not even Run has removed anything
		return err
	}
	if err := r.cfg.Inventory.Collect(ctx); err != nil {
		r.cfg.Log.Warn("cannot remove the rest of a failed fetch", "err", err)
	}
	return fetch()
}

// pass removes items until the disk is below the marks or none is left. It returns the last measurement, or u.
func (r *Reclaimer) pass(ctx context.Context, m marks, u Usage, measure func() (Usage, error)) Usage {
	if r.passing.LockContext(ctx) != nil {
		return u
	}
	defer r.passing.Unlock()
	tried := map[[2]string]bool{} // each item is tried once, so that one that cannot be removed does not block others
	key := func(i Item) [2]string { return [2]string{string(i.Kind), i.ID} }
	counts := map[Kind]int{}
	var lastErr error
	for ctx.Err() == nil {
		measured, err := measure()
		if err != nil {
			break
		}
		if u = measured; u.percent() <= min(m.low, m.copies) {
			break
		}
		items, err := r.cfg.Inventory.Items(ctx)
		if err != nil {
			lastErr = err
		}
		todo := plan(u, m, slices.DeleteFunc(items, func(i Item) bool { return tried[key(i)] }))
		if len(todo) == 0 {
			break
		}
		for _, i := range todo {
			tried[key(i)] = true
			counts[i.Kind]++
		}
		if err := r.cfg.Inventory.Remove(ctx, todo); err != nil {
			lastErr = err
		}
		r.removals.Add(1)
	}
	if lastErr != nil && ctx.Err() == nil {
		r.cfg.Log.Warn("cannot clear all of the disk", "err", lastErr)
	}
	if len(counts) > 0 {
		r.cfg.Log.Info("disk cleared", "images", counts[Image], "cache", counts[BuildCache], "unpacked", counts[Layers],
			"copies", counts[StillCopy], "containers", counts[Container], "logs", counts[KeptLog], "free", u.Free)
	}
	return u
}
