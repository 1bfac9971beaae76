package gateways

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	// visitEvery is a little less than a multiple of feed.CheckInterval. A site that fails or is being deployed is visited in
	// each round.
	visitEvery, frequentVisitEvery = 28 * time.Second, 8 * time.Second
	visitsAtOnce                   = 8 // by one node
	failedVisits                   = 2 // in a row, for a site to fail
	lostVisits                     = 2 // in a row without a result, for its state to be unknown
	// A page that came within quickVisit fails if it takes slowVisit.
	quickVisit, slowVisit = time.Second, 5 * time.Second
)

// visits has the checks of sites in the leader's memory. The results with which they are compared are in the store.
type visits struct {
	mu        sync.Mutex
	byService map[string]*siteVisits
}

// siteVisits is the state of the visits of one site.
type siteVisits struct {
	assigned time.Time
	visitors map[string]bool // ids of the nodes that may report a result
	answered bool            // there is a result that says whether the site works
	failures int             // in a row
	since    time.Time       // of the first of them
	reason   string          // of the last
	// last is the last answer of a task with visitors, and lastWhole the last that was not cut short. They may be zero.
	last, lastWhole Answer
	// pending is the number of visits that were assigned since the last result, and pendingSince the time of the first.
	pending      int
	pendingSince time.Time
}

// begin records that a node is to visit the site.
func (site *siteVisits) begin(node string, now time.Time) {
	site.assigned, site.visitors[node] = now, true

	if site.pending == 0 {
		site.pendingSince = now
	}
	site.pending++
}

// note records the answer of a task with visitors.
func (site *siteVisits) note(answer Answer) {
	site.last = answer
	if !answer.isCutShort() {
		site.lastWhole = answer
	}
}

// progress returns whether a visit has shown the state of a site, and how many had no result since which time.
func (x *visits) progress(serviceID string) (answered bool, lost int, since time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()

	site := x.of(serviceID)
	return site.answered || site.failures >= failedVisits, max(site.pending-1, 0), site.pendingSince // one is under way
}

// due reports whether the site of a service has waited long enough for its next visit.
func (site *siteVisits) due(v store.View, s *cluster.Service, now time.Time) bool {
	waited := now.Sub(site.assigned).Abs()
	if waited < frequentVisitEvery {
		return false
	}

	return waited >= visitEvery || site.failures > 0 || store.History(v, s.Spec.Labels[cluster.LabelStack]).Current().Number != 0
}

// of returns the state of a site, which it adds if there is none. x.mu must be held.
func (x *visits) of(serviceID string) *siteVisits {
	if x.byService == nil {
		x.byService = map[string]*siteVisits{}
	}
	if x.byService[serviceID] == nil {
		x.byService[serviceID] = &siteVisits{visitors: map[string]bool{}}
	}

	return x.byService[serviceID]
}

// remember records the answer of a task with visitors.
func (x *visits) remember(serviceID string, answer Answer) {
	x.mu.Lock()
	defer x.mu.Unlock()

	x.of(serviceID).note(answer)
}

// lastAnswers returns the fields last and lastWhole of a site.
func (x *visits) lastAnswers(serviceID string) (last, whole Answer) {
	x.mu.Lock()
	defer x.mu.Unlock()

	site := x.of(serviceID)
	return site.last, site.lastWhole
}

// urlOf returns the URL at which a service is visited. It is "" for one without a fixed host name, and for one that sleeps
// without requests.
func urlOf(v store.View, s *cluster.Service) string {
	if s == nil || v.Routes()[s.ID] == nil || len(v.Routes()[s.ID].Upstreams) == 0 || cluster.IdleTime(s.Options()) > 0 {
		return ""
	}
	for _, u := range v.Routes()[s.ID].URLs() {
		if !strings.ContainsAny(u, "~*") { // neither a regular expression nor a wildcard
			return u
		}
	}
	return ""
}

// hostOf returns the host name in a result of urlOf, which must not be empty.
func hostOf(location string) string { return strings.Split(location, "/")[2] }

// visitOf returns the check of a site at the gateway of a node. It uses a published address if that is among reached.
func visitOf(v store.View, service, location string, n *cluster.Node, reached []cluster.NodeAddr) feed.Check {
	settings := store.GatewaySettings(v)
	c := feed.Check{Task: service, Kind: feed.CheckSite, URL: location, Addr: netip.AddrPortFrom(n.DataAddr, settings.HTTPPort)}
	if strings.HasPrefix(location, "https:") {
		c.Addr = netip.AddrPortFrom(n.DataAddr, settings.HTTPSPort)
	}

	isPublished := func(a cluster.NodeAddr) bool {
		return a.NodeID == n.ID && a.Addr.Port() == c.Addr.Port() && a.Addr != c.Addr
	}
	if i := slices.IndexFunc(reached, isPublished); i >= 0 {
		c.Addr = reached[i].Addr
	}
	return c
}

// assign returns the visits that a node should make now, for the sites that have waited longest. They go to the gateways of
// its peers. Without peers, and after a visit without a result, they go to its own. reached has the addresses
// that the node can connect to.
func (x *visits) assign(v store.View, node string, reached []cluster.NodeAddr, now time.Time) (checks []feed.Check) {
	if v.Node(node) == nil || v.Gateway() == nil {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.byService, func(id string, _ *siteVisits) bool { return v.Routes()[id] == nil })
	var due []string
	for id := range v.Routes() {
		if x.of(id).due(v, v.Service(id), now) {
			due = append(due, id)
		}
	}
	slices.SortFunc(due, func(a, b string) int { return x.byService[a].assigned.Compare(x.byService[b].assigned) })
	targets := peersOf(v, node)
	if len(targets) == 0 {
		targets = append(targets, v.Node(node))
	}
	for _, id := range due {
		// A service without a task has a problem of its own.
		if location := urlOf(v, v.Service(id)); location != "" && len(backends(v, v.Service(id))) > 0 {
			site, target := x.byService[id], targets[rand.N(len(targets))]
			if site.pending > 0 { // a firewall may shut out other nodes
				target = v.Node(node)
			}
			site.begin(node, now)

			checks = append(checks, visitOf(v, id, location, target, reached))
			if len(checks) == visitsAtOnce {
				break
			}
		}
	}
	return checks
}

// recordVisits judges the visits among the results of a node, and returns the writes to store.GoodVisits. In the check of
// a site, Task is the id of the service.
func (a *API) recordVisits(v store.View, node string, results []feed.Check, now time.Time) (changes []store.Change) {
	for _, good := range store.GoodVisits.List(v) {
		if v.Routes()[good.ID] == nil && len(changes) < visitsAtOnce { // forgets a few removed sites in each call
			changes = append(changes, store.GoodVisits.Delete(good))
		}
	}
	a.visits.mu.Lock()
	defer a.visits.mu.Unlock()
	for _, c := range results {
		site := a.visits.byService[c.Task]
		if c.Kind != feed.CheckSite || site == nil || !site.visitors[node] || c.Visit.End == feed.VisitUnreachable || c.URL != urlOf(v, v.Service(c.Task)) {
			continue
		}
		site.pending = 0
		hasTask := len(servingTasks(v, c.Task)) > 0 // or else the answer is the gateway's own
		if c.Visit.End != feed.VisitRefused && hasTask {
			site.note(Answer{URL: c.URL, Visit: c.Visit})
		}

		good := goodVisit(v, c.Task, c.URL)
		regression := compare(good, c.Visit)
		if regression == "" {
			site.answered = site.answered || good != nil || isPage(c.Visit)
			if site.failures > 0 {
				a.signal()
			}
			site.failures, changes = 0, append(changes, updateGoodVisit(v, c)...)
			continue
		}
		if site.failures++; site.failures == 1 {
			site.since = now
		}
		if c.Visit.End == feed.VisitComplete && c.Visit.Status < http.StatusInternalServerError {
			regression += " (if that is intended, run `skep gateway retry " + hostOf(c.URL) + "`)"
		}
		// If the page was removed on purpose, its good visit is deleted, so that later visits no longer count as failures.
		if site.reason = regression; removedOnPurpose(c.Visit, a.Counts(c.Task, site.since.Add(feed.CheckInterval), now)) {
			site.failures, changes = 0, append(changes, store.GoodVisits.Delete(good))
		}
		a.signal()
	}
	return changes
}

// goodVisit returns what a URL of a service has given before, or nil if it has never served a page.
func goodVisit(v store.View, service, location string) *cluster.GoodVisit {
	if good := store.GoodVisits.Get(v, service); good != nil && good.URL == location {
		return good
	}
	return nil
}

// isPage reports whether a visit has got a complete answer with a status of 2xx.
func isPage(got feed.Visit) bool { return got.End == feed.VisitComplete && got.Status/100 == 2 }

// updateGoodVisit returns the write that adds the result of a check to the site's GoodVisit. It returns nil unless the check
// has got a page, and that is the first one at its URL, the first quick one, or the first with a valid certificate.
func updateGoodVisit(v store.View, c feed.Check) []store.Change {
	if !isPage(c.Visit) {
		return nil
	}
	next := cluster.GoodVisit{ID: c.Task, URL: c.URL, Quick: c.Visit.Took < quickVisit, Certified: c.Visit.Certified}
	old := store.GoodVisits.Get(v, c.Task)
	if old == nil {
		return []store.Change{store.GoodVisits.Create(&next)}
	}
	if next.Meta = old.Meta; old.URL == next.URL {
		next.Quick, next.Certified = next.Quick || old.Quick, next.Certified || old.Certified
	}
	if next == *old {
		return nil
	}
	return []store.Change{store.GoodVisits.Update(&next)}
}

// compare says how a visit is worse than the good one, or returns "".
func compare(good *cluster.GoodVisit, got feed.Visit) string {
	if good == nil {
		return ""
	}

	var now string
	switch answer := (Answer{Visit: got}); {
	case answer.Grade() != Works:
		now = answer.Symptom()
	case !isPage(got):
		return ""
	case good.Certified && !got.Certified:
		now = "has a certificate that has expired or is for another name"
	case good.Quick && got.Took >= slowVisit:
		now = fmt.Sprintf("takes more than %v, where it took less than %v", slowVisit, quickVisit)
	default:
		return ""
	}

	return good.URL + " has worked before, and now " + now
}

// removedOnPurpose reports whether the visited page answers with 4xx while at least half of the site's requests get a page.
// For the status 404 one such request is enough, and other statuses need minFailures of them.
func removedOnPurpose(got feed.Visit, visitors cluster.RequestCounts) bool {
	enough := visitors.Served >= minFailures || visitors.Served > 0 && got.Status == http.StatusNotFound
	return got.End == feed.VisitComplete && got.Status/100 == 4 && enough && 2*visitors.Served >= visitors.Requests
}

// failure says how the visits of a site fail, or returns "". known is false until a visit has shown whether the site works.
func (x *visits) failure(v store.View, s *cluster.Service) (reason string, known bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	switch site := x.byService[s.ID]; {
	case site == nil:
		return "", false
	case site.failures >= failedVisits && goodVisit(v, s.ID, urlOf(v, s)) != nil:
		return site.reason, true
	default:
		return "", site.answered
	}
}

// forget drops the state of all sites.
func (x *visits) forget() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byService = nil
}

// acceptFailures forgets the good visits and broken pages of the failing sites with the host names, and returns
// those names.
// If rights is nil, the client has all rights.
func (a *API) acceptFailures(ctx context.Context, hosts []string, rights *cluster.ClientRights) (accepted []string, err error) {
	v := a.calls.Store.View()
	changes, accepted := forgetPages(v, hosts, rights)
	if len(changes) > 0 {
		err = a.raft.Propose(ctx, changes...)
		a.signal()
	}

	for _, good := range store.GoodVisits.List(v) {
		s := v.Service(good.ID)
		if s == nil || !slices.Contains(hosts, hostOf(good.URL)) || rights != nil && !rights.Owns(s.Spec.Labels) {
			continue
		}
		if reason, _ := a.visits.failure(v, s); reason != "" {
			accepted, err = append(accepted, hostOf(good.URL)), errors.Join(err, a.raft.Propose(ctx, store.GoodVisits.Delete(good)))
			a.signal()
		}
	}
	slices.Sort(accepted)

	return slices.Compact(accepted), err
}
