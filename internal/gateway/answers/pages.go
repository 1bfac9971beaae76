package answers

import (
	"net/netip"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	// A page that has worked is broken after brokenErrors server errors in a row, for severalClients and over brokenTime.
	brokenErrors = 5
	brokenTime   = 30 * time.Second
	// brokenMemory is how long it stays broken without a request.
	brokenMemory = 12 * time.Hour
)

// BrokenPage is a series of server errors of one page.
type BrokenPage struct {
	// Name is the method and the pattern of the path.
	Name   string
	Status int    // of the last error
	Task   string // that gave it

	errors      int
	clients     []netip.Addr // up to severalClients
	first, last time.Time
}

// noteError adds a server error to the series of its page, if the page has worked before. timingKey is t.timingKey(r),
// and the caller holds t.mu.
func (t *Tally) noteError(r *Request, timingKey uint64, status int, now time.Time) {
	if hasWorked := t.pages[timingKey].answers >= quickAnswers; !hasWorked {
		return
	}
	b := t.broken[timingKey]
	if b == nil {
		b = &BrokenPage{Name: sanitize.Shorten(r.Method+" "+sanitize.Pattern(sanitize.Path(r.Path)), 100), first: now}
		put(t.broken, timingKey, b)
	}
	b.Status, b.Task, b.errors, b.last = status, r.Task, b.errors+1, now
	if len(b.clients) < severalClients && !slices.Contains(b.clients, r.source()) {
		b.clients = append(b.clients, r.source())
	}
}

// ForgetBroken forgets the series of server errors of all pages.
func (t *Tally) ForgetBroken() {
	t.mu.Lock()
	defer t.mu.Unlock()

	clear(t.broken)
}

// Broken returns the page that has worked and now fails for all clients, or nil. Of several, it is the one that failed last.
func (t *Tally) Broken(now time.Time) (found *BrokenPage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, b := range t.broken {
		if now.Sub(b.last) > brokenMemory {
			delete(t.broken, key)
		} else if b.errors >= brokenErrors && len(b.clients) == severalClients && b.last.Sub(b.first) >= brokenTime &&
			(found == nil || b.last.After(found.last)) {
			found = new(*b)
		}
	}
	return found
}
