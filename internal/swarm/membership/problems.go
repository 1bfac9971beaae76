package membership

import (
	"context"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// leaderWait is how long Problems waits for the leader, since `info` must answer without one.
const leaderWait = time.Second

// Problems returns the problems of this host and, on a manager, those of the swarm without the notes of other nodes.
func (n *Node) Problems(ctx context.Context) (all []skepapi.ProblemStatus) {
	unreachable := n.cfg.Health.Details(health.ManagerUnreachable)
	for _, c := range n.cfg.Health.List() {
		if c.Kind.Rule().Scope.OfHost() {
			all = append(all, problems.Describe(c, thisNode))
		}
	}
	m := n.cur.Load()
	if m == nil {
		return all
	}
	mgr := m.manager.Load()
	if mgr == nil {
		return all
	}
	for _, p := range mgr.swarmProblems(ctx) {
		switch kind := health.Kind(p.Condition); {
		case kind == health.NoLeader, kind == health.NodeDown && unreachable[p.Name] != "": // this host has its own condition
		case kind == health.Unknown: // it is no warning
		case kind.Rule().Scope.OfHost() && (p.NodeID == m.id.Peer().NodeID || p.Severity == skepapi.SeverityNote):
		default:
			all = append(all, p)
		}
	}
	return all
}

// swarmProblems returns the leader's list, or this manager's own if the leader does not answer at once.
func (mgr *manager) swarmProblems(ctx context.Context) []skepapi.ProblemStatus {
	if leader, _ := mgr.raft.Leader(); leader != "" && !mgr.raft.IsLeader() {
		ctx, cancel := context.WithTimeout(ctx, leaderWait)
		defer cancel()
		if all, err := mgr.alerts.Problems(ctx); err == nil {
			return all
		}
	}
	return mgr.problems().List(time.Now(), mgr.store.View())
}

func (mgr *manager) problems() problems.Source {
	return problems.Source{
		NodeID: mgr.m.id.Peer().NodeID, Hostname: mgr.sender.Manager, Health: mgr.m.cfg.Health,
		Reports:  func() (map[string][]health.Condition, bool) { return mgr.server.Conditions(), mgr.raft.IsLeader() },
		Gateways: mgr.gateways.Gaps,
		Answers:  func(id string) bool { return slices.Contains(mgr.m.gossip.Alive(), id) },
	}
}

// diskErrors returns why nodes cannot write to their disks, by node id.
func (mgr *manager) diskErrors() map[string]string {
	all := map[string]string{}
	for id, report := range mgr.server.Conditions() {
		if i := slices.IndexFunc(report, func(c health.Condition) bool { return c.Kind == health.DiskReadOnly || c.Kind == health.LogRefused }); i >= 0 {
			all[id] = "its disk refuses writes: " + report[i].Detail
		}
	}
	return all
}
