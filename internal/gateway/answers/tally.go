// Package answers counts the requests by which a site is judged. It tells a failing site from a client that provokes
// errors, and a request that hangs from a long poll, by how the same page was answered before. It does no I/O and
// reads no clock.
package answers

import (
	"hash/maphash"
	"maps"
	"math"
	"net/http"
	"net/netip"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

const (
	// A page is quick if it was answered quickAnswers times, and lately within quickTime. A request for it is unanswered
	// after hangTime, or after quickTime if its client gives up.
	quickAnswers = 3
	quickTime    = 900 * time.Millisecond // below the shortest usual timeout of a monitor
	hangTime     = 5 * time.Second

	clientShare    = 10 // the most requests that a client adds to one report
	severalClients = 3  // one host often has two addresses
	failureMemory  = 10 * time.Minute
	maxEntries     = 1024 // of each map but Tally.waiting
)

// Request is a request that was sent to a task.
type Request struct {
	Client                    netip.Addr
	Method, Host, Path, Query string
	Sent                      time.Time
	Task                      string // its id
	// Hung, unless it is nil, is true while the task answers no request at all.
	Hung *atomic.Bool
}

func (r *Request) reads() bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

func (r *Request) isRoot() bool { return r.reads() && r.Path == "/" && r.Query == "" }

// page returns the parts that identify the request's page. They are the same for paths that differ only in an id at
// their end.
func (r *Request) page() [5]string {
	dir, last := path.Split(strings.TrimSuffix(r.Path, "/"))
	if !strings.ContainsAny(last, "0123456789") {
		return r.url()
	}

	return [...]string{r.Method, r.Host, dir, r.Query, "id"}
}

func (r *Request) url() [5]string { return [5]string{r.Method, r.Host, r.Path, r.Query} }

// source returns the client's address, or its /64 in IPv6.
func (r *Request) source() netip.Addr {
	if r.Client.Is6() {
		return netip.PrefixFrom(r.Client, 64).Masked().Addr()
	}
	return r.Client
}

// Tally counts the requests of one service in one gateway. It is safe for concurrent use.
type Tally struct {
	seed maphash.Seed

	mu      sync.Mutex
	waiting map[*Request]struct{}
	pages   map[uint64]page       // those that have worked, by key
	clients map[netip.Addr]counts // since the last report
	failing map[netip.Addr]streak // the clients with a failure in failureMemory
	series  map[uint64]*series    // those of pages whose last answer was a server error, by timingKey
	// watched has the pages that the swarm knows as broken, by sharedKey. The value is true if the page works again.
	watched  map[string]bool
	reported time.Time // see Watch
}

type page struct {
	answers int           // up to quickAnswers
	slowest time.Duration // shrinks with each faster answer
	worked  time.Time     // for a client without failures
	served  bool          // it has given a complete answer that was no redirect and no error
	clients recentClients
}

type counts struct {
	good, failed       int
	served, lost, slow int    // parts of good; see feed.Judged
	ordinary           int    // the part of failed that was for pages which should work
	page               uint64 // the last of those pages
}

type streak struct {
	first, last time.Time
	reported    bool
}

// NewTally returns an empty Tally.
func NewTally() *Tally {
	return &Tally{
		seed: maphash.MakeSeed(), waiting: map[*Request]struct{}{}, pages: map[uint64]page{},
		clients: map[netip.Addr]counts{}, failing: map[netip.Addr]streak{}, series: map[uint64]*series{},
	}
}

func (t *Tally) key(r *Request) uint64 { return maphash.Comparable(t.seed, r.url()) }

// timingKey is like key, but the same for paths that differ only in an id at their end.
func (t *Tally) timingKey(r *Request) uint64 { return maphash.Comparable(t.seed, r.page()) }

// Expect notes that r waits for the header of its response. Answer, Abandon or Forget must follow. A request that may
// take any time, such as an upload, needs only Answer.
func (t *Tally) Expect(r *Request) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting[r] = struct{}{}
}

// Forget drops a request that says nothing about the site.
func (t *Tally) Forget(r *Request) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.waiting, r)
}

// Abandon notes that the client has left without an answer.
func (t *Tally) Abandon(r *Request, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, waits := t.waiting[r]; waits {
		t.failIfOverdue(r, quickTime, now)
		delete(t.waiting, r)
	}
}

// Answer counts a response whose header has come at now. A late one is counted although its request has counted as
// unanswered.
func (t *Tally) Answer(r *Request, status int, now time.Time) {
	key, timingKey, client := t.key(r), t.timingKey(r), r.source()
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.waiting, r)
	p, known := t.pages[key]
	watched := t.watchAnswer(r, status)
	if status >= http.StatusInternalServerError {
		hasWorked := known || watched
		t.fail(r, r.isRoot() || hasWorked && r.reads(), now)
		t.noteError(r, status, watched, now)
		return
	}
	delete(t.series, timingKey)
	c := t.clients[client]
	if c.good++; status < http.StatusMultipleChoices || status == http.StatusNotModified {
		c.served, p.served = c.served+1, true
	} else if p.served {
		c.lost++
	}
	if r.reads() && now.Sub(r.Sent) >= hangTime {
		c.slow++
	}
	put(t.clients, client, c)
	if status >= http.StatusBadRequest && !known {
		return
	}
	if _, fails := t.failing[client]; !fails {
		p.worked = now
	}
	if timingKey != key {
		put(t.pages, key, p)
		p = t.pages[timingKey]
	}
	decay := p.slowest / 256 // a long poll can have many quick answers in a row
	if r.isRoot() {
		decay = p.slowest / 4
	}
	p.answers, p.slowest = min(p.answers+1, quickAnswers), max(p.slowest-decay, now.Sub(r.Sent))
	if status < http.StatusBadRequest {
		p.clients.add(t.clientHash(r), now)
	}
	put(t.pages, timingKey, p)
}

// failIfOverdue counts a request as unanswered if it has waited for limit, and far longer than its page takes.
func (t *Tally) failIfOverdue(r *Request, limit time.Duration, now time.Time) {
	p, hung := t.pages[t.timingKey(r)], r.Hung != nil && r.Hung.Load()
	quick := r.reads() && p.answers == quickAnswers && p.slowest < quickTime
	if (quick || hung || r.isRoot()) && now.Sub(r.Sent) >= max(limit, 3*p.slowest) {
		delete(t.waiting, r)
		t.fail(r, true, now)
	}
}

func (t *Tally) fail(r *Request, ordinary bool, now time.Time) {
	client := r.source()
	c, s := t.clients[client], t.failing[client]
	if c.failed++; ordinary {
		c.ordinary, c.page = c.ordinary+1, t.key(r)
	}
	if s.last = now; s.first.IsZero() {
		s.first = now
	}
	put(t.clients, client, c)
	put(t.failing, client, s)
}

// Report returns the requests that count since its last call, including those that hang.
func (t *Tally) Report(now time.Time) (sum feed.Judged) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for r := range t.waiting {
		t.failIfOverdue(r, hangTime, now)
	}
	maps.DeleteFunc(t.failing, func(_ netip.Addr, s streak) bool { return now.Sub(s.last) > failureMemory })
	affected := 0
	for _, c := range t.clients {
		affected += min(c.failed, 1)
	}
	for client, c := range t.clients {
		if c.failed > 0 && affected < severalClients {
			credible := t.credibleFailures(client, c, now)
			sum.Doubtful += uint16(min(c.failed-credible, clientShare))
			c.failed = credible
		}
		good := c.good
		if all := c.good + c.failed; all > clientShare {
			c.failed = (c.failed*clientShare + all/2) / all
			good = clientShare - c.failed
		}
		share := func(n int) uint16 { return uint16(math.Ceil(float64(n*good) / float64(max(c.good, 1)))) }
		sum.Good, sum.Failed = sum.Good+uint16(good), sum.Failed+uint16(c.failed)
		sum.Served, sum.Lost, sum.Slow = sum.Served+share(c.served), sum.Lost+share(c.lost), sum.Slow+share(c.slow)
	}
	clear(t.clients)
	return sum
}

// credibleFailures returns how many failures of a client count while few others fail.
func (t *Tally) credibleFailures(client netip.Addr, c counts, now time.Time) int {
	s, worked := t.failing[client], t.pages[c.page].worked
	worksForOthers := worked.After(s.first) && now.Sub(worked) < failureMemory
	switch {
	case c.ordinary > 0 && !worksForOthers:
		return c.ordinary
	case len(t.failing) >= severalClients && !s.reported: // the visitors of a quiet site fail one after the other
		s.reported = true
		put(t.failing, client, s)
		return 1
	}
	return 0
}

// put sets an entry, and drops a random one if the map is too large.
func put[K comparable, V any](m map[K]V, key K, value V) {
	if m[key] = value; len(m) > maxEntries {
		for victim := range m {
			delete(m, victim)
			return
		}
	}
}
