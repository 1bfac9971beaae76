package remote

import (
	"crypto/sha256"
	"fmt"
	"maps"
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
	codeCheck                 // a call to the leader
)

// Limits of attempts to sign in.
const (
	failureBurst     = 10               // failures of a source address before it has to wait
	failureInterval  = 30 * time.Second // between its later failures
	passwordBurst    = 20               // wrong passwords of a budget
	passwordInterval = 5 * time.Minute
	codeBurst        = 10 // wrong codes of a budget
	codeInterval     = time.Hour
	maxSources       = 10_000
	maxProviderCalls = 8
	queueTimeout     = 10 * time.Second
)

// budget says whose failures an attempt counts with.
type budget struct {
	work work
	// account stands for the name that was entered, whether or not it exists. It is not used for providerCall.
	account string
	// browser is the mark of a browser in which the user has signed in before, or empty. Such a browser has a budget and
	// a queue apart from strangers, and its address does not count, so that an attacker cannot lock the user out.
	browser string
}

// key returns the same number of bytes for names of any length.
func (b budget) key() [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%d %q %q", b.work, b.account, b.browser))
}

// queue names a semaphore.
type queue struct {
	work         work
	knownBrowser bool
}

// attempts limits the failed attempts to sign in, of each source address and of each budget. The zero value is ready to use.
type attempts struct {
	mu      sync.Mutex
	sources map[netip.Prefix]*rate.Limiter
	budgets map[[sha256.Size]byte]*rate.Limiter // only those with recent failures
	running map[queue]chan struct{}
}

var (
	errTooMany        = errdefs.ErrResourceExhausted.WithMessage("too many attempts to sign in: try again in a minute")
	errTooManyForName = errdefs.ErrResourceExhausted.WithMessage(
		"too many failed attempts for this name: try again later, or in a browser in which you have signed in before")
)

// begin waits until an attempt may run. The caller calls end with its result.
func (a *attempts) begin(r *http.Request, b budget) (end func(ok bool), err error) {
	source := sourceOf(r)
	if err := a.check(source, b); err != nil {
		return nil, err
	}

	running := a.semaphore(queue{b.work, b.browser != ""})
	select {
	case running <- struct{}{}:
	case <-time.After(queueTimeout):
		return nil, errTooMany
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}

	if err := a.check(source, b); err != nil { // attempts that were queued before this one have failed
		<-running
		return nil, err
	}

	return func(ok bool) {
		if !ok {
			a.fail(source, b)
		}
		<-running
	}, nil
}

// check returns an error if a source or a budget has had too many failures.
func (a *attempts) check(source netip.Prefix, b budget) error {
	a.mu.Lock()
	defer a.mu.Unlock()

	usedUp := func(l *rate.Limiter) bool { return l != nil && l.Tokens() < 1 }
	if b.browser == "" && usedUp(a.sources[source]) {
		return errTooMany
	}
	if usedUp(a.budgets[b.key()]) {
		return errTooManyForName
	}

	return nil
}

// fail counts a failure. When maxSources is reached, the failures of all sources are forgotten. Those of budgets never
// are: they come no faster than passwords are checked, which bounds their number.
func (a *attempts) fail(source netip.Prefix, b budget) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.sources[source] == nil {
		if a.sources == nil || len(a.sources) >= maxSources {
			a.sources = map[netip.Prefix]*rate.Limiter{}
		}
		a.sources[source] = rate.NewLimiter(rate.Every(failureInterval), failureBurst)
	}
	a.sources[source].Allow()

	if b.work == providerCall {
		return
	}

	if a.budgets == nil {
		a.budgets = map[[sha256.Size]byte]*rate.Limiter{}
	}
	maps.DeleteFunc(a.budgets, func(_ [sha256.Size]byte, l *rate.Limiter) bool { return l.Tokens() >= float64(l.Burst()) })

	key := b.key()
	if a.budgets[key] == nil {
		a.budgets[key] = newBudget(b.work)
	}
	a.budgets[key].Allow()
}

func newBudget(w work) *rate.Limiter {
	if w == codeCheck {
		return rate.NewLimiter(rate.Every(codeInterval), codeBurst)
	}

	return rate.NewLimiter(rate.Every(passwordInterval), passwordBurst)
}

// semaphore returns the semaphore of a queue. Passwords and codes are checked one at a time, so that concurrent attempts
// cannot exceed a budget.
func (a *attempts) semaphore(q queue) chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.running == nil {
		a.running = map[queue]chan struct{}{}
	}
	if a.running[q] == nil {
		size := 1
		if q.work == providerCall {
			size = maxProviderCalls
		}
		a.running[q] = make(chan struct{}, size)
	}

	return a.running[q]
}

// sourceOf returns the IPv4 address of a client, or its IPv6 subnet, in which it can choose any address.
func sourceOf(r *http.Request) netip.Prefix {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // a TCP connection has one
	addr := from.Addr().Unmap()
	source, _ := addr.Prefix(min(addr.BitLen(), 64))
	return source
}
