package alert

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/data/datatest"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// TestUnreachableManagersAreNotCountedAsUp: without a leader, nobody records that a node is down.
func TestUnreachableManagersAreNotCountedAsUp(t *testing.T) {
	s := datatest.New(t, "a", "b", "c")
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
