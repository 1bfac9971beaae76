package proxy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

const (
	outageInterval = 5 * time.Second
	// A round tries maxTried tasks of a pool, and maxTrying pools at a time.
	maxTried, maxTrying = 3, 32
)

// reportOutages tells the leader about the ports at which no task works, until ctx ends.
func (g *Gateway) reportOutages(ctx context.Context) {
	for reported := false; g.config.Leader != nil && poll.Sleep(ctx, outageInterval) == nil; {
		outages := slices.Concat(g.findOutages(ctx), g.findHung(ctx), g.findErring())
		outages = outages[:min(len(outages), feed.MaxOutages)]
		if len(outages) == 0 && !reported { // one empty report is sent, to clear the previous outages
			continue
		}
		reported = len(outages) > 0
		call, cancel := context.WithTimeout(ctx, callTimeout)
		if err := g.config.Leader.Call(call, feed.CallOutages, outages, nil); err != nil {
			g.log.Debug("outages not reported", "err", err)
		}
		cancel()
	}
}

// findOutages connects to the pools that are not known to work. Once one connection to a pool has
// succeeded, it is not probed again until its backends fail.
func (g *Gateway) findOutages(ctx context.Context) (outages []feed.Outage) {
	ctx, cancel := context.WithTimeout(ctx, feed.OutageTime/2)
	defer cancel()
	var mu sync.Mutex
	var group sync.WaitGroup
	t, trying := g.table.Load(), make(chan struct{}, maxTrying)
	unused := unusedPools(t)
	for target, p := range t.pools {
		backends := p.members.Load().backends
		// Skip a pool with a working task, and one that may never get a request unless one of its tasks has failed.
		if slices.ContainsFunc(backends, (*backend).works) || unused[p] && !slices.ContainsFunc(backends, (*backend).fails) {
			continue
		}
		trying <- struct{}{}
		group.Go(func() {
			defer func() { <-trying }()
			b := failingBackend(ctx, backends, g.bounds.wait/6) // by default, a new task has five seconds to listen
			mu.Lock()
			defer mu.Unlock()
			if b != nil {
				outages = append(outages, b.outage(target.Service))
			}
		})
	}
	group.Wait()
	return append(outages, authOutages(t)...)
}

// authOutages returns the services with a forwardauth whose last call to a server outside the swarm has failed.
func authOutages(t *table) (outages []feed.Outage) {
	for _, routers := range append(slices.Collect(maps.Values(t.byHost)), t.anyHost) {
		for _, r := range routers {
			o := feed.Outage{Service: r.service.id, Auth: true}
			if a := r.service.failedAuth.Load(); a != nil && a.failing.Load() && !slices.Contains(outages, o) {
				outages = append(outages, o)
			}
		}
	}
	return outages
}

// unusedPools reports for each pool of a router whether it may never get a request, because all its routers refuse or
// redirect.
func unusedPools(t *table) map[*pool]bool {
	unused := map[*pool]bool{}
	markPools := func(routers []ranked) {
		for _, r := range routers {
			for _, p := range r.pools {
				unusedSoFar, seen := unused[p]
				unused[p] = r.MayAnswerAll() && (unusedSoFar || !seen)
			}
		}
	}
	markPools(t.anyHost)
	for _, routers := range t.byHost {
		markPools(routers)
	}
	return unused
}

// failingBackend connects to up to maxTried backends that are at least minAge old. It returns one of them if none
// works, and otherwise nil.
func failingBackend(ctx context.Context, backends []*backend, minAge time.Duration) (failing *backend) {
	tried := 0
	for _, b := range backends {
		if time.Since(b.added) < minAge || tried == maxTried {
			continue
		}
		if tried++; !b.unhealthy.Load() {
			conn, err := dial(ctx, b.network, b.address, dialTimeout)
			if err == nil {
				conn.Close()
			} else if ctx.Err() != nil {
				break
			}
			b.observe(err)
		}
		if !b.fails() {
			return nil
		}
		failing = b
	}
	return failing
}

// works reports whether the backend has accepted a connection at some time, and is not failing now.
func (b *backend) works() bool { return b.reached.Load() && !b.fails() }

// fails reports whether the last health check or the last connection has failed.
func (b *backend) fails() bool { return b.unhealthy.Load() || b.avoidUntil.Load() != 0 }

func (b *backend) outage(service string) feed.Outage {
	o := feed.Outage{Service: service, Task: b.task.Task, Port: b.upstream.Port}
	if err := b.checkErr.Load(); err != nil && b.unhealthy.Load() {
		o.Check = (*err)[:min(len(*err), feed.MaxCheckError)]
	} else {
		o.Refused = b.refused.Load()
	}
	return o
}

// hopeless reports whether all tasks fail, have never worked, and have had the given time to start.
func (m *members) hopeless(startPeriod time.Duration) bool {
	return len(m.backends) > 0 && !slices.ContainsFunc(m.backends, func(b *backend) bool {
		return b.reached.Load() || !b.fails() || time.Since(b.added) < startPeriod
	})
}

// reason says why no task has taken its request.
func (m *members) reason() string {
	i := slices.IndexFunc(m.backends, (*backend).fails)
	switch {
	case len(m.backends) == 0:
		return "The service has no running task."
	case i < 0:
		return "Too many requests are waiting for the service."
	case m.backends[i].unhealthy.Load():
		return "The service fails its health check."
	}
	return fmt.Sprintf("The service accepts no connections on port %d: it is still starting, or listens on another port.", m.backends[i].upstream.Port)
}
