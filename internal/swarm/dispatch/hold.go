package dispatch

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// hold delays the stop of a task, or the end of a node that leaves, until no node sends
// connections to its tasks and no gateway has open requests at them.
type hold struct {
	pass     uint64    // the planner's pass that took the tasks out of the load balancers
	until    time.Time // when it is released in any case
	tasks    []string
	networks []string
	released bool
	gone     chan struct{} // closed on release, for a node that leaves
}

// hold reports whether the node must not stop t yet. The first call for a task starts its hold.
func (l *lead) hold(t *cluster.Task, now time.Time) bool {
	h := l.holds[t.ID]
	if h == nil {
		h = &hold{pass: l.plan.Pass(), until: now.Add(holdTime), tasks: []string{t.ID}, networks: balancedNetworks(t)}
		h.released = len(h.networks) == 0
		l.holds[t.ID] = h
		l.holding = append(l.holding, h)
		l.checkBy(h.until)
	}
	return !h.released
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
		stillSends := func(network string) bool {
			pass, lagging := behind[network]
			return lagging && pass <= h.pass
		}
		if !h.released && (!now.Before(h.until) || !slices.ContainsFunc(h.networks, stillSends) && !slices.ContainsFunc(h.tasks, draining)) {
			h.released, l.passDue = true, true
			if h.gone != nil {
				close(h.gone)
			}
		}
		return h.released
	})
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

// draining returns a function that reports whether a gateway has open requests at a task.
func (l *lead) draining() func(task string) bool {
	open := map[string]bool{}
	for _, sess := range l.sessions {
		for _, id := range sess.draining {
			open[id] = true
		}
	}
	return func(task string) bool { return open[task] }
}
