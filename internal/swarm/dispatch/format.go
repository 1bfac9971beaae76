package dispatch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// checkReadsFormat returns an error if a manager that reads formats up to supported cannot read the replicated state.
func checkReadsFormat(v store.View, supported uint32) error {
	if supported = max(supported, store.FormatFirst); supported < v.Format() {
		return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"the swarm's state is in format %d, and the skep of this node reads up to %d: install the other managers' version", v.Format(), supported))
	}
	return nil
}

// keepsFields reports whether all managers preserve unknown fields of nodes and of the cluster. A manager of skep's
// first release drops such fields, so its state would differ from that of other managers if they were written.
func (l *lead) keepsFields() bool { return l.srv.Store.View().Format() >= store.FormatSecond }

// noteCertificate records when the latest certificate of a node expires, and reports whether that
// has changed.
func noteCertificate(n *cluster.Node, sess *session) bool {
	later := sess.peer.NotAfter.After(n.CertificateEnds)
	if later {
		n.CertificateEnds = sess.peer.NotAfter
	}
	return later
}

// noteDaemon writes to a node's record the newest format that it reads, the Run of its daemon, its PortOffset, and its
// WireGuard key if the record has none. It does nothing while the state has the first format, whose managers would drop
// these fields; raiseFormat calls it again later.
func (l *lead) noteDaemon(sess *session, n *cluster.Node) {
	run, key := l.nodes[n.ID].runToRecord(time.Now()), l.nodes[n.ID].wireGuard
	upToDate := func(n *cluster.Node) bool {
		return n.SupportedFormat == sess.supportedFormat && n.Run == run && n.PortOffset == uint16(sess.offset.Load()) &&
			(len(n.WireGuard) > 0 || key == nil)
	}
	if upToDate(n) || l.srv.Store.View().Format() < store.FormatSecond {
		return
	}
	l.writer.node(n.ID, func(n *cluster.Node) bool {
		changed := noteCertificate(n, sess) || !upToDate(n)
		n.SupportedFormat, n.Run, n.PortOffset = sess.supportedFormat, run, uint16(sess.offset.Load())
		if len(n.WireGuard) == 0 {
			n.WireGuard = key
		}
		return changed
	})
}

// raiseFormat changes the state to the newest format that all managers can read. Every manager, also one
// that is being promoted, must be connected. It first calls noteDaemon for every session, even if the format stays.
func (l *lead) raiseFormat(ctx context.Context, g *errgroup.Group) {
	v := l.srv.Store.View()
	for id, sess := range l.sessions {
		if n := v.Node(id); n != nil {
			l.noteDaemon(sess, n)
		}
	}
	if l.raising || v.Cluster() == nil || v.Format() == store.Format {
		return
	}
	to := uint32(store.Format)
	for _, n := range v.Nodes() {
		if CertificateRole(n) != swarm.NodeRoleManager {
			continue
		}
		sess := l.sessions[n.ID]
		if sess == nil {
			return
		}
		to = min(to, max(sess.supportedFormat, store.FormatFirst))
	}
	if to <= v.Format() {
		return
	}
	l.raising = true
	g.Go(func() error {
		c := *v.Cluster()
		if v.Format() < store.FormatSecond && len(c.RemovedNodes) > 0 {
			c.Gossip.Stale = true // older managers could not set this when a node was removed; see control
		}
		c.Format = to
		err := l.srv.Propose.Propose(ctx, store.PutCluster(&c))
		if err == nil {
			l.srv.Log.Info("format of the replicated state raised", "format", to)
		} else if errors.Is(err, errs.ErrNotLeader) || ctx.Err() != nil {
			return nil // the next leader does it
		} else {
			l.srv.Log.Warn("cannot raise the format of the replicated state, will retry", "err", err)
		}
		_ = l.do(ctx, func() { l.raising = false }) // an error means that this manager does not lead any more
		return nil
	})
}
