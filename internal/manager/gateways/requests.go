package gateways

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// requests adds up the reports of the gateways in the leader's memory. A service takes about 100 bytes for each minute
// of skepapi.RequestHistory in which it had a request.
type requests struct {
	mu         sync.Mutex
	byService  map[string][]minute // the oldest first
	sites      map[string]*Site    // by service id
	lastReport map[string]uint64   // its ID, by node
	lastPrune  time.Time           // the minute of the last pruning

	coverage coverage // has a lock of its own
}

type minute struct {
	start time.Time
	feed.Requests
}

func (a *API) registerRequests(t *calls.Table) {
	calls.Register(t, nodeapi.GatewayCalls+feed.CallRequests, calls.LeaderOnly, a.takeReport)
}

func (a *API) takeReport(
	ctx context.Context, call nodeapi.GatewayCall[feed.RequestReport],
) (feed.RequestAnswer, error) {
	report, now := call.Body, time.Now()
	if len(report.Pages) > feed.MaxReportedPages {
		return feed.RequestAnswer{}, errs.Invalidf("a gateway may report at most %d pages", feed.MaxReportedPages)
	}
	if err := a.requests.add(a.calls.Store.View(), call.Node, report, now); err != nil {
		return feed.RequestAnswer{}, err
	}

	a.requests.coverage.addReport(call.Node, report, now)
	for _, counts := range report.Services {
		if counts.Failed > 0 {
			a.signal()
		}
	}

	answer, changes := a.requests.updatePages(a.calls.Store.View(), report.Pages, now)
	if len(changes) == 0 {
		return answer, nil
	}

	defer a.signal()
	return answer, a.raft.Propose(ctx, changes...) // after an error, the gateway repeats its news of pages
}

// add counts a report for the present minute. It skips services without routes.
func (r *requests) add(v store.View, node string, report feed.RequestReport, now time.Time) error {
	if len(report.Services) > feed.MaxReported {
		return errs.Invalidf("a gateway may report the requests of at most %d services at once", feed.MaxReported)
	}
	routes, start := v.Routes(), now.Truncate(time.Minute)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byService == nil {
		r.byService, r.sites, r.lastReport = map[string][]minute{}, map[string]*Site{}, map[string]uint64{}
	}
	if r.lastReport[node] == report.ID { // a repeated call
		return nil
	}
	r.lastReport[node] = report.ID
	if !r.lastPrune.Equal(start) {
		r.prune(v, start)
	}
	for id, counts := range report.Services {
		if routes[id] == nil {
			continue
		}
		if r.sites[id] == nil {
			r.sites[id] = &Site{}
		}
		r.sites[id].Add(now, cluster.RequestCounts{
			Requests: uint64(counts.Good) + uint64(counts.Failed), Failed: uint64(counts.Failed),
			Served: uint64(counts.Served), Lost: uint64(counts.Lost), Slow: uint64(counts.Slow), Doubtful: uint64(counts.Doubtful),
		})
		if counts.Doubtful > 0 {
			r.sites[id].addDoubtful(now, uint64(counts.Doubtful), hasBaseline(v, v.Service(id)))
		}
		minutes := r.byService[id]
		if len(minutes) == 0 || !minutes[len(minutes)-1].start.Equal(start) {
			minutes = append(minutes, minute{start: start})
			r.byService[id] = minutes
		}
		sum := &minutes[len(minutes)-1]
		sum.Cut += counts.Cut
		for i, n := range counts.Classes {
			sum.Classes[i] += n
		}
		for i, n := range counts.Durations {
			sum.Durations[i] += n
		}
	}
	return nil
}

// hasBaseline reports whether a service is in a revision that is carried out or watched, and gave good answers before that.
func hasBaseline(v store.View, s *cluster.Service) bool {
	order := store.History(v, s.Spec.Labels[cluster.LabelStack]).Current().Order
	if order == nil {
		return false
	}

	return sample{RequestCounts: cmp.Or(order.Watched[s.Spec.Name].Baseline, order.Before[s.Spec.Name].Baseline)}.hasGood()
}

// prune drops old minutes, and the services and nodes that are gone. The caller holds the lock.
func (r *requests) prune(v store.View, now time.Time) {
	r.lastPrune = now
	maps.DeleteFunc(r.lastReport, func(node string, _ uint64) bool { return v.Node(node) == nil })
	maps.DeleteFunc(r.sites, func(id string, _ *Site) bool { return v.Service(id) == nil })
	for id, minutes := range r.byService {
		r.byService[id] = slices.DeleteFunc(minutes, func(m minute) bool { return !m.within(skepapi.RequestHistory, now) })
		if len(r.byService[id]) == 0 || v.Service(id) == nil {
			delete(r.byService, id)
		}
	}
}

// within reports whether the minute began in the period before now. One in the future, after the clock was set back,
// does not count.
func (m minute) within(period time.Duration, now time.Time) bool {
	return !m.start.After(now) && now.Sub(m.start) < period
}

// of returns the requests of a service, or nil if it has had none.
func (r *requests) of(service string, now time.Time) *skepapi.ServiceRequests {
	r.mu.Lock()
	defer r.mu.Unlock()
	minutes := r.byService[service]
	hour := summarize(minutes, skepapi.RequestHistory, now)
	if hour.Count == 0 && hour.Cut == 0 {
		return nil
	}
	return &skepapi.ServiceRequests{Recent: summarize(minutes, skepapi.RecentRequests, now), Hour: hour}
}

// Counts returns the requests of a service that gateways have reported after from and not after to, each up to ten
// seconds after it ended. Only the leader knows any, for skepapi.RequestHistory. If reports of that period are missing,
// the result is Incomplete.
func (a *API) Counts(serviceID string, from, to time.Time) cluster.RequestCounts {
	incomplete := a.lacksReports(serviceID, period{from, to})

	a.requests.mu.Lock()
	defer a.requests.mu.Unlock()
	counts := cmp.Or(a.requests.sites[serviceID], &Site{}).Counts(from, to)
	counts.Incomplete = incomplete

	return counts
}

// Baseline returns the requests of a service with which those after a deploy are compared; see Site.Baseline. If
// reports of that hour are missing, the result is Incomplete.
func (a *API) Baseline(serviceID string, deploy time.Time) cluster.RequestCounts {
	incomplete := a.lacksReports(serviceID, period{deploy.Add(-skepapi.RequestHistory), deploy})

	a.requests.mu.Lock()
	defer a.requests.mu.Unlock()
	counts := cmp.Or(a.requests.sites[serviceID], &Site{}).Baseline(deploy)
	counts.Incomplete = incomplete

	return counts
}

func (a *API) lacksReports(serviceID string, p period) bool {
	return !a.raft.IsLeader() || a.requests.coverage.lacks(a.calls.Store.View(), serviceID, p, time.Now())
}

// failure says how the requests of a service fail, or returns "". alerted is what an open alert says, which holds for a new
// leader until it sees a good answer.
func (r *requests) failure(v store.View, s *cluster.Service, alerted string, now time.Time) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	site, page := cmp.Or(r.sites[s.ID], &Site{}), pageFailure(v, s)

	c, failing := site.Failing(now)
	if failing && !repaired(v, s, site, now) {
		share := fmt.Sprintf("%d%% of its recent requests got a status of 5xx or no answer", 100*c.Failed/c.Requests)
		return strings.TrimSuffix(share+"; "+page, "; ")
	}

	if failing || slices.ContainsFunc(site.samples, sample.hasGood) {
		return page
	}

	return cmp.Or(page, alerted)
}

// repaired reports whether a deploy has changed a service and found that it serves, and no request has failed since. A quiet
// site may get no good answer for hours.
func repaired(v store.View, s *cluster.Service, site *Site, now time.Time) bool {
	live := store.History(v, s.Spec.Labels[cluster.LabelStack]).Live()
	changed := live.Phase.Serves() && !s.UpdatedAt.Before(live.Started())
	reported := live.Settled().Add(reportTime)

	return changed && now.After(reported) && site.Counts(reported, now).Failed == 0
}

// excuse makes the judgement of a site ignore its past requests, and those that gateways report within reportTime. It is
// called when a gateway begins to avoid a task that hangs, which removes the cause of their failures.
func (r *requests) excuse(service string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if site := r.sites[service]; site != nil {
		site.excused = now.Add(reportTime)
	}
}

func (r *requests) forgetSites() {
	r.coverage.forget()

	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.sites)
}

// summarize adds up the minutes of the period before now.
func summarize(minutes []minute, period time.Duration, now time.Time) (s skepapi.RequestSummary) {
	var histogram [len(feed.DurationBounds) + 1]uint64
	for _, m := range minutes {
		if !m.within(period, now) {
			continue
		}
		s.ClientErrors += uint64(m.Classes[3]) // 4xx
		s.ServerErrors += uint64(m.Classes[4]) // 5xx
		s.Cut += uint64(m.Cut)
		for i, n := range m.Durations {
			histogram[i] += uint64(n)
			s.Count += uint64(n)
		}
	}
	percentile := func(percent uint64) (bound time.Duration) {
		var below uint64
		for i, seconds := range feed.DurationBounds {
			bound = time.Duration(seconds * float64(time.Second))
			if below += histogram[i]; below*100 >= s.Count*percent {
				return bound
			}
		}
		return -bound // longer than the last bound; see skepapi.RequestSummary
	}
	if s.Count > 0 {
		s.Median, s.P95, s.P99 = percentile(50), percentile(95), percentile(99)
	}
	return s
}
