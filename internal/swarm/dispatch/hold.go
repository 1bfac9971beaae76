package dispatch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/services/slot"
)

// hold delays the stop of a task, or the end of a node that leaves, until no node sends
// connections to its tasks and no gateway has open requests at them.
type hold struct {
	pass     uint64    // the planner's pass that took the tasks out of the load balancers
	until    time.Time // when it is released, unless it is extended for open requests
	tasks    []string
	networks []string
	released bool
	gone     chan struct{} // closed on release, for a node that leaves

	limit     time.Time  // beyond which it is not extended; zero for a node
	reporters []*session // that have reported open requests at its tasks
	// unknownUntil is how long it assumes open requests, because a node that may have some has no session.
	unknownUntil time.Time
}

// holdExtension is the step by which a hold is extended. After each, the leader checks that no task waits for the stop.
const holdExtension = time.Second

// hold reports whether the node must not stop t yet. The first call for a task starts its hold.
func (l *lead) hold(t *cluster.Task, now time.Time) bool {
	h := l.holds[t.ID]
	if h == nil {
		h = &hold{pass: l.plan.Pass(), until: now.Add(holdTime), tasks: []string{t.ID}, networks: balancedNetworks(t)}
		h.released = len(h.networks) == 0
		h.limit = now.Add(feed.DrainTime)
		if l.awaitsNodes() && l.mayExtend(h, now) {
			h.unknownUntil = h.until
		}

		l.holds[t.ID] = h
		l.holding = append(l.holding, h)
		l.checkBy(h.until)
	}
	return !h.released
}

// awaitsNodes reports whether a node has yet to connect to this leader.
func (l *lead) awaitsNodes() bool {
	for _, li := range l.nodes {
		if li.unknown {
			return true
		}
	}
	return false
}

// mayExtend reports whether the task of a hold may stay longer for its open requests.
func (l *lead) mayExtend(h *hold, now time.Time) bool {
	if !now.Before(h.limit) {
		return false
	}

	v := l.srv.Store.View()
	t := v.Task(h.tasks[0])
	return t != nil && slot.MayFinishRequests(v, t)
}

// balancedNetworks returns the networks in which load balancers can send connections to a task.
func balancedNetworks(t *cluster.Task) (networks []string) {
	for _, a := range t.Networks {
		if a.Addr.IsValid() {
			networks = append(networks, a.NetworkID)
		}
	}
	return networks
}

// releaseHolds releases each hold that has timed out, or whose tasks all nodes have removed from their load balancers
// and at which no gateway has open requests.
func (l *lead) releaseHolds(now time.Time) {
	if len(l.holding) == 0 {
		return
	}
	behind, draining := l.behind(), l.draining()
	l.holding = slices.DeleteFunc(l.holding, func(h *hold) bool {
		if !h.released && !l.keepHold(h, now, behind, draining) {
			h.released, l.passDue = true, true
			if h.gone != nil {
				close(h.gone)
			}
		}
		return h.released
	})
}

// keepHold reports whether a hold is still needed, and extends it if it has expired with open requests.
func (l *lead) keepHold(h *hold, now time.Time, behind map[string]uint64, draining map[string][]*session) bool {
	ended := func(sess *session) bool { return l.sessions[sess.node] != sess }
	if slices.ContainsFunc(h.reporters, ended) && l.mayExtend(h, now) {
		h.unknownUntil = now.Add(holdTime) // a gateway keeps serving while its daemon restarts
	}

	h.reporters = nil
	for _, task := range h.tasks {
		h.reporters = append(h.reporters, draining[task]...)
	}
	hasRequests := len(h.reporters) > 0 || now.Before(h.unknownUntil)

	if now.Before(h.until) {
		return hasRequests || slices.ContainsFunc(h.networks, func(network string) bool {
			pass, lagging := behind[network]
			return lagging && pass <= h.pass
		})
	}

	if !hasRequests || !l.mayExtend(h, now) {
		return false
	}

	h.until, h.networks = now.Add(holdExtension), nil
	l.checkBy(h.until)
	return true
}

// behind returns, for each network, the oldest pass that one of its nodes has not acknowledged.
// Networks without such a node are left out, and so are nodes that gossip considers dead.
func (l *lead) behind() map[string]uint64 {
	out := map[string]uint64{}
	var dead []string
	if l.srv.Suspects != nil {
		dead = l.srv.Suspects.Dead()
	}
	for id, sess := range l.sessions {
		oldest, lagging := sess.behind()
		if !lagging || slices.Contains(dead, id) {
			continue
		}
		for _, n := range l.plan.Networks(id) {
			if pass, known := out[n]; !known || oldest < pass {
				out[n] = oldest
			}
		}
	}
	return out
}

// draining returns, for each task, the sessions of the nodes whose gateways have open requests at it.
func (l *lead) draining() map[string][]*session {
	open := map[string][]*session{}
	for _, sess := range l.sessions {
		for _, id := range sess.draining {
			open[id] = append(open[id], sess)
		}
	}
	return open
}
