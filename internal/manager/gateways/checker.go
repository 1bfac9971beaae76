package gateways

import (
	"maps"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Checker is an API that also runs the readiness check, for Admission and for revisions. It is safe for concurrent use.
type Checker struct {
	*API
	findings  findings
	surveying chan struct{} // has an element for each look of a survey that is in progress
}

// NewChecker returns a Checker, which reports closed ports on a board.
func NewChecker(api *API, board *health.Board) *Checker {
	return &Checker{API: api, findings: findings{board: board}, surveying: make(chan struct{}, surveysAtOnce)}
}

// findings is what the leader has seen of the versions that had visitors. An update that stops its tasks first has
// nothing else to be compared with.
type findings struct {
	board *health.Board

	mu        sync.Mutex
	byService map[string]serviceFindings
	closed    map[string]string // the details of health.PortClosed, by the name of the service
}

// serviceFindings is about one service. Its maps and slices are replaced, and never changed.
type serviceFindings struct {
	// accepted has the ports that have accepted connections at some time.
	accepted map[portKey]bool
	// openIn is the last version of the spec in which all ports were open.
	openIn uint64
	crawl  crawlRecord
}

// crawlRecord is the last crawl of a task that had visitors, or has got them after it.
type crawlRecord struct {
	task    string
	version uint64 // of its spec
	at      time.Time
	pages   []feed.Page
	// warnings say which pages fail or were not checked.
	warnings []string
}

func (f *findings) of(serviceID string) serviceFindings {
	f.mu.Lock()
	defer f.mu.Unlock()

	return f.byService[serviceID]
}

func (f *findings) edit(serviceID string, change func(*serviceFindings)) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.byService == nil {
		f.byService = map[string]serviceFindings{}
	}
	found := f.byService[serviceID]
	change(&found)
	f.byService[serviceID] = found
}

func (f *findings) setCrawl(serviceID string, record crawlRecord) {
	f.edit(serviceID, func(found *serviceFindings) { found.crawl = record })
}

// reportClosed sets the condition health.PortClosed of a service, or clears it if detail is empty.
func (f *findings) reportClosed(name, detail string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.closed[name] == detail {
		return
	}
	if f.closed == nil {
		f.closed = map[string]string{}
	}

	f.closed[name] = detail
	if detail == "" {
		delete(f.closed, name)
	}
	f.board.Replace(health.PortClosed, maps.Clone(f.closed))
}

func (f *findings) forget(serviceID string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	delete(f.byService, serviceID)
}

func (f *findings) forgetAll() {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.byService = nil
}
