package problems

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Gaps returns the checks that have no result. A manager that does not lead returns none, since health.NoLeader says
// that all are missing.
func (s Source) Gaps(v store.View) health.Gaps {
	reports, leads := s.Reports()
	if !leads {
		return nil
	}

	all := s.Health.Gaps()
	if s.Gateways != nil {
		all = append(all, s.Gateways(v)...)
	}

	for _, n := range v.Nodes() {
		_, reported := reports[n.ID]
		speaks := n.ID == s.NodeID || reported && !n.Down()
		if !speaks && !n.Departed() && n.Description != nil {
			all = append(all, gapsOfNode(v, n)...)
		}
	}

	return all
}

// The kinds that only a node's own report shows, or its gateway.
var (
	hostKinds = append(health.KindsOf(health.Host), health.Gateway)
	taskKinds = health.KindsOf(health.Task)
)

// gapsOfNode returns what is unknown while a node is down, or has not reported to this leader.
func gapsOfNode(v store.View, n *cluster.Node) health.Gaps {
	host := health.Gap{Kinds: hostKinds, NodeID: n.ID}
	if !n.Down() { // otherwise it has a problem, or is being rebooted
		host.Subject, host.Reason = "node "+n.Hostname(), "it has not reported to the leader yet"
		host.Since = n.Status.Since
	}

	all := health.Gaps{host}
	for _, t := range v.TasksOn(n.ID) {
		if t.Active() && t.ServiceID != "" { // the problem of a task ends when it is replaced
			all = append(all, health.Gap{Kinds: taskKinds, NodeID: n.ID, ServiceID: t.ServiceID})
		}
	}

	return all
}

// Hidden reports whether a problem that is not found may still be there. That of a removed node or service is not.
func Hidden(v store.View, gaps health.Gaps, p *cluster.Problem) bool {
	nodeGone := p.NodeID != "" && v.Node(p.NodeID) == nil
	serviceGone := p.ServiceID != "" && v.Service(p.ServiceID) == nil

	return !nodeGone && !serviceGone && gaps.Hide(p.Kind, p.NodeID, p.ServiceID)
}

// Unknown returns a note for each check whose result is missing, and not yet overdue.
func (s Source) Unknown(now time.Time, v store.View) (all []skepapi.ProblemStatus) {
	listed := slices.DeleteFunc(s.Gaps(v), func(g health.Gap) bool { return g.Subject == "" || g.Overdue })
	for _, g := range listed {
		p := describeGap(v, health.Unknown, g)
		if p.Since.IsZero() {
			p.Since = now
		}
		all = append(all, p)
	}

	return all
}

// overdue returns a problem for each check whose result has been missing for too long.
func (s Source) overdue(v store.View) (all []Found) {
	for _, g := range s.Gaps(v) {
		if !g.Overdue {
			continue
		}

		p := Found{ProblemStatus: describeGap(v, health.Unchecked, g), Delay: DelayOf(v)}
		if store.Stacks.Get(v, p.Stack).IsDisposable() {
			p.Severity = skepapi.SeverityNote
		}
		all = append(all, p)
	}

	return all
}

func describeGap(v store.View, kind health.Kind, g health.Gap) skepapi.ProblemStatus {
	p := Describe(health.Condition{Kind: kind, About: g.Subject, Detail: g.Reason, Since: g.Since}, g.Subject)
	p.NodeID = g.NodeID
	if s := v.Service(g.ServiceID); s != nil {
		p.ServiceID, p.Stack = s.ID, s.Spec.Labels[cluster.LabelStack]
	}

	return p
}
