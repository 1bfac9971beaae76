package problems

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// conditionsOf returns the conditions of a node: those of its report, and those that its record in the state shows.
func conditionsOf(n *cluster.Node, report []health.Condition) (all []health.Condition) {
	filling := health.Condition{Kind: health.DiskFilling, Detail: n.Disk.Warning} // until the node has reported to this leader
	for _, c := range report {
		if scope := c.Kind.Rule().Scope; c.Kind == health.DiskFilling {
			filling = c
		} else if scope == health.Host || scope == health.Task {
			all = append(all, c)
		}
	}
	if filling.Detail != "" && !n.Departed() {
		all = append(all, filling)
	}
	if n.TooOld() && !n.Down() {
		detail := "it runs a skep older than " + cluster.PreviousRelease + ", so it keeps its containers and gets no work"
		all = append(all, health.Condition{Kind: health.UpgradeUnfinished, About: "it", Detail: detail})
	}
	if n.Rival != "" { // that host has no session in which it could report
		all = append(all, health.Condition{Kind: health.SameIdentity, About: "it", Detail: "the host at " + n.Rival + " is refused"})
	}
	return all
}

// lostNode returns the problem of a node that is down, or of a manager that is reported as unreachable.
func lostNode(v store.View, n *cluster.Node, conditions []health.Condition, delay time.Duration) (p Found, lost bool) {
	unreachable := indexOfUnreachable(conditions, n)
	neverJoined := n.Description == nil && n.Manager == nil                               // the answer to its join was lost
	if !n.Down() && unreachable < 0 || n.Departed() || neverJoined || n.RebootOrdered() { // a reboot has its own deadline
		return p, false
	}
	c := health.Condition{Kind: health.NodeDown, About: n.ID, Detail: n.Status.Message, Since: n.Status.Since}
	switch {
	case !n.Down():
		c.Detail, c.Since = conditions[unreachable].Detail, conditions[unreachable].Since
	case n.Halted():
		delay, c.Detail = health.Patient.Of(delay), "the host was shut down and has not returned"
	}
	p, _ = resolve(v, c, nil, delay)
	if name := n.Hostname(); n.Manager != nil {
		p.Title = "Manager " + name + " is down"
		p.Reason += quorum(v, conditions)
		p.Advice = "Start the host or its daemon, and unlock it if the swarm has autolock. If it is gone for good, run " +
			"'skep node demote " + name + "' and 'skep node rm " + name + "', and add another manager."
	}
	if n.Down() && slices.ContainsFunc(store.LocalVolumes.List(v), func(o *cluster.LocalVolume) bool { return o.Kept && o.Home == n.ID }) {
		p.Advice = "Services wait for its volumes. If it will not be back soon, 'skep node recover " + n.Hostname() +
			"' says what the newest copies lack, and starts them from these. " + automaticRecovery(v) + p.Advice
	}
	return p, true
}

// setCutOff rewords the problem of a lost node that still answers gossip, directly or through other nodes.
func (p *Found) setCutOff(leader string) {
	p.Title = "The connection between node " + p.Name + " and the leader " + leader + " fails"
	p.Reason = p.Name + " runs and answers the probes of other nodes, but the leader cannot use it: " + p.Reason
	p.Warning = "node " + p.Name + " runs, but its connection to the leader " + leader + " fails"
	p.Advice = "Check the firewalls and routes between " + p.Name + " and " + leader + " in both directions, and run 'skep doctor' on " + p.Name + "."
}

// indexOfUnreachable returns the index of the condition that reports a manager as unreachable, or -1.
func indexOfUnreachable(conditions []health.Condition, n *cluster.Node) int {
	return slices.IndexFunc(conditions, func(c health.Condition) bool {
		return n.Manager != nil && c.Kind == health.ManagerUnreachable && c.About == n.Hostname()
	})
}

// quorum returns a text that says how many managers are up, and how many the swarm needs.
func quorum(v store.View, conditions []health.Condition) string {
	managers, up := 0, 0
	for _, n := range v.Nodes() {
		if n.Manager != nil {
			if managers++; !n.Down() && indexOfUnreachable(conditions, n) < 0 {
				up++
			}
		}
	}
	return fmt.Sprintf("; %d of %d managers are up, and the swarm needs %d", up, managers, managers/2+1)
}

// NoLeader returns the problem of a manager without a leader. conditions are those of its host.
func NoLeader(manager string, conditions []health.Condition) skepapi.ProblemStatus {
	own := health.Condition{Kind: health.NoLeader, About: "this node", Detail: "no manager answers as the leader"}
	var unreachable []string
	for _, c := range conditions {
		switch c.Kind {
		case health.NoLeader:
			own = c
		case health.ManagerUnreachable:
			unreachable = append(unreachable, c.About)
		}
	}
	reason := "it is cut off from the leader, or too few managers are up to elect one. Tasks keep running"
	if len(unreachable) > 0 {
		reason = "it gets no answer from " + strings.Join(unreachable, ", ") + ": " + reason
	}
	p := Describe(own, manager)
	p.About, p.Reason = "", sanitize.Shorten(reason, MaxReason)
	return p
}

// fromReboot reports whether the problem of a service began during a reboot that touched its stack. A member of a database
// needs time to catch up, and a job that checks the members fails until its next run.
func (p *Found) fromReboot(v store.View) bool {
	return slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool {
		r := &n.Reboot
		return r.Err == "" && (r.Begun() || p.Since.Before(r.Completed.Add(detection))) &&
			slices.ContainsFunc(r.Services, func(id string) bool { return connected(v, id, p.ServiceID) })
	})
}

// automaticRecovery returns a sentence if the swarm has asked for automatic recoveries.
func automaticRecovery(v store.View) string {
	if c := v.Cluster(); c != nil && c.Spec != nil {
		if asks := labels.Parse(c.Spec.Labels).AutoRecover; asks != nil && *asks {
			return "After three minutes that happens by itself, where the standbys are recent. "
		}
	}

	return ""
}
