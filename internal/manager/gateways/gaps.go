package gateways

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// A gateway is silent when two reports are missing, and that is a problem after overdueTime.
	silenceTime = 25 * time.Second
	overdueTime = 2 * time.Minute
	// maxLosses bounds coverage.losses.
	maxLosses = 360
)

// coverage says for which times the leader has the reports of the gateways. It is safe for concurrent use.
type coverage struct {
	mu     sync.Mutex
	began  time.Time          // when this manager first noticed that it leads; zero while it does not
	byNode map[string]contact // those of this term
	losses []period           // in which reports were dropped, ordered by their ends
}

// contact is the last sign of life of a gateway.
type contact struct {
	at      time.Time
	regular bool // see feed.RequestReport.Regular
}

type period struct{ from, to time.Time }

// start returns the beginning of this leader's term. The caller holds the lock.
func (c *coverage) start(now time.Time) time.Time {
	if c.began.IsZero() {
		c.began, c.byNode = now, map[string]contact{}
	}

	return c.began
}

// forget ends the term.
func (c *coverage) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.began = time.Time{}
	c.byNode, c.losses = nil, nil
}

// addReport records a report of a node's gateway.
func (c *coverage) addReport(node string, report feed.RequestReport, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.start(now)
	c.byNode[node] = contact{at: now, regular: report.Regular}

	if report.Dropped > 0 {
		// The requests would have been counted at the times of their reports.
		lost := min(time.Duration(report.Dropped), skepapi.RequestHistory/feed.ReportInterval) * feed.ReportInterval
		c.losses = append(c.losses, period{from: now.Add(-lost), to: now.Add(-feed.ReportInterval)})
		c.losses = c.losses[max(0, len(c.losses)-maxLosses):]
	}
}

// addChecks records a call of a node's daemon. It speaks for a gateway that reports only when it has requests.
func (c *coverage) addChecks(node string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.start(now)
	if !c.byNode[node].regular {
		c.byNode[node] = contact{at: now}
	}
}

// silent returns since when the serving gateways that have not reported are silent, by the ids of their nodes.
func (c *coverage) silent(v store.View, now time.Time) map[string]time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()

	began, found := c.start(now), map[string]time.Time{}
	g := v.Gateway()
	if g == nil {
		return nil
	}

	for _, n := range v.Nodes() {
		t := servingGateway(v, g, n)
		if t == nil {
			continue
		}

		// A gateway that has just started has nothing to report.
		last := slices.MaxFunc([]time.Time{c.byNode[n.ID].at, t.Status.At}, time.Time.Compare)
		if now.Sub(last) > silenceTime {
			found[n.ID] = slices.MaxFunc([]time.Time{last, began}, time.Time.Compare)
		}
	}

	return found
}

// lacks reports whether reports about a service are missing between two times.
func (c *coverage) lacks(v store.View, serviceID string, p period, now time.Time) bool {
	if s := v.Service(serviceID); s != nil && s.CreatedAt.After(p.from) {
		p.from = s.CreatedAt
	}

	for _, since := range c.silent(v, now) {
		if since.Add(feed.ReportInterval).Before(p.to) {
			return true
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	// The first reports to a leader reach back to before its election.
	if p.from.Before(c.start(now).Add(-reportTime)) {
		return true
	}

	overlaps := func(lost period) bool { return lost.to.After(p.from) && !lost.from.After(p.to) }
	return slices.ContainsFunc(c.losses, overlaps)
}

// Gaps returns the checks of gateways and sites that have no result. Only the leader may call it.
func (a *API) Gaps(v store.View) (all health.Gaps) {
	now := time.Now()
	silent := a.requests.coverage.silent(v, now)
	if v.Gateway() == nil {
		return nil
	}

	for _, n := range v.Nodes() {
		if since, is := silent[n.ID]; is {
			all = append(all, health.Gap{
				Kinds:   []health.Kind{health.Site, health.Routes, health.TaskHangs, health.Gateway},
				Subject: "the gateway of node " + n.Hostname(), Reason: "it does not report to the leader",
				Since: since, Overdue: now.Sub(since) >= overdueTime,
			})
		}
	}

	for _, good := range store.GoodVisits.List(v) {
		if gap, has := a.requests.siteGap(v, &a.visits, good, now); has {
			all = append(all, gap)
		}
	}

	if a.entryStatus(v).Pending {
		all = append(all, health.Gap{Kinds: []health.Kind{health.Entry}})
	}

	return all
}

// siteGap returns the gap of a site that has worked, if neither a check nor a visitor shows whether it still does.
func (r *requests) siteGap(v store.View, x *visits, good *cluster.GoodVisit, now time.Time) (_ health.Gap, has bool) {
	s := v.Service(good.ID)
	if !isOpenSite(v, s) || good.URL != urlOf(v, s) || len(backends(v, s)) == 0 { // it is not checked
		return health.Gap{}, false
	}

	gap := health.Gap{Kinds: []health.Kind{health.Site}, ServiceID: s.ID, Subject: "site " + hostOf(good.URL)}
	switch answered, lost, since := x.progress(s.ID); {
	case r.answersWell(s.ID, now):
		return gap, false
	case lost >= lostVisits:
		gap.Reason, gap.Since = "its checks have no result", since
		gap.Overdue = now.Sub(since) >= overdueTime
	case !answered:
		gap.Reason, gap.Since = "the leader is new, and has not checked it yet", r.coverage.since(now)
	default:
		return gap, false
	}

	return gap, true
}

// since returns the beginning of this leader's term.
func (c *coverage) since(now time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()

	return c.start(now)
}

// answersWell reports whether visitors of a service have got pages, and no errors, within overdueTime.
func (r *requests) answersWell(serviceID string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	recent := cmp.Or(r.sites[serviceID], &Site{}).Counts(now.Add(-overdueTime), now)
	return recent.Served > 0 && recent.Failed == 0
}
