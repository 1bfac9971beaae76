package membership

import (
	"fmt"
	"strings"
	"testing"
)

func TestADemotedManagerIsToldToWait(t *testing.T) {
	t.Parallel()
	m1, m2, m3 := threeManagers(t, "93.7")
	mgr := m3.cur.Load().manager.Load()
	setRole(t, []*host{m1, m2, m3}, m3.NodeID(), worker)
	if err := mgr.leaveRefusal(t.Context()); !strings.Contains(err.Error(), "has been demoted") || strings.Contains(err.Error(), "--force-new-cluster") {
		t.Errorf("right after the demotion: %v", err)
	}
	eventually(t, "it leaves without force", func() (bool, any) {
		err := m3.Leave(t.Context(), false)
		return err == nil, err
	})
}

func TestAManagerThatWasRemovedWhileDownSaysSo(t *testing.T) {
	t.Parallel()
	m1, m2, m3 := threeManagers(t, "93.8")
	id := m3.NodeID()
	m3.kill()
	setRole(t, []*host{m1, m2}, id, worker)
	eventually(t, "it is removed", func() (bool, any) {
		c, err := m1.Control()
		if err == nil {
			err = c.Nodes.Remove(t.Context(), id, true)
		}
		return err == nil, err
	})
	m3.start()
	expectConditions(t, []*host{m3}, "removed", "this node")
	expectConditions(t, []*host{m3}, "no-leader")
	expectConditions(t, []*host{m3}, "manager-unreachable")
	c, err := m3.Control()
	if err != nil {
		t.Fatal(err)
	}
	for what, got := range map[string]any{
		"info": m3.Info(t.Context()).Error, "leave": m3.Leave(t.Context(), false), "a write": c.Nodes.Remove(t.Context(), "host1", true),
	} {
		if !strings.Contains(fmt.Sprint(got), "was removed from the swarm. Run `skep swarm leave --force`") {
			t.Errorf("%s: %v", what, got)
		}
	}
	if err := m3.Leave(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	expectConditions(t, []*host{m3}, "removed")
}
