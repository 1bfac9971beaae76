package reclaim

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	idleInterval   = 10 * time.Second // between two measurements
	busyInterval   = time.Second      // replaces idleInterval for busyTime after Wake or a change of the use
	busyTime       = time.Minute
	changeAt       = 0.5              // percent of the disk that count as a change
	retryTime      = time.Minute      // between two passes while space is short and nothing changes
	busyRetry      = 5 * time.Second  // replaces retryTime for busyTime
	fetchWait      = 30 * time.Second // for which a pass may delay a fetch or a step of a build
	expiryDelay    = 15 * time.Second // after Wake, so that one expiry follows all steps of a deploy
	expiryInterval = time.Hour
)

// Inventory lists and removes what a node may remove. Stores implements it.
type Inventory interface {
	// Items returns the items that it could list, even with an error.
	Items(ctx context.Context) ([]Item, error)
	// ExpiredImages and ExpiredCache return the items that go however much room there is. ExpiredCache starts the builder
	// only if start is set.
	ExpiredImages(ctx context.Context) ([]Item, error)
	ExpiredCache(ctx context.Context, diskSize int64, start bool) ([]Item, error)
	Remove(ctx context.Context, items []Item) error
	// Collect frees the space of layers that nothing refers to, such as those of a failed fetch.
	Collect(ctx context.Context) error
	// Refresh is called at each measurement.
	Refresh(ctx context.Context)
}

// Config configures a Reclaimer.
type Config struct {
	Dir string // the data root
	// Threshold is the percentage of the disk above which the node removes items. If it is zero, only snapshots and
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
		Inodes: int64(st.Files), FreeInodes: int64(st.Ffree), FileSystem: st.Fsid,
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

// Run measures the disk, and removes items when they expire or space is short, until ctx ends.
func (r *Reclaimer) Run(ctx context.Context) error {
	var (
		lastPercent         float64 // the percentage at the last change or pass
		changedAt, lastPass time.Time
		settled             time.Time                         // expiryDelay after the last Wake
		expiry              = time.Now().Add(4 * expiryDelay) // by then the node has found its leader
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
			if woken {
				if settled = time.Now().Add(expiryDelay); settled.Before(expiry) {
					expiry = settled
				}
			}
			if now := time.Now(); now.After(expiry) && r.cfg.Threshold > 0 {
				r.expire(ctx, u.Size)
				if expiry = time.Now().Add(expiryInterval); settled.After(now) {
					expiry = settled // this expiry came too early for the last deploy
				}
			}
			if r.needsPass(u) && (grown || time.Since(lastPass) >= retry) {
				u = r.pass(ctx, r.marks, u, r.measure)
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

// expire removes the expired images, and then the expired build cache. The layers of a removed image may remain as build
// cache, so after such a removal it starts the builder if necessary to check the cache.
func (r *Reclaimer) expire(ctx context.Context, diskSize int64) {
	remove := func(items []Item, err error) int {
		if len(items) > 0 {
			err = errors.Join(err, r.cfg.Inventory.Remove(ctx, items))
			r.removals.Add(1)
		}
		if err != nil && ctx.Err() == nil {
			r.cfg.Log.Warn("cannot remove all that has expired", "err", err)
		}
		return len(items)
	}
	images := remove(r.cfg.Inventory.ExpiredImages(ctx))
	startBuilder := images > 0
	if cache := remove(r.cfg.Inventory.ExpiredCache(ctx, diskSize, startBuilder)); images+cache > 0 {
		r.cfg.Log.Info("expired images and build cache removed", "images", images, "cache", cache)
	}
}

func (r *Reclaimer) measure() (Usage, error) { return r.cfg.Measure(r.cfg.Dir) }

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
