package standby

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

// facts is what the leader has learned from nodes since its election.
type facts struct {
	nodes map[string]*inventory // by id
	sets  map[string]*history   // by Set.key
	// tried has the time of the last attempt of jobs that are repeated after a pause, by their keys.
	tried map[string]time.Time
	// lost has when the hosts of kept volumes have stopped answering, by node. It outlasts the removal of a node.
	lost map[string]time.Time
}

func newFacts() *facts {
	return &facts{nodes: map[string]*inventory{}, sets: map[string]*history{}, tried: map[string]time.Time{}}
}

// inventory is the standbys and the local restore points of a node.
type inventory struct {
	standbys map[string]datacall.Standby // by volume
	points   []string
	read     time.Time // zero if it must be read again
	basis    string    // what it was read after; see inventoryBases
	// failing is zero if the node has answered. Otherwise it has not since then, and the rest is what it said last.
	failing time.Time
}

// history is what the passes over a set have shown.
type history struct {
	since   time.Time // when this leader first wanted a pass
	began   time.Time // the last attempt
	running bool
	target  string // the node that was last chosen for its standby

	snapshot string
	changed  time.Time // when snapshot was made
	same     time.Time // when the volumes were last the same as snapshot

	pause    time.Duration
	cpu      [2]time.Duration // of the last two passes
	thorough bool             // see datacall.Request.Thorough
	slow     int              // freezes in a row that have reached their limit

	obstacle datacall.Obstacle // of the last attempt, on the set's own node
	err      string            // of the last attempt, on either node
	failures int               // attempts in a row that have not reached the standby
	refusals map[string]refusal
}

// refusal says why a node could not take a standby.
type refusal struct {
	at     time.Time
	noRoom bool
}

// tooSlow is the number of freezes in a row after which a set counts as too large for passes.
const tooSlow = 3

func (f *facts) history(s *Set) *history {
	key := s.key()
	if f.sets[key] == nil {
		f.sets[key] = &history{refusals: map[string]refusal{}}
	}

	return f.sets[key]
}

// standbyOn returns the time of the standby of a set on a node, or zero unless that has all volumes. They are of different
// snapshots only if no pass has been made since a task connects them, and the oldest then counts.
func (f *facts) standbyOn(s *Set, nodeID string) (at time.Time, automatic bool) {
	have := f.nodes[nodeID]
	if have == nil {
		return at, false
	}

	oldest := have.standbys[s.Volumes[0].Name]
	for _, o := range s.Volumes {
		x := have.standbys[o.Name]
		if x.Snapshot == "" || x.Copy != o.Copy {
			return at, false
		}
		if x.At.Before(oldest.At) {
			oldest = x
		}
	}

	return oldest.At, oldest.Automatic
}

// newestStandby returns the node that is up and has the newest standby of a set, or nil.
func (f *facts) newestStandby(v store.View, s *Set) (node *cluster.Node, at time.Time) {
	for _, n := range v.Nodes() {
		if x, _ := f.standbyOn(s, n.ID); n.Up() && x.After(at) {
			node, at = n, x
		}
	}

	return node, at
}

// lostAt returns when the host of a node has stopped answering. It is zero if it may go on writing.
func (f *facts) lostAt(v store.View, nodeID string) time.Time {
	switch n := v.Node(nodeID); {
	case n == nil:
		return f.lost[nodeID]
	case n.Lost():
		return n.Status.Since
	}

	return time.Time{}
}

// hasPart reports whether a node has any standby of a unit's volumes, which a pass could begin with.
func (f *facts) hasPart(u *Unit, nodeID string) bool {
	have := f.nodes[nodeID]

	return have != nil && slices.ContainsFunc(u.Sets, func(s *Set) bool {
		return slices.ContainsFunc(s.Volumes, func(o *cluster.LocalVolume) bool { return have.standbys[o.Name].Name != "" })
	})
}

// answerWait is how long recoveries wait for a node that does not say which standbys it has, as while it reboots.
const answerWait = 45 * time.Second

// complete reports whether all nodes that are not down have named their standbys since they connected.
func (f *facts) complete(v store.View) bool {
	return !slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool {
		have := f.nodes[n.ID]
		return !n.Down() && takesPart(n) && (have == nil || !n.Up() || time.Since(have.failing) < answerWait)
	})
}

// takesPart reports whether a node has connected with a release that gets requests.
func takesPart(n *cluster.Node) bool { return n.SupportedFormat >= cluster.PreviousFormat }
