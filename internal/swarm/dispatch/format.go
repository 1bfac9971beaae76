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
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// tooOld reports whether the node runs a release that does not work with this one. Such a node keeps its session, since
// it would otherwise be down and its tasks would run twice. It gets no assignments and no requests.
func (s *session) tooOld() bool { return s.supportedFormat < cluster.PreviousFormat }

// tooOldError returns the error for a request to or from a node that is too old.
func tooOldError(node string) error {
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
		"node %s runs a skep older than %s, which does not work with the managers' %s: upgrade it",
		node, cluster.PreviousRelease, cluster.CurrentRelease))
}

// checkReadsFormat returns an error if a manager that reads formats up to supported cannot read the replicated state.
func checkReadsFormat(v store.View, supported uint32) error {
	if supported < v.Format() {
		return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"the swarm's state is in format %d, and the skep of this node reads up to %d: install the other managers' version", v.Format(), supported))
	}
	return nil
}

// Upgraded reports whether the manager at addr runs the previous release or a later one. It returns an error if the
// manager does not answer.
func (s *Server) Upgraded(ctx context.Context, addr string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()

	err := s.peers.Call(ctx, addr, "Upgraded", &empty{}, new(empty))
	if err != nil && (errdefs.IsUnavailable(err) || ctx.Err() != nil) {
		return false, err
	}

	return err == nil, nil
}

// upgraded answers the call of Upgraded, which earlier releases do not have.
func (*Server) upgraded(context.Context, clusterport.Caller, *empty) (*empty, error) {
	return &empty{}, nil
}

// noteCertificate records when the latest certificate of a node expires, and reports whether that
// has changed.
func noteCertificate(n *cluster.Node, sess *session) bool {
	later := sess.peer.NotAfter.After(n.CertificateEnds)
	if later {
		n.CertificateEnds = sess.peer.NotAfter
	}
	return later
}

// noteRun writes the Run of a node's daemon to its record.
func (l *lead) noteRun(n *cluster.Node, now time.Time) {
	run := l.nodes[n.ID].runToRecord(now)
	if n.Run == run {
		return
	}

	l.writer.node(n.ID, func(n *cluster.Node) bool {
		changed := n.Run != run
		n.Run = run
		return changed
	})
}

// noteRuns calls noteRun for every node with a session, since the Run to record changes some time after a restart.
func (l *lead) noteRuns(now time.Time) {
	v := l.srv.Store.View()
	for id := range l.sessions {
		if n := v.Node(id); n != nil {
			l.noteRun(n, now)
		}
	}
}

// raiseFormat changes the state to the current format when all managers can read it. Every manager, also one that is
// being promoted, must be connected. This ends the migrations to that format, which have run at the start of the term.
func (l *lead) raiseFormat(ctx context.Context, g *errgroup.Group) {
	v := l.srv.Store.View()
	if l.raising || v.Cluster() == nil || v.Format() == store.Format {
		return
	}

	for _, n := range v.Nodes() {
		sess := l.sessions[n.ID]
		reads := sess != nil && sess.supportedFormat >= store.Format
		neverJoined := n.Down() && n.Description == nil && n.Manager == nil
		if CertificateRole(n) == swarm.NodeRoleManager && !reads && !neverJoined {
			return
		}
	}

	l.raising = true
	g.Go(func() error {
		c := *v.Cluster()
		c.SpecVersion, c.Format = c.UserVersion(), store.Format
		err := l.srv.Propose.Propose(ctx, store.PutCluster(&c))
		if err == nil {
			l.srv.Log.Info("format of the replicated state raised", "format", c.Format)
		} else if errors.Is(err, errs.ErrNotLeader) || ctx.Err() != nil {
			return nil // the next leader does it
		} else {
			l.srv.Log.Warn("cannot raise the format of the replicated state, will retry", "err", err)
		}
		_ = l.do(ctx, func() { l.raising = false }) // an error means that this manager does not lead any more
		return nil
	})
}
