package reclaim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/node/build"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/keptlog"
	"github.com/skep-dev/skep/internal/node/volume"
	"github.com/skep-dev/skep/internal/node/volume/still"
)

const (
	// holdTime is how long a built image waits for its service. A deploy builds all images before it changes a service.
	holdTime = time.Hour
	// askPause is how long the leader is not asked again after a failed request, since each failure takes seconds.
	askPause = 10 * time.Second
)

// Stores is the Inventory of a real node.
type Stores struct {
	Dir     string // the data root
	Images  *image.Store
	Builds  *build.Builder
	Engine  *engine.Engine
	Records *record.Store
	Volumes *volume.Store
	Stills  *still.Copies
	Logs    *keptlog.Store
	// Needed returns those of the digests and tags that services and their rollbacks need. It asks the leader.
	Needed func(ctx context.Context, refs []string) ([]string, error)
	// Tasks returns the ids of this node's tasks that have ended, and the images of those that have not.
	Tasks func() (ended, images []string)

	// Holds reports whether the container of an ended task has a database that is still needed. It may be nil.
	Holds func(ctx context.Context, id string) bool

	Started time.Time // of the daemon

	mu        sync.Mutex
	held      map[string]time.Time // built images that no service has needed yet, by id; guarded by mu
	askErr    error                // of the last call of Needed that has failed; guarded by mu
	askFailed time.Time            // the time of askErr; guarded by mu
}

// needed calls Needed, unless that has just failed.
func (s *Stores) needed(ctx context.Context, refs []string) ([]string, error) {
	s.mu.Lock()
	err, failed := s.askErr, s.askFailed
	s.mu.Unlock()
	if len(refs) > 0 && time.Since(failed) < askPause {
		return nil, err
	}
	needed, err := s.Needed(ctx, refs)
	if err != nil && ctx.Err() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.askErr, s.askFailed = err, time.Now()
	}
	return needed, err
}

// Hold keeps an image that a deploy has just built or uploaded until a service needs it, at most for holdTime.
func (s *Stores) Hold(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held == nil {
		s.held = map[string]time.Time{}
	}
	s.held[id] = time.Now()
}

// Held returns the ids of the images that Hold keeps.
func (s *Stores) Held() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.held, func(_ string, since time.Time) bool { return time.Since(since) > holdTime })
	return slices.Sorted(maps.Keys(s.held))
}

// Refresh renews the reserve, and releases the held images that a service needs by now.
func (s *Stores) Refresh(ctx context.Context) {
	createReserve(s.Dir)
	needed, _ := s.needed(ctx, s.Held()) // after an error they stay held
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range needed {
		delete(s.held, id)
	}
}

// Collect implements Inventory.
func (s *Stores) Collect(ctx context.Context) error { return s.Engine.Layers().Collect(ctx) }

// Items implements Inventory.
func (s *Stores) Items(ctx context.Context) ([]Item, error) {
	ended, _ := s.Tasks()
	items, imagesErr := s.images(ctx, func(image.SwarmImage) bool { return true })
	cache, cacheErr := s.Builds.DiskUsage(ctx)
	for _, c := range slices.Backward(cacheTree(cache.Items)) {
		item := Item{Kind: BuildCache, ID: c.ID, LastUsed: c.lastUsed}
		if !c.Shared {
			item.Size = c.Size
		}
		if !c.InUse {
			items = append(items, item)
		}
	}
	for _, rec := range s.Records.All() {
		// The containers of ended tasks, except those with an anonymous volume: the volume would have to be removed
		// with its container, or stay for ever.
		if rec.Swarm && rec.State.Status == container.StateExited && slices.Contains(ended, rec.Config.Labels[cluster.LabelTaskID]) &&
			!slices.ContainsFunc(rec.Mounts, func(m record.Mount) bool { return m.Anonymous }) && (s.Holds == nil || !s.Holds(ctx, rec.ID)) {
			items = append(items, Item{Kind: Container, ID: rec.ID, LastUsed: rec.State.Finished})
		}
	}
	for _, c := range s.Stills.List(ctx, false) {
		items = append(items, Item{Kind: StillCopy, ID: c.Name, Size: c.Space, LastUsed: c.LastUsed})
	}
	for _, l := range s.Logs.List() {
		items = append(items, Item{Kind: KeptLog, ID: l.TaskID, Size: l.Size, LastUsed: l.Ended})
	}
	return items, errors.Join(imagesErr, cacheErr)
}

// ExpiredImages implements Inventory.
func (s *Stores) ExpiredImages(ctx context.Context) ([]Item, error) {
	items, err := s.images(ctx, func(i image.SwarmImage) bool {
		unused := time.Since(i.LastUsed)
		mayBeHeld := unused < holdTime && i.LastUsed.Before(s.Started) // the holds of an earlier daemon are lost
		return unused > imageAge || i.Dangling && !mayBeHeld
	})
	return slices.DeleteFunc(items, func(i Item) bool { return i.Kind != Image }), err
}

// ExpiredCache implements Inventory.
func (s *Stores) ExpiredCache(ctx context.Context, diskSize int64, start bool) ([]Item, error) {
	if !start && !s.Builds.Started() {
		return nil, nil
	}
	cache, err := s.Builds.DiskUsage(ctx)
	return expiredCache(time.Now(), diskSize, cache.Items), err
}

// images returns the items among those of the swarm's images that are selected.
func (s *Stores) images(ctx context.Context, selected func(image.SwarmImage) bool) (items []Item, err error) {
	_, wanted := s.Tasks() // these may have no container yet
	unused, err := image.NewSwarmStore(s.Images).Unused(ctx)
	if err != nil {
		return nil, err
	}
	for i, ref := range wanted {
		wanted[i] = imageref.Full(ref)
	}
	held := s.Held() // read before the leader is asked: Refresh may end a hold meanwhile
	unused = slices.DeleteFunc(unused, func(i image.SwarmImage) bool { return !selected(i) || i.Among(held) || i.Among(wanted) })
	var refs []string
	for _, i := range unused {
		refs = append(refs, i.Refs...)
	}
	needed, err := s.needed(ctx, refs)
	if err != nil {
		err, needed = fmt.Errorf("all images stay, since the leader does not say which are needed: %w", err), refs
	}
	for _, i := range unused {
		if !i.Among(needed) {
			items = append(items, Item{Kind: Image, ID: i.ID, Size: i.Size, LastUsed: i.LastUsed})
		} else if i.Unpacked > 0 {
			items = append(items, Item{Kind: Layers, ID: i.ID, Size: i.Unpacked, LastUsed: i.LastUsed})
		}
	}
	return items, err
}

// Remove implements Inventory.
func (s *Stores) Remove(ctx context.Context, items []Item) error {
	var (
		errs  []error
		cache []string
	)
	for _, i := range items {
		var err error
		switch i.Kind {
		case Image:
			err = image.NewSwarmStore(s.Images).Remove(ctx, i.ID, i.LastUsed)
		case Layers:
			err = image.NewSwarmStore(s.Images).RemoveLayers(ctx, i.ID)
		case Container:
			err = s.Engine.Remove(ctx, i.ID, engine.RemoveOptions{})
		case StillCopy:
			_, err = s.Stills.Drop(i.ID)
		case KeptLog:
			err = s.Logs.Remove(i.ID)
		case BuildCache:
			cache = append(cache, i.ID)
		}
		if err != nil && !errdefs.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("%s %s: %w", i.Kind, i.ID, err))
		}
	}
	return errors.Join(append(errs, s.Builds.Delete(ctx, cache), s.Collect(ctx))...) // collected now, since the caller measures the disk next
}
