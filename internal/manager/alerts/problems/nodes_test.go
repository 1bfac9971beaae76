package problems

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// TestUnreachableManagersAreNotCountedAsUp: without a leader, nobody records that a node is down.
func TestUnreachableManagersAreNotCountedAsUp(t *testing.T) {
	s := volumetest.New(t, "a", "b", "c")
	var conditions []health.Condition
	for _, n := range s.View().Nodes() {
		manager := *n
		manager.Manager = &cluster.Manager{}
		s.Write(store.Nodes.Update(&manager))
		if n.ID != "a" {
			conditions = append(conditions, health.Condition{Kind: health.ManagerUnreachable, About: n.Hostname()})
		}
	}
	p, lost := lostNode(s.View(), s.View().Node("b"), conditions, 0)
	if want := "1 of 3 managers are up"; !lost || !strings.Contains(p.Reason, want) {
		t.Errorf("got %q, want %q", p.Reason, want)
	}
}

func TestAManagerWithoutALeaderNamesThoseThatItCannotReach(t *testing.T) {
	p := NoLeader("b", []health.Condition{
		{Kind: health.NoLeader, About: "this node"}, {Kind: health.ManagerUnreachable, About: "a"},
	})
	if !strings.Contains(p.Reason, "no answer from a:") || strings.Contains(p.Advice, "force-new-cluster") {
		t.Errorf("%+v", p)
	}
}

func TestANodeThatAnswersGossipIsNotCalledDown(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	lost := *s.View().Node("b")
	lost.Status.State = swarm.NodeStateDown
	s.Write(store.Nodes.Update(&lost))
	for answers, want := range map[bool]string{false: "is down", true: "and the leader a fails"} {
		found := Source{
			Hostname: "a", Answers: func(string) bool { return answers },
			Reports: func() (map[string][]health.Condition, bool) { return nil, true },
		}.Find(s.View())
		if len(found) != 1 || !strings.HasSuffix(found[0].Title, want) {
			t.Errorf("got %+v, want %q", found, want)
		}
	}
}
