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
)

// updater applies the updates of the daemon. The goroutine of watch owns services and names.
type updater struct {
	g        *Gateway
	services map[string]*service // by id
	names    map[string]string   // the last argument of Certificates.Manage
	complete chan struct{}       // closed after the first complete update
	wake     chan struct{}       // wakes acknowledge

	mu      sync.Mutex
	version uint64     // of the last update
	retired []*backend // those that may still have requests or streams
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
			for _, check := range update.Checks {
				s := u.services[check.Service]
				go u.g.check(ctx, check, s != nil && feed.RoutesSum(s.encoded) == check.Routes)
			}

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

// apply applies an update, and has it acknowledged.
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
			u.services[spec.ID] = &service{id: spec.ID, network: u.g.config.Network, tally: answers.NewTally()}
		}
		s := u.services[spec.ID]
		s.spec = spec
		s.counted.Store(spec.Counted)
		s.interrupted.Store(spec.Interrupted)
		s.stopped.Store(spec.Stopped)
		rebuild = s.setMaintenance() || rebuild // before setBackends wakes the requests that wait
		s.setBackends()
		rebuild = s.configure(spec.Compiled, u.g.log) || rebuild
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

	var retired []*backend
	for _, s := range u.services {
		retired = append(retired, s.retired...)
		s.retired = nil
	}
	for _, s := range gone {
		retired = append(retired, s.close()...)
	}
	u.track(update, retired)
}

// track adds the backends that an update has retired, and aborts the requests at those that it reports as lost. They may
// have been retired by an earlier update.
func (u *updater) track(update feed.Update, retired []*backend) {
	lost := map[string]bool{}
	for _, spec := range update.Services {
		for _, task := range spec.Lost {
			lost[task] = true
		}
	}

	for _, b := range retired {
		go func() {
			<-b.drained
			signal(u.wake)
		}()
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	u.version = update.Version
	u.retired = append(u.retired, retired...)
	for _, b := range u.retired {
		if lost[b.task.Task] {
			b.abort()
		}
	}
	signal(u.wake)
}

// byAge returns the services, the oldest first.
func (u *updater) byAge() []*service {
	return slices.SortedFunc(maps.Values(u.services), func(a, b *service) int {
		return cmp.Or(a.spec.Created.Compare(b.spec.Created), strings.Compare(a.id, b.id))
	})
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

// acknowledge calls Source.Applied after each update, and when the last request at a retired backend has ended.
func (u *updater) acknowledge(ctx context.Context) {
	var retry <-chan time.Time
	for {
		select {
		case <-u.wake:
		case <-retry:
		case <-ctx.Done():
			return
		}

		version, busy := u.progress()
		call, cancel := context.WithTimeout(ctx, callTimeout)
		err := u.g.config.Source.Applied(call, version, busy)
		cancel()

		retry = nil
		if err != nil {
			u.g.log.Debug("update not acknowledged", "err", err)
			retry = time.After(time.Second)
		}
	}
}

// progress returns the arguments of Source.Applied, and forgets the retired backends that are no longer in use.
func (u *updater) progress() (version uint64, busy []string) {
	u.mu.Lock()
	defer u.mu.Unlock()

	u.retired = slices.DeleteFunc(u.retired, func(b *backend) bool {
		select {
		case <-b.drained:
			return b.openStreams.Load() == 0
		default:
			busy = append(busy, b.task.Task)
			return false
		}
	})

	slices.Sort(busy)
	busy = slices.Compact(busy)
	return u.version, busy[:min(len(busy), feed.MaxBusy)]
}
