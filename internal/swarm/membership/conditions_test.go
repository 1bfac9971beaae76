package membership

import (
	"slices"
	"testing"

	api "github.com/moby/moby/api/types/swarm"
)

// conditions returns the subjects of the host's conditions of a kind.
func (h *host) conditions(kind string) (about []string) {
	for _, c := range h.health.List() {
		if string(c.Kind) == kind {
			about = append(about, c.About)
		}
	}
	return about
}

// expectConditions waits until each host has exactly these conditions of a kind.
func expectConditions(t *testing.T, hosts []*host, kind string, about ...string) {
	t.Helper()
	for _, h := range hosts {
		eventually(t, h.name+" has the conditions "+kind, func() (bool, any) {
			return slices.Equal(h.conditions(kind), about), h.health.Warnings()
		})
	}
}

// threeManagers returns a swarm of three managers that know each other.
func threeManagers(t *testing.T, network string) (m1, m2, m3 *host) {
	t.Helper()
	m1, m2, m3 = newHost(t, network, 1), newHost(t, network, 2), newHost(t, network, 3)
	m1.init(quick())
	m2.join(m1, asManager)
	m3.join(m1, asManager)
	const ready = "manager ready reachable"
	expectNodes(t, m1, map[string]string{"host1": ready, "host2": ready, "host3": ready})
	for _, h := range []*host{m1, m2, m3} {
		eventually(t, h.name+" knows all managers", func() (bool, any) {
			st, _, _ := h.cur.Load().snapshot()
			return len(st.Managers) == 3, st.Managers
		})
	}
	return m1, m2, m3
}

func TestLostManagersAreVisible(t *testing.T) {
	t.Parallel()
	m1, m2, m3 := threeManagers(t, "91.0")
	w := newHost(t, "91.0", 4)
	w.join(m1, worker)

	m3.kill()
	expectConditions(t, []*host{m1, m2}, "manager-unreachable", "host3")

	m1.kill()
	expectConditions(t, []*host{m2, w}, "no-leader", "this node")
	expectConditions(t, []*host{m2}, "manager-unreachable", "host1", "host3")

	m1.start()
	m3.start()
	expectConditions(t, []*host{m1, m2, m3, w}, "no-leader")
	expectConditions(t, []*host{m1, m2, m3}, "manager-unreachable")
}

func TestNodesAreUnknownWithoutALeader(t *testing.T) {
	t.Parallel()
	m1, m2 := newHost(t, "92.0", 1), newHost(t, "72.0", 2)
	m1.init(quick())
	m2.join(m1, asManager)
	expectNodes(t, m1, map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable"})
	m2.kill()
	expectNodes(t, m1, map[string]string{"host1": "manager unknown reachable", "host2": "manager unknown unknown", "leaders": "0"})
	c, err := m1.Control()
	if err != nil {
		t.Fatal(err)
	}
	if n, err := c.Nodes.Get(t.Context(), "host2"); err != nil || n.Status.State != api.NodeStateUnknown {
		t.Errorf("inspect shows %+v, %v", n.Status, err)
	}
}
