package dispatch

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Suspects returns the nodes that do not answer gossip.
type Suspects interface {
	// Dead returns the ids of nodes that gossip considers dead.
	Dead() []string
	// Watch signals changes of Dead. The function ends the watch.
	Watch() (<-chan struct{}, func())
}

// watchSuspects watches Suspects, if there is one.
func (s *Server) watchSuspects() (<-chan struct{}, func()) {
	if s.Suspects == nil {
		return nil, func() {}
	}
	return s.Suspects.Watch()
}

// extendDeadlines adds the time in which this process was suspended to the heartbeat deadline of
// every node. Heartbeats from that time may still wait to be read.
func (l *lead) extendDeadlines(suspended time.Duration) {
	for _, li := range l.nodes {
		li.until = li.until.Add(suspended)
	}
}

// tick handles expired deadlines: heartbeats, probes and holds.
func (l *lead) tick(ctx context.Context, g *errgroup.Group, now time.Time) {
	for id, li := range l.nodes {
		probeDue := !li.probeAfter.IsZero() && !now.Before(li.probeAfter) && !li.probing
		switch {
		case li.down && probeDue:
			l.probeSuspects(ctx, g, now)
		case li.down:
		case li.unknown && !now.Before(li.until) && now.Before(l.lastReturn.Add(l.period())):
			// Other nodes are still reconnecting after the change of leader. This one may be
			// waiting for its turn.
			li.until = l.lastReturn.Add(l.period())
		case !now.Before(li.until):
			l.markDown(id, li, messageDown, now)
		case probeDue:
			l.probeSuspects(ctx, g, now)
		}
	}
	l.releaseHolds(now)
	l.forgetRivals(now)
	l.raiseFormat(ctx, g)
}

// markDown sets a node's state to down, so that its tasks are replaced.
func (l *lead) markDown(id string, li *liveness, reason string, now time.Time) {
	li.down, li.unknown, li.probeAfter = true, false, time.Time{}
	if reason == messageDown {
		li.probeAfter = now.Add(probeAgain)
	}
	if sess := l.sessions[id]; sess != nil {
		sess.close(errs.Unavailablef("node %s was taken for down: %s", id, reason))
		delete(l.sessions, id)
	}
	l.srv.Log.Info("node is down", "node", id, "hostname", l.hostname(id), "why", reason)
	l.srv.Store.ObserveNode(id, cluster.NodeStatus{}) // removes the state "unknown", if it is set
	l.writer.node(id, func(n *cluster.Node) bool {
		if n.Status.State == swarm.NodeStateDown {
			return false
		}
		n.Status.State, n.Status.Message, n.Status.Since = swarm.NodeStateDown, reason, now
		return true
	})
}

// hostname returns the host name of a node, or an empty string if it is not known.
func (l *lead) hostname(id string) string {
	if n := l.srv.Store.View().Node(id); n != nil && n.Description != nil {
		return n.Description.Hostname
	}
	return ""
}

// probeSuspects probes the hosts of nodes that do not answer gossip. Gossip alone cannot tell a
// lost host from a daemon that restarts.
func (l *lead) probeSuspects(ctx context.Context, g *errgroup.Group, now time.Time) {
	if l.srv.Suspects == nil || l.srv.Probe == nil {
		return
	}
	dead := map[string]bool{}
	v := l.srv.Store.View()
	for _, id := range l.srv.Suspects.Dead() {
		dead[id] = true
		li, n := l.nodes[id], v.Node(id)
		if li == nil || n == nil || li.down && !onlyDaemonAway(n) {
			continue
		}
		if li.probing || now.Before(li.probeAfter) {
			continue
		}
		li.probing = true
		g.Go(func() error {
			p := probeResult{node: id, since: now, alive: l.srv.Probe(ctx, n)}
			select {
			case l.probes <- p:
			case <-ctx.Done():
			}
			return nil
		})
	}
	for id, li := range l.nodes {
		if !dead[id] {
			li.probeAfter = time.Time{}
		}
	}
}

// onlyDaemonAway reports whether a node is down for its missed heartbeats. Its host is still probed, because other nodes
// keep their connections to its containers until it is lost.
func onlyDaemonAway(n *cluster.Node) bool { return n.Down() && n.Status.Message == messageDown }

// markLost records that the host of a node that is already down does not answer.
func (l *lead) markLost(id string, li *liveness) {
	li.probeAfter = time.Time{}
	l.writer.node(id, func(n *cluster.Node) bool {
		if !onlyDaemonAway(n) {
			return false
		}

		n.Status.Message = messageLost
		return true
	})
}

// handleProbe handles the result of a probe. A node is down if its host did not answer, the leader has not heard from it
// since the probe began, and gossip still considers it dead.
func (l *lead) handleProbe(p probeResult) {
	li := l.nodes[p.node]
	if li == nil {
		return
	}
	li.probing = false
	switch {
	case li.down && p.alive:
		li.probeAfter = time.Now().Add(l.period())
		l.checkBy(li.probeAfter)
	case li.down:
		l.markLost(p.node, li)
	case p.alive || li.heard.After(p.since) || !slices.Contains(l.srv.Suspects.Dead(), p.node):
		li.probeAfter = time.Now().Add(probeAgain)
		l.checkBy(li.probeAfter)
	default:
		l.markDown(p.node, li, messageLost, time.Now())
	}
}
