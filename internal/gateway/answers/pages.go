package answers

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"hash/maphash"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	// A page that has worked is broken after brokenErrors server errors in a row, for severalClients and over brokenTime.
	brokenErrors = 5
	brokenTime   = 30 * time.Second
	// A client is a regular of a page that has worked for it over regularTime. If the errors of a regular last as long,
	// they need no other client. A scanner tries a page and provokes its errors at once.
	regularTime = time.Minute
	// seriesMemory is how long a series is kept without a request.
	seriesMemory = 12 * time.Hour
)

// series is a series of server errors of one page.
type series struct {
	result      feed.PageResult // of the last error
	errors      int
	clients     []netip.Addr // up to severalClients
	first, last time.Time
	// regularSince is the time of the first error that a regular has got, and regularUntil that of the last.
	regularSince, regularUntil time.Time
	// known means that the swarm has known the page as broken during the series, so that any further error counts.
	known bool
}

// broken reports whether the page fails for all its clients.
func (s *series) broken() bool {
	several := len(s.clients) == severalClients && s.last.Sub(s.first) >= brokenTime
	regular := s.regularUntil.Sub(s.regularSince) >= regularTime
	affectsAll := several || regular

	return s.known || s.errors >= brokenErrors && affectsAll
}

// recentClients are the last clients for which a page has worked, the latest first.
type recentClients [severalClients]recentClient

// recentClient is small, since each page has several.
type recentClient struct {
	hash    uint32 // of its address
	since   uint32 // the Unix time of its first good answer
	regular bool
}

// add records a good answer to a client.
func (all *recentClients) add(hash uint32, now time.Time) {
	c := recentClient{hash: hash, since: uint32(now.Unix())}
	i := slices.IndexFunc(all[:], func(old recentClient) bool { return old.hash == hash })
	if i >= 0 {
		c = all[i]
	} else {
		i = len(all) - 1
	}

	c.regular = c.regular || now.Sub(time.Unix(int64(c.since), 0)) >= regularTime
	copy(all[1:], all[:i])
	all[0] = c
}

func (all recentClients) hasRegular(hash uint32) bool {
	return slices.ContainsFunc(all[:], func(c recentClient) bool { return c.hash == hash && c.regular })
}

func (t *Tally) clientHash(r *Request) uint32 { return uint32(maphash.Comparable(t.seed, r.source())) }

// sharedKey identifies the same requests as Tally.timingKey, but is equal in all gateways.
func (r *Request) sharedKey() string {
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q", r.page())))
}

// watchAnswer records an answer of a page that the swarm knows as broken, and reports whether the page is one. The
// caller holds t.mu.
func (t *Tally) watchAnswer(r *Request, status int) bool {
	if len(t.watched) == 0 {
		return false
	}

	key := r.sharedKey()
	if _, watched := t.watched[key]; !watched {
		return false
	}

	// A refusal says nothing, since the page may need a login.
	if refused := status/100 == 4; !refused {
		t.watched[key] = status < http.StatusBadRequest
	}

	return true
}

// noteError adds a server error to the series of its page, if the page has worked before. watched is the result of
// watchAnswer, and the caller holds t.mu.
func (t *Tally) noteError(r *Request, status int, watched bool, now time.Time) {
	key := t.timingKey(r)
	p, s := t.pages[key], t.series[key]
	if s == nil {
		if p.answers < quickAnswers && !watched {
			return
		}

		name := sanitize.Shorten(r.Method+" "+sanitize.Pattern(sanitize.Path(r.Path)), 100)
		s = &series{result: feed.PageResult{Key: r.sharedKey(), Name: name}, first: now}
		put(t.series, key, s)
	}

	s.errors++
	s.result.Status, s.result.Task = status, r.Task
	s.last, s.known = now, s.known || watched

	if len(s.clients) < severalClients && !slices.Contains(s.clients, r.source()) {
		s.clients = append(s.clients, r.source())
	}
	if p.clients.hasRegular(t.clientHash(r)) {
		s.regularSince, s.regularUntil = cmp.Or(s.regularSince, now), now
	}
}

// ForgetBroken forgets the series of server errors of all pages.
func (t *Tally) ForgetBroken() {
	t.mu.Lock()
	defer t.mu.Unlock()

	clear(t.series)
}

// Pages returns the watched pages that work again, and the broken ones that have failed since the last report that the
// leader has taken. Service is not set.
func (t *Tally) Pages(now time.Time) (all []feed.PageResult) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for key, works := range t.watched {
		if works {
			all = append(all, feed.PageResult{Key: key, Works: true})
		}
	}

	maps.DeleteFunc(t.series, func(_ uint64, s *series) bool { return now.Sub(s.last) > seriesMemory })
	for _, s := range t.series {
		if s.broken() && !s.last.Before(t.reported) {
			all = append(all, s.result)
		}
	}

	return all[:min(len(all), feed.MaxBrokenPages)]
}

// Watch records that the leader has taken the result of Pages(reported), and knows the pages with the keys as broken.
func (t *Tally) Watch(keys []string, reported time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()

	watched := map[string]bool{}
	for _, key := range keys[:min(len(keys), feed.MaxBrokenPages)] {
		watched[key] = t.watched[key]
	}
	t.watched, t.reported = watched, reported
}
