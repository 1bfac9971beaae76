package remote

import (
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/time/rate"
)

// work is what an attempt to sign in costs a manager before the client is known.
type work int

const (
	passwordCheck work = iota // a core for a quarter of a second
	providerCall              // connections to the OpenID provider
)

// Limits of attempts to sign in.
const (
	failureBurst    = 10               // failures of a source address before it has to wait
	failureInterval = 30 * time.Second // between its later failures
	maxSources      = 10_000
	queueTimeout    = 10 * time.Second
)

// attempts limits the attempts to sign in. Failures count for the source address and not for the name, so that an
// attacker cannot lock a user out. The zero value is ready to use.
type attempts struct {
	mu       sync.Mutex
	failures map[netip.Prefix]*rate.Limiter
	running  map[work]chan struct{}
}

var errTooMany = errdefs.ErrResourceExhausted.WithMessage("too many attempts to sign in: try again in a minute")

// begin waits until an attempt may run. The caller calls end with its result.
func (a *attempts) begin(r *http.Request, w work) (end func(ok bool), err error) {
	failures, running := a.limits(sourceOf(r), w)
	if failures.Tokens() < 1 {
		return nil, errTooMany
	}
	select {
	case running <- struct{}{}:
	case <-time.After(queueTimeout):
		return nil, errTooMany
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	if failures.Tokens() < 1 { // attempts that were queued before this one have failed
		<-running
		return nil, errTooMany
	}
	return func(ok bool) {
		if !ok {
			failures.Allow() // takes a token: only failures use up the limit
		}
		<-running
	}, nil
}

// limits returns the rate limiter for the failures of a source, and the semaphore of a kind of work. When maxSources is
// reached, the failures of all sources are forgotten.
func (a *attempts) limits(source netip.Prefix, w work) (*rate.Limiter, chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.running == nil {
		a.running = map[work]chan struct{}{passwordCheck: make(chan struct{}, 1), providerCall: make(chan struct{}, 8)}
	}
	if a.failures[source] == nil {
		if a.failures == nil || len(a.failures) >= maxSources {
			a.failures = map[netip.Prefix]*rate.Limiter{}
		}
		a.failures[source] = rate.NewLimiter(rate.Every(failureInterval), failureBurst)
	}
	return a.failures[source], a.running[w]
}

// sourceOf returns the IPv4 address of a client, or its IPv6 subnet, in which it can choose any address.
func sourceOf(r *http.Request) netip.Prefix {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // a TCP connection has one
	addr := from.Addr().Unmap()
	source, _ := addr.Prefix(min(addr.BitLen(), 64))
	return source
}
