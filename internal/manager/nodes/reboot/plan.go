// Package reboot takes nodes through their reboots, one at a time. It only writes Node.Reboot: other loops take the node
// out of DNS and move its tasks, and package dispatch sends it the order. A new leader goes on from the stored phase.
package reboot

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	// phaseTime is how long each phase after the queue may take.
	phaseTime = 15 * time.Minute
	// queueTime is how long a requested reboot waits without progress, so that it does not happen days later.
	queueTime = time.Hour
	// reportTime is the least time of a phase, in which the node and the other loops react to it.
	reportTime = 3 * time.Second
	// windowSettle is the pause between two nodes in the window, and minInterval that between two reboots of one.
	windowSettle = 5 * time.Minute
	minInterval  = 24 * time.Hour
)

// Plan returns the writes, and the time of the next check. leader is the id of the leader's node.
func Plan(now time.Time, v store.View, leader string, problems func() []skepapi.ProblemStatus) (todo reconcile.Todo, again time.Time) {
	c := v.Cluster()
	if c == nil || c.Spec == nil {
		return nil, again
	}
	p := &planner{now: now.UTC(), v: v, leader: leader, problems: sync.OnceValue(problems)}
	p.open = labels.Parse(c.Spec.Labels).RebootWindow.Contains(now) && !c.Drill
	nodes := v.Nodes()
	for _, n := range nodes {
		p.survey(n)
	}
	if p.current == nil && p.queued == 0 && !p.open {
		return nil, again
	}
	var changes []store.Change
	for _, old := range Order(nodes, leader) {
		n := *old
		if p.step(&n); !reflect.DeepEqual(n.Reboot, old.Reboot) {
			changes = append(changes, store.Nodes.Update(&n))
		}
	}
	if len(changes) > 0 {
		todo.Add(changes...)
	}
	if p.current != nil || p.queued > 0 { // tasks, backups and problems do not wake the loop
		again = now.Add(time.Second)
	}
	return todo, again
}

// Order returns nodes in the order of their reboots: workers, managers, the leader.
func Order(nodes []*cluster.Node, leader string) []*cluster.Node {
	rank := func(n *cluster.Node) int {
		return slices.Index([]bool{n.Manager == nil, n.ID != leader, true}, true)
	}
	return slices.SortedFunc(slices.Values(nodes), func(a, b *cluster.Node) int {
		return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Hostname(), b.Hostname()), cmp.Compare(a.ID, b.ID))
	})
}

type planner struct {
	now      time.Time
	v        store.View
	leader   string
	problems func() []skepapi.ProblemStatus

	open      bool          // the window is open
	current   *cluster.Node // the node whose reboot has begun, or nil
	failed    bool          // a node has Reboot.Err
	queued    int
	completed time.Time // of the last reboot of any node
}

func (p *planner) survey(n *cluster.Node) {
	r := &n.Reboot
	if p.failed = p.failed || r.Err != ""; r.Begun() {
		p.current = n
	} else if r.Phase == cluster.RebootQueued {
		p.queued++
	}
	if r.Completed.After(p.completed) {
		p.completed = r.Completed
	}
}

// elapsed reports whether d has passed since a time, which may be of another leader's clock.
func (p *planner) elapsed(since time.Time, d time.Duration) bool {
	return !reconcile.After(since, d, p.now).After(p.now)
}

func (p *planner) enter(r *cluster.Reboot, phase cluster.RebootPhase) {
	r.Phase, r.Since, r.Waits = phase, p.now, ""
}

// fail ends a reboot, so that the node gets tasks and requests again.
func (p *planner) fail(r *cluster.Reboot, format string, args ...any) {
	r.Err, p.failed = cmp.Or(r.Err, fmt.Sprintf(format, args...)), true
	p.enter(r, cluster.RebootNone)
}

// step changes the Reboot of n, which is a copy.
func (p *planner) step(n *cluster.Node) {
	switch r := &n.Reboot; r.Phase {
	case cluster.RebootNone:
		due := n.Boot.Outdated && p.elapsed(r.Completed, minInterval) && p.elapsed(r.Canceled, minInterval)
		if due && p.open && !p.failed && n.Up() && advice.RebootRefusal(n, p.v.Cluster()) == "" {
			*r = cluster.Reboot{Automatic: true, Settle: windowSettle, BootID: n.Boot.ID, Completed: r.Completed}
			p.enter(r, cluster.RebootQueued)
		}
	case cluster.RebootQueued:
		p.begin(n, r)
	case cluster.RebootWithdrawing:
		p.withdraw(n, r)
	case cluster.RebootOrdered:
		p.awaitReturn(n, r)
	case cluster.RebootStarting:
		p.awaitServices(n, r)
	}
}

// begin takes a node out of the queue if it is its turn. A node that must wait does not hold up those behind it.
func (p *planner) begin(n *cluster.Node, r *cluster.Reboot) {
	idleFor := func(d time.Duration) bool { return p.elapsed(r.Since, d) && p.elapsed(p.completed, r.Settle+d) }
	switch refusal := advice.RebootRefusal(n, p.v.Cluster()); {
	case p.failed, r.Automatic && (!p.open || !n.Boot.Outdated || refusal != ""):
		r.Phase = cluster.RebootNone
	case refusal != "":
		p.fail(r, "%s", refusal)
	case n.Boot.ID != r.BootID: // it has rebooted by other means
		r.Completed = p.now
		p.enter(r, cluster.RebootNone)
	case p.current != nil, !p.elapsed(r.Since, reportTime), n.ID == p.leader && p.queued > 1 && !idleFor(phaseTime):
		r.Waits = ""
	case !p.elapsed(p.completed, r.Settle):
		r.Waits = fmt.Sprintf("the pause of %v after the last reboot", r.Settle)
	default:
		if r.Waits = cmp.Or(p.danger(n), p.weakService(n), p.work(n)); r.Waits == "" {
			p.current, r.Services, r.Evacuated = n, p.healthyServices(n), false
			p.enter(r, cluster.RebootWithdrawing)
		} else if !r.Automatic && idleFor(queueTime) {
			p.fail(r, "it did not begin: it waited an hour for %s", r.Waits)
		}
	}
}

// withdraw orders the reboot when the node has nothing left that others can take over.
func (p *planner) withdraw(n *cluster.Node, r *cluster.Reboot) {
	if p.danger(n) != "" || p.starved(n) || advice.RebootRefusal(n, p.v.Cluster()) != "" { // the swarm may need the node
		p.enter(r, cluster.RebootQueued)
		return
	}
	r.Waits = "its tasks to move"
	if r.Evacuated && p.elapsed(r.Since, reportTime) {
		r.Waits = cmp.Or(p.unhealthy(r), p.entry(n), p.weakService(n), p.work(n))
	} else if p.elapsed(r.Since, time.Minute) { // until then, a successor that starts is no news
		r.Waits = cmp.Or(p.unhealthy(r), r.Waits)
	}
	if r.Waits == "" {
		p.enter(r, cluster.RebootOrdered)
	} else if p.elapsed(r.Since, phaseTime) && p.elapsed(n.DNS.CachedUntil, reportTime) {
		p.fail(r, "it was not rebooted: it waited 15 minutes for %s", r.Waits)
	}
}

func (p *planner) awaitReturn(n *cluster.Node, r *cluster.Reboot) {
	switch {
	case n.Up() && (n.Boot.ID != r.BootID || r.Err != ""):
		p.enter(r, cluster.RebootStarting)
	case n.Up() && n.Boot.Err != "":
		p.fail(r, "the host refused: %s", n.Boot.Err)
	case !p.elapsed(r.Since, phaseTime):
	case n.Up():
		p.fail(r, "the host did not reboot within 15 minutes")
	case n.Down(): // the phase stays, so that its tasks do not start elsewhere without their data
		r.Err = "it did not return within 15 minutes"
	}
}

func (p *planner) awaitServices(n *cluster.Node, r *cluster.Reboot) {
	if r.Waits = p.unhealthy(r); !n.Up() {
		r.Waits = "node " + n.Hostname()
	}
	if r.Waits == "" && p.elapsed(r.Since, reportTime) {
		r.Completed = p.now
		p.enter(r, cluster.RebootNone)
	} else if p.elapsed(r.Since, phaseTime) {
		p.fail(r, "it returned, but then waited 15 minutes for %s", r.Waits)
	}
}

// healthyServices returns the ids of the healthy services with a task on a node.
func (p *planner) healthyServices(n *cluster.Node) (ids []string) {
	for _, t := range p.v.TasksOn(n.ID) {
		if s := p.v.Service(t.ServiceID); s != nil && t.Active() && !slot.RunsToEnd(s) {
			ids = append(ids, s.ID)
		}
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id string) bool { return !slot.Healthy(p.v, id) })
}
