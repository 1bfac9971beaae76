package proxy

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/gateway/feed"
	"github.com/skep-dev/skep/internal/route"
)

// removalTime bounds the wait for the requests at a removed backend. The daemon has stopped waiting by then, and
// later updates must not be held up.
const removalTime = 11 * time.Second

// updater applies the updates of the daemon. The goroutine of watch owns services and names.
type updater struct {
	g        *Gateway
	services map[string]*service // by id
	names    map[string]string   // the last argument of Certificates.Manage
	complete chan struct{}       // closed after the first complete update
	wake     chan struct{}

	mu      sync.Mutex
	pending []removal // oldest first
}

// removal is an update that has not been acknowledged.
type removal struct {
	version  uint64
	backends []*backend
	deadline time.Time
}

func newUpdater(g *Gateway) *updater {
	return &updater{g: g, services: map[string]*service{}, complete: make(chan struct{}), wake: make(chan struct{}, 1)}
}

// watch follows the daemon until ctx ends. While the daemon is away, the last table stays in use.
func (u *updater) watch(ctx context.Context) {
	const shortest, longest = 50 * time.Millisecond, time.Second
	ready := sync.OnceFunc(func() { close(u.complete) })
	for delay := shortest; ; delay = min(2*delay, longest) {
		err := u.g.config.Source.Watch(ctx, func(update feed.Update) {
			u.apply(update)
			if update.Complete {
				u.g.log.Info("routes received", "services", len(u.services))
				delay = shortest
				ready()
			}
		})
		if delay == shortest && ctx.Err() == nil {
			u.g.log.Warn("no connection to the daemon, the routes stay as they are", "err", err)
		}
		if !pause(ctx, delay) {
			break
		}
	}
	for _, s := range u.services {
		s.close()
	}
}

func (u *updater) apply(update feed.Update) {
	gone := map[string]*service{}
	if update.Complete {
		gone = maps.Clone(u.services)
	}
	for _, id := range update.Removed {
		if s := u.services[id]; s != nil {
			gone[id] = s
		}
	}
	rebuild := update.Complete
	for _, spec := range update.Services {
		delete(gone, spec.ID)
		if u.services[spec.ID] == nil {
			u.services[spec.ID] = &service{id: spec.ID}
		}
		rebuild = u.services[spec.ID].configure(spec, u.g.log) || rebuild
	}
	for id := range gone {
		delete(u.services, id)
	}
	if update.Certificates != nil {
		u.g.config.Certificates.SetOwn(*update.Certificates)
	}
	if rebuild || len(gone) > 0 {
		u.rebuild()
	}
	if update.StorageVersion != 0 {
		u.g.config.Certificates.StorageChanged(update.StorageVersion)
	}

	done := removal{version: update.Version, deadline: time.Now().Add(removalTime)}
	for _, spec := range update.Services {
		s := u.services[spec.ID]
		done.backends, s.retired = append(done.backends, s.retired...), nil
	}
	for _, s := range gone {
		done.backends = append(done.backends, s.close()...)
	}
	u.mu.Lock()
	if update.Complete { // the versions of an earlier stream mean nothing in this one
		for i := range u.pending {
			u.pending[i].version = 0
		}
	}
	u.pending = append(u.pending, done)
	u.mu.Unlock()
	signal(u.wake)
}

// rebuild replaces the table. Routers whose labels and middlewares have not changed are kept, with their state.
func (u *updater) rebuild() {
	services := slices.SortedFunc(maps.Values(u.services), func(a, b *service) int {
		return cmp.Or(a.spec.Created.Compare(b.spec.Created), strings.Compare(a.id, b.id))
	})
	catalog := route.Catalog{}
	for _, s := range services {
		catalog.Add(s.config)
	}
	for _, s := range services {
		s.link(catalog, u.g.log)
	}
	t, names := newTable(services)
	u.g.table.Store(t)
	if u.names == nil || !maps.Equal(names, u.names) {
		u.names = names
		u.g.config.Certificates.Manage(maps.Clone(names))
	}
}

// acknowledge calls Source.Applied for the updates whose removed backends have no more requests.
func (u *updater) acknowledge(ctx context.Context) {
	for {
		select {
		case <-u.wake:
		case <-ctx.Done():
			return
		}
		for next, ok := u.oldest(); ok && ctx.Err() == nil; next, ok = u.oldest() {
			next.await(ctx)
			version := u.takeDrained()
			if version == 0 {
				continue
			}
			call, cancel := context.WithTimeout(ctx, callTimeout)
			if err := u.g.config.Source.Applied(call, version); err != nil {
				u.g.log.Debug("update not acknowledged", "err", err)
			}
			cancel()
		}
	}
}

func (u *updater) oldest() (removal, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.pending) == 0 {
		return removal{}, false
	}
	return u.pending[0], true
}

// takeDrained removes the oldest update and those after it that removed nothing, and returns the last version.
func (u *updater) takeDrained() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	n := 1
	for n < len(u.pending) && len(u.pending[n].backends) == 0 {
		n++
	}
	version := u.pending[n-1].version
	u.pending = slices.Delete(u.pending, 0, n)
	return version
}

func (r removal) await(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, r.deadline)
	defer cancel()
	for _, b := range r.backends {
		select {
		case <-b.drained:
		case <-ctx.Done():
		}
	}
}
