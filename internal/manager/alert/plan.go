package alert

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/reconcile"
	"github.com/skep-dev/skep/internal/manager/store"
)

const (
	// Ended alerts are kept for historyAge, but no more than maxHistory.
	historyAge = 7 * 24 * time.Hour
	maxHistory = 200
	// Each alert that has ended within flapWindow doubles how long the same problem must be gone, up to maxDoublings times.
	flapWindow   = 6 * time.Hour
	maxDoublings = 5
	// boardLag is how far the conditions may be behind the state.
	boardLag = 5 * time.Second
)

// sighting says when a leader has first and last seen a problem. A problem that returns within resolveDelay keeps its
// sighting.
type sighting struct{ first, last time.Time }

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
}

// plan returns the writes that bring the alerts up to date with the present problems.
func (p *planner) plan(now time.Time, v store.View, problems []problem) (todo reconcile.Todo) {
	if v.Format() < store.FormatFifth || v.Recovery() != nil || v.Cluster().InDrill() {
		return nil
	}
	x := &pass{p, now, v, delayOf(v), map[string]bool{}, map[string]*cluster.Alert{}}
	for _, a := range store.Alerts.List(v) {
		if a.Open() {
			x.open[a.Key()] = edit(a)
		}
	}
	x.observe(problems)
	if now.Sub(p.began) >= x.delay/8 { // a new leader opens no alert until the nodes have had time to report
		x.begin(problems)
	}
	var created []store.Change // written together, so that the message about a lost node lists the affected services
	for _, key := range slices.Sorted(maps.Keys(x.open)) {
		a := x.open[key]
		x.update(a)
		if old := store.Alerts.Get(v, a.ID); old == nil {
			created = append(created, store.Alerts.Create(a))
		} else if !a.Open() || a.Cause != old.Cause || !maps.Equal(a.Deliveries, old.Deliveries) {
			todo.Add(store.Alerts.Update(a))
		}
	}
	for group := range slices.Chunk(created, maxHistory) {
		todo.Add(group...)
	}
	return append(todo, expire(now, v)...)
}

// edit returns a copy of an alert that can be changed.
func edit(a *cluster.Alert) *cluster.Alert {
	c := *a
	c.Deliveries = maps.Collect(maps.All(a.Deliveries))
	return &c
}

// observe records the present problems, and forgets those that have been gone for long enough.
func (x *pass) observe(problems []problem) {
	for key, a := range x.open {
		if _, known := x.seen[key]; !known {
			x.seen[key] = sighting{a.Since, x.began} // an earlier leader has opened the alert
		}
	}
	for _, p := range problems {
		x.present[p.Key()] = true
	}
	for key, s := range x.seen {
		switch a := x.open[key]; {
		case x.now.Sub(s.last) < x.resolveDelay(key):
		case a == nil:
			delete(x.seen, key)
		case !x.present[key]:
			a.Ended = s.last // the sighting stays until the end of the alert is in the store
		}
	}
	for _, p := range problems {
		first := x.seen[p.Key()].first
		if first.IsZero() {
			first = reconcile.Sooner(p.Since, x.now)
		}
		x.seen[p.Key()] = sighting{first, x.now}
	}
}

// resolveDelay returns how long a problem must be gone before it counts as ended. The time grows if its alert has flapped.
func (x *pass) resolveDelay(key string) time.Duration {
	if x.open[key] == nil {
		return x.delay
	}
	flaps := 0
	for _, a := range store.Alerts.List(x.v) {
		if !a.Open() && x.now.Sub(a.Ended) < flapWindow && a.Key() == key {
			flaps++
		}
	}
	return x.delay << min(flaps, maxDoublings)
}

// begin opens the alerts of problems that have lasted. The problem of a service that began with the loss of a node waits for
// that node's alert, and gets it as its cause.
func (x *pass) begin(problems []problem) {
	for _, p := range problems { // the problems of nodes come first
		key := p.Key()
		if a := x.open[key]; a != nil {
			if p.updateBegan.After(a.Since.Add(boardLag)) && x.now.Sub(p.updateBegan) >= max(p.delay, boardLag) { // a later update has failed too
				// End this alert without a message; the next pass opens another in its place.
				a.Ended, a.Deliveries = x.now, map[string]cluster.Delivery{}
				x.seen[key] = sighting{x.now, x.now}
			}
			continue
		}
		due, cause := x.now.Sub(x.seen[key].first) >= p.delay, ""
		if node := x.lostWith(&p); node != "" {
			if due = x.open[node] != nil; due {
				cause = x.open[node].ID
			}
		}
		if due {
			p.Since = x.seen[key].first
			x.open[key] = &cluster.Alert{ID: x.newID(), Problem: p.Problem, Cause: cause, Deliveries: map[string]cluster.Delivery{}}
		}
	}
}

// lostWith returns the key of a lost node that may be the cause of a problem and has not been reported yet, or "".
func (x *pass) lostWith(p *problem) (key string) {
	if p.ServiceID == "" || p.Kind == kindUpdate || p.Kind == kindHook { // these failures persist when the node is back
		return ""
	}
	const detection = 30 * time.Second // how long services may fail before their node is found to be down
	for _, n := range x.v.Nodes() {
		candidate := (&cluster.Problem{Kind: kindNode, NodeID: n.ID}).Key()
		s, lost := x.seen[candidate]
		// The node is no cause if the problem is older than its loss, or if the service and its stack did not run there.
		if !lost || x.seen[p.Key()].first.Before(s.first.Add(-detection)) || !x.ranOn(n.ID, p, s.first.Add(-detection)) {
			continue
		}
		switch a := x.open[candidate]; {
		case a != nil && a.Version == 0: // this pass opens the node's alert
			return candidate
		case a == nil && x.now.Sub(s.first) < tolerant.delay(x.delay)+2*minNodeDelay+x.delay: // the node's alert is yet to open
			key = candidate // only for a limited time: a node that flaps may never get an alert
		}
	}
	return key
}

// ranOn reports whether the service of a problem, or another of its stack, had a task on a node after a time.
func (x *pass) ranOn(node string, p *problem, after time.Time) bool {
	return slices.ContainsFunc(x.v.TasksOn(node), func(t *cluster.Task) bool {
		s := x.v.Service(t.ServiceID)
		related := s != nil && (s.ID == p.ServiceID || p.Stack != "" && s.Spec.Labels[cluster.LabelStack] == p.Stack)
		return related && (!t.Status.State.Terminal() || t.Status.At.After(after))
	})
}

// update sets the deliveries that are due for an open alert, and clears its Cause once the node's alert has ended.
func (x *pass) update(a *cluster.Alert) {
	if cause := store.Alerts.Get(x.v, a.Cause); a.Version > 0 && x.present[a.Key()] && (cause == nil || !cause.Open()) {
		a.Cause = "" // the stored alert's problem outlasts the loss of the node
	}
	muted := Muted(x.v, &a.Problem, x.now)
	maps.DeleteFunc(a.Deliveries, func(id string, d cluster.Delivery) bool {
		return store.Receivers.Get(x.v, id) == nil || muted && d == cluster.DeliveryDue
	})
	for _, r := range store.Receivers.List(x.v) {
		// The message about the lost node lists this alert, but a receiver limited to stacks does not get that message.
		covered := a.Cause != "" && len(r.Stacks) == 0
		if a.Deliveries[r.ID] == "" && a.Open() && x.present[a.Key()] && receives(r, &a.Problem) && !covered && !muted {
			a.Deliveries[r.ID] = cluster.DeliveryDue
		}
	}
}

// receives reports whether a receiver gets the messages about a problem. Heartbeats get none, no receiver is told of
// its own failure, and one that is limited to stacks gets only their problems.
func receives(r *cluster.Receiver, p *cluster.Problem) bool {
	itself := p.Kind == kindReceiver && p.Name == r.Name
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
