package proxy

import (
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

// pool balances the requests for an upstream over the tasks of its service.
type pool struct {
	service  *service
	upstream route.Upstream
	log      *slog.Logger
	members  atomic.Pointer[members]
	next     atomic.Uint32 // the round-robin position
}

// members are the backends of a pool at one time.
type members struct {
	backends []*backend
	// lingering are the last backends of versions that have gone. They only get requests for static files.
	lingering []*backend
	replaced  chan struct{} // closed when the pool has other members
	closed    bool          // the pool is no longer in use, see successors
	// successors are the pools that take over the requests of a closed one, by the name of their router.
	successors map[string]*pool
}

func newPool(s *service, upstream route.Upstream, log *slog.Logger) *pool {
	p := &pool{service: s, upstream: upstream, log: log}
	p.members.Store(&members{replaced: make(chan struct{})})
	return p
}

// setBackends replaces the backends and returns those that it has retired, or will retire after lingerTime.
func (p *pool) setBackends(tasks []feed.Backend) []*backend {
	old := map[feed.Backend]*backend{}
	for _, b := range p.members.Load().backends {
		old[b.task] = b
	}
	next := &members{}
	for _, task := range tasks {
		b := old[task]
		if b == nil {
			b = newBackend(task, &p.upstream, p.service.network, p.log)
		}
		delete(old, task)
		next.backends = append(next.backends, b)
	}
	if len(tasks) == 0 {
		for _, b := range old {
			b.endStreams()
		}
	}

	next.lingering = slices.DeleteFunc(slices.Clone(p.members.Load().lingering), func(b *backend) bool { return b.retired.Load() })
	var leaving, lingering []*backend
	for _, b := range old {
		if lingers(b, tasks) {
			time.AfterFunc(lingerTime, b.retire)
			lingering = append(lingering, b)
		} else {
			leaving = append(leaving, b)
		}
	}
	next.lingering = append(next.lingering, lingering...)

	return append(p.replace(next, leaving), lingering...)
}

// close retires all backends and returns them.
func (p *pool) close(successors map[string]*pool) []*backend {
	return p.replace(&members{closed: true, successors: successors}, p.members.Load().backends)
}

// replace publishes the next members and wakes the waiting requests. It retires the given backends and returns them.
func (p *pool) replace(next *members, retired []*backend) []*backend {
	next.replaced = make(chan struct{})
	close(p.members.Swap(next).replaced)
	for _, b := range retired {
		b.retire()
	}
	return retired
}

// pick returns the backend with the given cookie, or else the next one in turn. It returns one that hangs or has
// failed recently only if there is no other, and nil if none is healthy.
func (p *pool) pick(m *members, cookie string) *backend {
	if cookie != "" {
		for _, b := range m.backends {
			if b.cookie == cookie && b.preferred() {
				return b
			}
		}
	}
	var fallback *backend
	n := uint32(len(m.backends))
	start := p.next.Add(1)
	for i := range n {
		switch b := m.backends[(start+i)%n]; {
		case b.unhealthy.Load():
		case b.preferred():
			p.next.Add(i) // move past the skipped backends, or b would get their turns too
			return b
		case fallback == nil || b.avoidUntil.Load() < fallback.avoidUntil.Load():
			fallback = b
		}
	}
	return fallback
}

// choosePool returns the pool for a request: the one with the task of its sticky cookie, or else the pool of the next
// usable task among all. If there is none, it returns the first.
func (x *exchange) choosePool() *pool {
	pools := x.router.pools
	if len(pools) == 1 {
		return pools[0]
	}
	var usable []*pool // one entry for each task
	for _, p := range pools {
		cookie := x.stickyValue(&p.upstream.Sticky)
		for _, b := range p.members.Load().backends {
			switch {
			case !b.preferred():
			case b.cookie == cookie:
				return p
			default:
				usable = append(usable, p)
			}
		}
	}
	if turn := int(x.router.turn.Add(1) & math.MaxInt32); len(usable) > 0 {
		return usable[turn%len(usable)]
	}
	return pools[0]
}
