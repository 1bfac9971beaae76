package proxy

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/gateway/answers"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/specs/route"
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
	wake     chan struct{}       // wakes acknowledge

	mu      sync.Mutex
	pending []removal // oldest first
}

// removal is an update that has not been acknowledged.
type removal struct {
	version  uint64     // 0 if the update is of an earlier stream, and so is not acknowledged
	backends []*backend // that the update has retired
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
		if delay == shortest && ctx.Err() == nil { // warn only about the first of a series of failures
			u.g.log.Warn("no connection to the daemon, the routes stay as they are", "err", err)
		}
		if poll.Sleep(ctx, delay) != nil {
			break
		}
	}
	for _, s := range u.services {
		s.close()
	}
}

// apply applies an update, and queues it to be acknowledged when the backends that it retires have drained.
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
	rebuild, relabelled := update.Complete, false
	for _, spec := range update.Services {
		delete(gone, spec.ID)
		if u.services[spec.ID] == nil {
			u.services[spec.ID] = &service{id: spec.ID, network: u.g.config.Network, tally: answers.NewTally()}
		}
		s := u.services[spec.ID]
		relabelled = relabelled || spec.Port != s.spec.Port || spec.Name != s.spec.Name || !maps.Equal(spec.Labels, s.spec.Labels)
		s.spec = spec
		s.counted.Store(spec.Counted)
		s.interrupted.Store(spec.Interrupted)
		s.setBackends()
		if len(spec.Compiled) > 0 {
			rebuild = s.configure(spec.Compiled, u.g.log) || rebuild
		}
	}
	for id := range gone {
		delete(u.services, id)
	}
	if relabelled || update.Complete || len(gone) > 0 {
		rebuild = u.compileLabels() || rebuild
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

	unacked := removal{version: update.Version, deadline: time.Now().Add(removalTime)}
	for _, s := range u.services {
		unacked.backends, s.retired = append(unacked.backends, s.retired...), nil
	}
	for _, s := range gone {
		unacked.backends = append(unacked.backends, s.close()...)
	}
	u.mu.Lock()
	if update.Complete { // the versions of an earlier stream mean nothing in this one
		for i := range u.pending {
			u.pending[i].version = 0
		}
	}
	u.pending = append(u.pending, unacked)
	u.mu.Unlock()
	signal(u.wake)
}

// byAge returns the services, the oldest first.
func (u *updater) byAge() []*service {
	return slices.SortedFunc(maps.Values(u.services), func(a, b *service) int {
		return cmp.Or(a.spec.Created.Compare(b.spec.Created), strings.Compare(a.id, b.id))
	})
}

// compileLabels compiles the routes of the services that came without them, as they do from a leader that runs skep
// 1.0.0. It reports whether the table has to be rebuilt.
func (u *updater) compileLabels() (changed bool) {
	var sources []route.Source
	for _, s := range u.byAge() {
		if len(s.spec.Compiled) == 0 {
			sources = append(sources, route.Source{
				ID: s.id, Config: route.Parse(s.spec.Name, s.spec.Labels), Port: s.spec.Port, Gateway: s.spec.Name == u.g.config.Name,
			})
		}
	}
	for id, compiled := range route.Compile(u.g.config.Routing, sources) {
		changed = u.services[id].configure(compiled.Encode(), u.g.log) || changed
	}
	return changed
}

// rebuild replaces the table. The routers of services whose routes have not changed keep their state.
func (u *updater) rebuild() {
	t, names := newTable(u.byAge())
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

// await waits until the backends have drained, the deadline has passed or ctx ends.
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
