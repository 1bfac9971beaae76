package control

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func asksToFinish(text string) bool { return strings.Contains(text, "finish the upgrade") }

func TestAnUnfinishedUpgradeIsShown(t *testing.T) {
	for name, c := range map[string]struct {
		state, node             uint32
		status                  swarm.NodeState
		refused, remark, marked bool
	}{
		"finished":              {state: store.Format, node: store.Format},
		"a manager is left":     {state: cluster.PreviousFormat, node: store.Format, refused: true},
		"a worker is left":      {state: store.Format, node: cluster.PreviousFormat, refused: true, remark: true},
		"a worker is too old":   {state: store.Format, node: cluster.PreviousFormat - 1, refused: true, marked: true},
		"an old worker is down": {state: store.Format, node: cluster.PreviousFormat - 1, status: swarm.NodeStateDown},
	} {
		s := swarmIn(t, c.state)
		s.propose(t, store.Nodes.Create(&cluster.Node{
			ID: "w1", Spec: &swarm.NodeSpec{}, SupportedFormat: c.node, Status: cluster.NodeStatus{State: c.status},
		}))
		nodes := s.apis["m1"].Nodes

		err := store.RequireFormat(s.store.View(), store.Format, "this")
		if (err != nil && asksToFinish(err.Error())) != c.refused {
			t.Errorf("%s: a feature of this release: %v", name, err)
		}
		if got := nodes.Remarks(); (len(got) == 1 && asksToFinish(got[0].Do)) != c.remark {
			t.Errorf("%s: remarks %q", name, got)
		}
		if n, err := nodes.Get(t.Context(), "w1"); err != nil || asksToFinish(n.Status.Message) != c.marked {
			t.Errorf("%s: status %+v, %v", name, n.Status, err)
		}
	}
}

func TestAFollowerOfALeaderThatIsTooOldOnlyReads(t *testing.T) {
	follower := swarmIn(t, cluster.PreviousFormat-1).apis["m2"]

	if _, err := follower.Services.Create(t.Context(), webSpec("web"), ServiceOptions{}); err == nil || !asksToFinish(err.Error()) {
		t.Errorf("a write: %v", err)
	}
	if _, err := follower.Nodes.List(t.Context(), nil); err != nil {
		t.Errorf("a read: %v", err)
	}
}
