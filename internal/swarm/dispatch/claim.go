package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Two hosts can have the same identity, for example after a virtual machine was cloned. One of
// them is refused. To tell a second host from a restart, each start of a daemon has a random id
// (Run), and the daemon remembers the ids of its last starts.

// Timeouts for hosts with the same identity.
const (
	rivalProofTime    = time.Second      // how long two hosts must overlap to prove that both are running
	restartSettleTime = 30 * time.Second // if an apparent restart was a copy, the original reconnects within this time
	rivalExpiry       = time.Minute      // a refused host that has not asked for this time is forgotten
	refusedRetry      = 15 * time.Second // interval at which a refused host asks again, so that managers keep reporting it
)

// RefusedError is returned to a host whose identity is in use by another host. Retries do not
// help.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return e.Text }

// Refusal returns the error for a host that is refused because the host at addr has its identity.
func Refusal(node, addr string) *RefusedError {
	return &RefusedError{fmt.Sprintf("Another host, at %s, runs with the identity of this node, %s: one of the two is a copy of the other. "+
		"This one takes no part in the swarm any more and has ended its tasks. Use \"docker swarm leave --force\" on it, then join it anew with a join token.", addr, node)}
}

// claim decides whether a host may have the session of a node. It returns a *RefusedError if it
// may not, and errdefs.ErrUnavailable as long as that is not known. holder is the Run that has, or last had, the
// session. li.former is the holder before the last apparent restart; if it asks again, the "restart" was a copy.
func (l *lead) claim(sess *session, n *cluster.Node, li *liveness, hello *Hello, now time.Time) error {
	holder, current := cmp.Or(li.run, n.Run), l.sessions[sess.node]
	switch {
	case hello.Refused:
		l.noteRival(sess, li, now)
		return Refusal(sess.node, n.Status.Addr)
	case hello.Run == "" || holder == "" || hello.Run == holder: // nothing to compare, or the same daemon
		li.run = hello.Run
		return nil
	case li.down: // the first host is off and may be replaced
		li.run, li.former = hello.Run, ""
		return nil
	case hello.Run != li.former && slices.Contains(hello.Before, holder): // apparently a restart
		li.run, li.former, li.restarted = hello.Run, holder, now
		return nil
	}
	if li.rival != hello.Run {
		li.rival, li.rivalSince = hello.Run, now
	}
	// Two hosts are known to run only if the holder has a session, has been heard since the other host first asked, and
	// that was at least rivalProofTime ago.
	if current == nil || !li.heard.After(li.rivalSince) || now.Sub(li.rivalSince) < rivalProofTime {
		return errs.Unavailablef("another host had the identity of node %s a moment ago: checking whether it still runs", sess.node)
	}
	if hello.Run != li.former {
		l.noteRival(sess, li, now)
		return Refusal(sess.node, parseHost(current.addr).String())
	}
	// The host that seemed to have restarted is a copy, since the first one is still running.
	l.noteRival(current, li, now)
	current.close(Refusal(sess.node, parseHost(sess.addr).String()))
	li.run, li.former = hello.Run, ""
	return nil
}

// runToRecord returns the Run to write to the node's record. Shortly after an apparent restart it is the Run from before,
// so that the next leader can still recognise a copy if this leader is lost before the original host asks again.
func (li *liveness) runToRecord(now time.Time) string {
	if li.former != "" && now.Sub(li.restarted) < restartSettleTime {
		return li.former
	}
	return li.run
}

// noteRival writes the address of a refused host to the record of the node.
func (l *lead) noteRival(refused *session, li *liveness, now time.Time) {
	li.rivalSeen = now
	addr := parseHost(refused.addr).String()
	l.writer.node(refused.node, func(n *cluster.Node) bool {
		changed := n.Rival != addr
		n.Rival = addr
		return changed
	})
}

// forgetRivals removes the addresses of refused hosts that have stopped asking.
func (l *lead) forgetRivals(now time.Time) {
	for id, li := range l.nodes {
		if li.rivalSeen.IsZero() || now.Sub(li.rivalSeen) < rivalExpiry {
			continue
		}
		li.rivalSeen = time.Time{}
		l.writer.node(id, func(n *cluster.Node) bool {
			changed := n.Rival != ""
			n.Rival = ""
			return changed
		})
	}
}

// checkHolder returns an error if the node's session belongs to another start of its daemon than run; see Hello.Run.
func (l *lead) checkHolder(ctx context.Context, node, run string) error {
	holder := ""
	if err := l.do(ctx, func() {
		if li := l.nodes[node]; li != nil {
			holder = li.run
		}
	}); err != nil {
		return err
	}
	if n := l.srv.Store.View().Node(node); n != nil {
		holder = cmp.Or(holder, n.Run)
	}
	if run != "" && holder != "" && run != holder {
		return errs.Unavailablef("another host has the session of node %s", node)
	}
	return nil
}
