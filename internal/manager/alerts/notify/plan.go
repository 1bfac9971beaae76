package notify

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// Ended alerts are kept for historyAge, but no more than maxHistory.
	historyAge = 7 * 24 * time.Hour
	maxHistory = 200
	// Each alert that has ended within flapWindow doubles how long the same problem must be gone, up to maxDoublings times.
	flapWindow   = 6 * time.Hour
	maxDoublings = 5
	// repeatEvery is the time between the messages about an open alert.
	repeatEvery = 7 * 24 * time.Hour
	// boardLag is how far the conditions may be behind the state.
	boardLag = 5 * time.Second
	// verdictTime is how long after its site a deploy fails, unless it is watched.
	verdictTime = 100 * time.Second
	// recoveryTime is how long a consequence may take to end after its cause.
	recoveryTime = time.Minute
)

// sighting says when a leader has first and last seen a problem. A problem that returns within resolveDelay keeps its
// sighting.
type sighting struct {
	first, last time.Time
	problem     problems.Found // as last seen; zero if only an earlier leader saw it
	// hidden is when the check that would find the problem last had no result.
	hidden time.Time
}

// goneFor returns for how long checks have shown that the problem is gone.
func (s sighting) goneFor(now time.Time) time.Duration {
	return min(now.Sub(s.last), now.Sub(s.hidden))
}

// planner opens and ends alerts during one term of a leader.
type planner struct {
	began time.Time
	newID func() string
	seen  map[string]sighting // by the key of the problem
}

// pass is the state of one call of planner.plan.
type pass struct {
	*planner
	now     time.Time
	v       store.View
	delay   time.Duration
	present map[string]bool           // by key
	open    map[string]*cluster.Alert // by key; copies that the pass may change
	opened  map[string]*cluster.Alert // those that this pass opens, by id
	// replaced has the alerts that this pass ends for a later failure, by id. They are no longer in open.
	replaced map[string]*cluster.Alert
}

// plan returns the writes that bring the alerts up to date with the present problems.
func (p *planner) plan(now time.Time, v store.View, found []problems.Found, gaps health.Gaps) (todo reconcile.Todo) {
	if v.Cluster() == nil || v.Recovery() != nil || v.Cluster().InDrill() {
		return nil
	}
	x := &pass{
		planner: p, now: now, v: v, delay: problems.DelayOf(v), present: map[string]bool{},
		open: map[string]*cluster.Alert{}, opened: map[string]*cluster.Alert{}, replaced: map[string]*cluster.Alert{},
	}
	for _, a := range store.Alerts.List(v) {
		if a.Open() {
			x.open[a.Key()] = edit(a)
		}
	}
	found = slices.DeleteFunc(found, func(p problems.Found) bool { return p.Severity == skepapi.SeverityNote })
	x.observe(found, gaps)
	if now.Sub(p.began) >= x.delay/8 { // a new leader opens no alert until the nodes have had time to report
		x.replace(found)
		x.begin(found)
	}
	var created []store.Change // written together, so that the message about a cause lists its consequences
	for _, id := range slices.Sorted(maps.Keys(x.replaced)) {
		created = append(created, store.Alerts.Update(x.replaced[id]))
	}
	for _, key := range slices.Sorted(maps.Keys(x.open)) {
		a := x.open[key]
		x.update(a)
		if old := store.Alerts.Get(v, a.ID); old == nil {
			created = append(created, store.Alerts.Create(a))
		} else if !a.Open() || a.Cause != old.Cause || a.Repeats != old.Repeats || !maps.Equal(a.Deliveries, old.Deliveries) {
			x.refresh(a)
			todo.Add(store.Alerts.Update(a))
		}
	}
	for group := range slices.Chunk(created, maxHistory) {
		todo.Add(group...)
	}
	if a := x.rebooted(); a != nil {
		todo.Add(store.Alerts.Create(a))
	}
	for _, a := range x.pushes() {
		todo.Add(store.Alerts.Create(a))
	}
	return append(todo, expire(now, v)...)
}

// edit returns a copy of an alert that can be changed.
func edit(a *cluster.Alert) *cluster.Alert {
	c := *a
	c.Deliveries = maps.Collect(maps.All(a.Deliveries))
	return &c
}

// refresh gives an open alert the present words of its problem, since a message may be due long after the alert began.
func (x *pass) refresh(a *cluster.Alert) {
	if p := x.seen[a.Key()].problem; a.Open() && x.present[a.Key()] && !isLaterFailure(p, a) {
		a.Title, a.Reason, a.Advice = p.Title, p.Reason, p.Advice
	}
}

// isLaterFailure reports whether a problem is about another update, deploy or commit than its open alert.
func isLaterFailure(p problems.Found, a *cluster.Alert) bool {
	return p.Attempt.After(a.Since.Add(boardLag))
}

// observe records the present problems, and forgets those that have been gone for long enough. The problem of an
// open alert is not gone while its check has no result.
func (x *pass) observe(found []problems.Found, gaps health.Gaps) {
	for key, a := range x.open {
		if _, known := x.seen[key]; !known {
			x.seen[key] = sighting{first: a.Since, last: x.began} // an earlier leader has opened the alert
		}

		if problems.Hidden(x.v, gaps, &a.Problem) {
			s := x.seen[key]
			s.hidden = x.now
			x.seen[key] = s
		}
	}
	for _, p := range found {
		x.present[p.Key()] = true
	}
	for key, s := range x.seen {
		switch a := x.open[key]; {
		case s.goneFor(x.now) < x.resolveDelay(key):
		case a == nil:
			delete(x.seen, key)
		case !x.present[key] && !x.wouldMislead(a, found):
			a.Ended = s.last // the sighting stays until the end of the alert is in the store
		}
	}
	for _, p := range found {
		first := x.seen[p.Key()].first
		if first.IsZero() {
			first = reconcile.Sooner(p.Since, x.now)
		}
		x.seen[p.Key()] = sighting{first: first, last: x.now, problem: p}
	}
}

// wouldMislead reports whether resolving an alert now would suggest that its stack works. That is so if the alert is about a
// deploy, and a site of that stack fails but has no alert of its own yet.
func (x *pass) wouldMislead(a *cluster.Alert, found []problems.Found) bool {
	return aboutDeploy(a) && slices.ContainsFunc(found, func(site problems.Found) bool {
		return site.Is(health.Site) && site.Stack == a.Stack && x.open[site.Key()] == nil
	})
}

// aboutDeploy reports whether an alert is that of a failed deploy or commit.
func aboutDeploy(a *cluster.Alert) bool {
	return a.Kind == health.Deploy.Alert() || a.Kind == health.Commit.Alert()
}

// resolveDelay returns how long a problem must be gone before it counts as ended. The time grows if its alert has flapped.
// Deploys do not flap: each failure gets its own message anyway.
func (x *pass) resolveDelay(key string) time.Duration {
	if a := x.open[key]; a == nil || aboutDeploy(a) {
		return x.delay
	}
	flaps := 0
	for _, a := range store.Alerts.List(x.v) {
		if !a.Open() && x.now.Sub(a.Ended) < flapWindow && a.Key() == key {
			flaps++
		}
	}
	return max(x.delay<<min(flaps, maxDoublings), health.Kind(x.open[key].Kind).Rule().Detection)
}

// replace ends the alerts whose update, deploy or commit was followed by another that has failed too.
// Only webhooks are told of that end, since programs keep track of ids and people would take it for a repair.
// The new failure is due in the same pass: after a quick correction, receivers would otherwise get no news of either.
func (x *pass) replace(found []problems.Found) {
	for _, p := range found {
		if a := x.open[p.Key()]; a != nil && isLaterFailure(p, a) && x.now.Sub(p.Attempt) >= max(p.Delay, boardLag) {
			a.Ended, a.Replaced = x.now, true
			maps.DeleteFunc(a.Deliveries, func(id string, d cluster.Delivery) bool {
				r := store.Receivers.Get(x.v, id)
				return r == nil || r.Type != cluster.ReceiverWebhook || d != cluster.DeliveryTold
			})
			x.replaced[a.ID] = a
			x.seen[p.Key()] = sighting{first: x.now.Add(-p.Delay), last: x.now, problem: p}
			delete(x.open, p.Key())
		}
	}
}

// begin opens the alerts of problems that have lasted. A consequence waits for the alert of its cause, and opens with it.
func (x *pass) begin(found []problems.Found) {
	// A node that comes and goes remains a cause, but only for a limited time, since it may never get an alert.
	for _, key := range slices.Sorted(maps.Keys(x.seen)) {
		s := x.seen[key]
		if !x.present[key] && x.open[key] == nil && s.problem.Is(health.NodeDown) && x.now.Sub(s.first) < s.problem.Delay+2*x.delay {
			found = append(found, s.problem)
		}
	}
	for i, p := range found {
		found[i].Since = x.seen[p.Key()].first
		if p.Attempt.After(found[i].Since) { // the sighting began with an earlier failure, and only the latest gets a message
			found[i].Since = p.Attempt
		}
	}
	problems.Explain(x.v, found)
	due := map[string]bool{}
	for _, p := range found {
		if x.open[p.Key()] == nil && x.now.Sub(p.Since) >= p.Delay {
			due[p.Key()] = true
			// A cause that was found late does not delay the message, unless it is often planned.
			if cause := x.seen[p.Cause].problem; cause.Delay <= p.Delay && !cause.Is(health.NodeDown) {
				due[p.Cause] = true
			}
		}
	}
	for _, p := range found {
		if x.open[p.Key()] == nil && p.Cause == "" && due[p.Key()] && x.present[p.Key()] {
			x.openAlert(p, x.forerunner(p, found))
		}
	}
	for _, p := range found {
		if cause := x.open[p.Cause]; cause != nil && cause.Open() && x.open[p.Key()] == nil {
			x.openAlert(p, cause.ID)
		}
	}
}

// forerunner returns the id of an alert that has just reported why a deploy fails, or "". With a short delay, a dead site
// is sent before the verdict on its deploy.
func (x *pass) forerunner(p problems.Found, found []problems.Found) string {
	for _, c := range found {
		a := x.open[c.Key()]
		if p.Is(health.Deploy) && !p.Undone && c.Cause == p.Key() && a != nil && a.Cause == "" && p.Since.Sub(c.Since) <= verdictTime {
			return a.ID
		}
	}
	return ""
}

func (x *pass) openAlert(p problems.Found, cause string) {
	a := &cluster.Alert{ID: x.newID(), Problem: p.Problem, Cause: cause, Deliveries: map[string]cluster.Delivery{}}
	x.open[p.Key()], x.opened[a.ID] = a, a
}

// outlastsRollback reports whether the problem of a service is still there when the rollback of its cause should have
// ended it.
func (x *pass) outlastsRollback(a *cluster.Alert, cause problems.Found) bool {
	return cause.Undone && a.ServiceID != "" && x.now.Sub(a.Since) >= x.delay+recoveryTime && x.now.Sub(cause.Attempt) >= recoveryTime
}

// update sets the deliveries that are due for an open alert, and clears its Cause once that alert has ended.
func (x *pass) update(a *cluster.Alert) {
	cause := cmp.Or(x.opened[a.Cause], x.replaced[a.Cause], store.Alerts.Get(x.v, a.Cause))
	if cause != nil && !cause.Open() && x.open[cause.Key()] != nil && x.present[a.Key()] { // the alert of a second failure has replaced it
		cause = x.open[cause.Key()]
		a.Cause = cause.ID
	}
	over := cause == nil || !cause.Open() && x.now.Sub(cause.Ended) >= recoveryTime
	if x.present[a.Key()] && (over || x.outlastsRollback(a, x.seen[cause.Key()].problem)) {
		a.Cause = "" // the stored alert's problem outlasts its cause
	}
	if cause != nil && cause.ServiceID != "" && a.ServiceID != "" && cause.ServiceID != a.ServiceID && len(cause.Deliveries) == 0 &&
		Muted(x.v, &cause.Problem, x.now) {
		a.Cause = "" // the mute of one service does not cover another
	}
	muted := Muted(x.v, &a.Problem, x.now)
	maps.DeleteFunc(a.Deliveries, func(id string, d cluster.Delivery) bool {
		return store.Receivers.Get(x.v, id) == nil || muted && d == cluster.DeliveryDue && a.Repeats == 0
	})
	if last := cmp.Or(a.RepeatedAt, a.CreatedAt); !last.IsZero() && x.now.Sub(last) >= repeatEvery && a.Open() && x.present[a.Key()] && !muted {
		a.Repeats, a.RepeatedAt = a.Repeats+1, x.now.UTC()
		for id := range a.Deliveries {
			a.Deliveries[id] = cluster.DeliveryDue
		}
	}
	if isLaterFailure(x.seen[a.Key()].problem, a) { // see replace
		return
	}
	for _, r := range store.Receivers.List(x.v) {
		// The message about the cause stands for this alert, but a receiver limited to stacks may not get that message.
		covered := a.Cause != "" && cause != nil && (receives(r, &cause.Problem) || x.getsSibling(r, a))
		if a.Deliveries[r.ID] == "" && a.Open() && x.present[a.Key()] && receives(r, &a.Problem) && !covered && !muted {
			a.Deliveries[r.ID] = cluster.DeliveryDue
		}
	}
}

// getsSibling reports whether a receiver gets the message about another consequence of an alert's cause.
func (x *pass) getsSibling(r *cluster.Receiver, a *cluster.Alert) bool {
	for _, other := range x.open {
		if siblings(a, other) && other.Open() && other.Deliveries[r.ID] != "" {
			return true
		}
	}
	return false
}

// siblings reports whether two alerts of one stack have the same cause.
func siblings(a, b *cluster.Alert) bool {
	return a.Cause != "" && a.Cause == b.Cause && a.Stack == b.Stack && a.ID != b.ID
}

// receives reports whether a receiver gets the messages about a problem. Heartbeats get none, no receiver is told of
// its own failure, and one that is limited to stacks gets only their problems.
func receives(r *cluster.Receiver, p *cluster.Problem) bool {
	itself := p.Kind == health.Receiver.Alert() && p.Name == r.Name
	return r.Type != cluster.ReceiverHeartbeat && !itself && (len(r.Stacks) == 0 || slices.Contains(r.Stacks, p.Stack))
}

// Muted reports whether a mute holds back the alert of a problem.
func Muted(v store.View, p *cluster.Problem, now time.Time) bool {
	return slices.ContainsFunc(store.Mutes.List(v), func(m *cluster.Mute) bool { return m.Covers(p, now) })
}

// expire deletes mutes that are over and old alerts. Beyond maxHistory, those without pending deliveries go first.
func expire(now time.Time, v store.View) (todo reconcile.Todo) {
	for _, m := range store.Mutes.List(v) {
		if !now.Before(m.Until) {
			todo.Add(store.Mutes.Delete(m))
		}
	}
	ended := slices.DeleteFunc(slices.Clone(store.Alerts.List(v)), (*cluster.Alert).Open)
	if len(ended) > maxHistory {
		slices.SortStableFunc(ended, func(a, b *cluster.Alert) int {
			return cmp.Or(min(len(b.Deliveries), 1)-min(len(a.Deliveries), 1), b.Ended.Compare(a.Ended))
		})
	}
	for i, a := range ended {
		if i >= maxHistory || now.Sub(a.Ended) > historyAge {
			todo.Add(store.Alerts.Delete(a))
		}
	}
	return todo
}
