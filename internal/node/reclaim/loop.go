package reclaim

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	idleInterval = 10 * time.Second // between two measurements
	busyInterval = time.Second      // replaces idleInterval for busyTime after Wake or a change of the use
	busyTime     = time.Minute
	changeAt     = 0.5              // percent of the disk that count as a change
	retryTime    = time.Minute      // between two passes while space is short and nothing changes
	busyRetry    = 5 * time.Second  // replaces retryTime for busyTime
	fetchWait    = 30 * time.Second // for which a pass may delay a fetch
)

// Inventory lists and removes what a node may remove. Stores implements it.
type Inventory interface {
	// Items returns the items that it could list, even with an error.
	Items(ctx context.Context) ([]Item, error)
	Remove(ctx context.Context, items []Item) error
	// Collect frees the space of layers that nothing refers to, such as those of a failed fetch.
	Collect(ctx context.Context) error
	// Refresh is called at each measurement.
	Refresh(ctx context.Context)
}

// Config configures a Reclaimer.
type Config struct {
	Dir string // the data root
	// Threshold is the percentage of the disk above which the node removes items. If it is zero, only still copies and
	// kept logs are removed.
	Threshold int
	Measure   func(dir string) (Usage, error)
	Inventory Inventory
	Health    *health.Board
	Log       *slog.Logger
}

// Measure returns the usage of the file system of a directory.
func Measure(dir string) (Usage, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return Usage{
		Size: int64(st.Blocks-st.Bfree+st.Bavail) * st.Frsize, Free: int64(st.Bavail) * st.Frsize,
		Inodes: int64(st.Files), FreeInodes: int64(st.Ffree),
	}, err
}

// Reclaimer watches the disk of a node.
type Reclaimer struct {
	cfg      Config
	marks    marks
	wake     chan struct{} // capacity 1
	passing  keylock.Mutex // held during a pass
	removals atomic.Int64  // counts the calls of Inventory.Remove
	state    atomic.Pointer[cluster.DiskState]

	// The fields below belong to Run.
	forecast    forecast
	sampled     time.Time // when forecast last got the room
	sampledFree int64
	reclaimable int64 // bytes, as sample last computed them
}

// New returns a Reclaimer. A disk that is full already has its warning at once, so that a restart does not end it.
func New(cfg Config) *Reclaimer {
	r := &Reclaimer{cfg: cfg, marks: marksOf(cfg.Threshold), wake: make(chan struct{}, 1), passing: keylock.NewMutex()}
	r.forecast = forecast{dir: cfg.Dir, mark: r.marks.full}
	u, _ := cfg.Measure(cfg.Dir)                      // after an error it is empty; other components report a missing directory
	r.forecast.observe(time.Now().Add(-warnAfter), u) // backdated, so that report warns at once
	r.report(u)
	return r
}

// State returns what the node reports to the leader.
func (r *Reclaimer) State() cluster.DiskState { return *r.state.Load() }

// Wake has Run measure the disk now.
func (r *Reclaimer) Wake() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run measures the disk and removes items when space is short, until ctx ends.
func (r *Reclaimer) Run(ctx context.Context) error {
	var (
		lastPercent         float64 // the percentage at the last change or pass
		changedAt, lastPass time.Time
	)
	for woken := false; ; {
		r.cfg.Inventory.Refresh(ctx)
		interval, retry := idleInterval, retryTime
		if u, err := r.cfg.Measure(r.cfg.Dir); err == nil {
			grown := woken || u.percent() >= lastPercent+changeAt
			if grown || u.percent() <= lastPercent-changeAt {
				lastPercent, changedAt = u.percent(), time.Now()
			}
			if time.Since(changedAt) < busyTime {
				interval, retry = busyInterval, busyRetry
			}
			if r.needsPass(u) && (grown || time.Since(lastPass) >= retry) {
				u = r.pass(ctx, r.marks, u)
				lastPercent, lastPass = u.percent(), time.Now()
			}
			r.sample(ctx, u)
			r.report(u)
		}
		select {
		case <-r.wake:
			woken = true
		case <-wakeup.After(interval):
			woken = false
		case <-ctx.Done():
			return nil
		}
	}
}

// needsPass reports whether the disk is so full that items should be removed.
func (r *Reclaimer) needsPass(u Usage) bool { return u.percent() >= min(r.marks.high, r.marks.full) }

// Fetch calls fetch, which gets an image for the swarm, after making room. If the image does not fit, it removes all
// that it may except kept logs, and calls fetch again.
func (r *Reclaimer) Fetch(ctx context.Context, fetch func() error) error {
	defer r.Wake()
	makeRoom := func(m marks) {
		ctx, cancel := context.WithTimeout(ctx, fetchWait)
		defer cancel()
		if u, err := r.cfg.Measure(r.cfg.Dir); err == nil && r.cfg.Threshold > 0 && u.percent() >= m.high {
			r.pass(ctx, m, u)
		}
	}
	makeRoom(r.marks)
	before := r.removals.Load()
	err := fetch()
	if !image.IsDiskFull(err) {
		return err
	}
	// With the low and high marks at zero, all is removed except kept logs.
	if makeRoom(marks{full: r.marks.full}); r.removals.Load() == before { // nothing was removed, not even by Run during the fetch
		return err
	}
	if err := r.cfg.Inventory.Collect(ctx); err != nil {
		r.cfg.Log.Warn("cannot remove the rest of a failed fetch", "err", err)
	}
	return fetch()
}

// pass removes items until the disk is below the marks or none is left. It returns the last measurement, or u.
func (r *Reclaimer) pass(ctx context.Context, m marks, u Usage) Usage {
	if r.passing.LockContext(ctx) != nil {
		return u
	}
	defer r.passing.Unlock()
	tried := map[[2]string]bool{} // each item is tried once, so that one that cannot be removed does not block others
	key := func(i Item) [2]string { return [2]string{string(i.Kind), i.ID} }
	counts := map[Kind]int{}
	var lastErr error
	for ctx.Err() == nil {
		measured, err := r.cfg.Measure(r.cfg.Dir)
		if err != nil {
			break
		}
		if u = measured; u.percent() <= min(m.low, m.full) {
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

// sample passes the free and reclaimable bytes to the forecast, once every trendStep. The reclaimable bytes are only
// computed while the use changes fast enough to matter, so that an idle node does not open its build cache.
func (r *Reclaimer) sample(ctx context.Context, u Usage) {
	if time.Since(r.sampled) < trendStep {
		return
	}
	change := max(r.sampledFree-u.Free, u.Free-r.sampledFree)
	if r.cfg.Threshold > 0 && !r.sampled.IsZero() && fills(change, u.Free, 2*horizon) {
		if items, err := r.cfg.Inventory.Items(ctx); err == nil {
			r.reclaimable = reclaimable(items)
		}
	}
	r.sampled, r.sampledFree = time.Now(), u.Free
	r.forecast.addRoom(u.Free + r.reclaimable)
}

// report publishes the state of the disk.
func (r *Reclaimer) report(u Usage) {
	state := r.forecast.observe(time.Now(), u)
	r.state.Store(&state)
	if state.Warning == "" {
		r.cfg.Health.Clear(health.DiskFilling, r.cfg.Dir)
	} else {
		r.cfg.Health.Set(health.DiskFilling, r.cfg.Dir, state.Warning)
	}
}
