package membership

import (
	"errors"
	"os"
	"strings"
	"testing"

	api "github.com/moby/moby/api/types/swarm"
)

// copyOf returns another machine with a copy of h's disk.
func (h *host) copyOf(n int) *host {
	h.t.Helper()
	to := newHost(h.t, h.ip[len("127."):strings.LastIndex(h.ip, ".")], n)
	to.stop()
	eventually(h.t, "no file is renamed during the copy", func() (bool, any) { // h may be running
		err := errors.Join(os.RemoveAll(to.dir), os.CopyFS(to.dir, os.DirFS(h.dir)))
		return err == nil, err
	})
	return to
}

// refusedFor reports whether a host shows that another one has its identity.
func (h *host) refusedFor(id string) (bool, any) {
	info := h.Info(h.t.Context())
	_, err := h.Control()
	return info.LocalNodeState == api.LocalNodeStateError && strings.Contains(info.Error, id) && strings.Contains(info.Error, "swarm leave --force") &&
		err != nil && err.Error() == info.Error, info
}

// TestACopyOfAHostIsRefused: a worker and then a manager are copied, and both run. The first one
// stays, and the copy can join as a new node.
func TestACopyOfAHostIsRefused(t *testing.T) {
	t.Parallel()
	m1, m2, w := newHost(t, "71.0", 1), newHost(t, "71.0", 2), newHost(t, "71.0", 3)
	m1.init(quick())
	m2.join(m1, asManager)
	w.join(m1, worker)
	want := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "worker ready"}
	expectNodes(t, m1, want)
	for i, first := range []*host{w, m2} {
		id := first.NodeID()
		second := first.copyOf(4 + i)
		second.start()
		eventually(t, "the copy is refused", func() (bool, any) { return second.refusedFor(id) })
		expectNodes(t, m1, want)
		if is, info := first.refusedFor(id); is {
			t.Fatalf("the first one is refused: %+v", info)
		}
		second.stop()
		second.start()
		eventually(t, "it stays refused", func() (bool, any) { return second.refusedFor(id) })
		if err := second.Leave(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		second.join(m1, worker)
		want[second.name] = "worker ready"
		expectNodes(t, m1, want)
	}
}

// TestAManagerMovesAndComesBack lets a copy at another address be the manager for a while, and then the
// original again. With it, the swarm survives the loss of another manager.
func TestAManagerMovesAndComesBack(t *testing.T) {
	t.Parallel()
	var m [3]*host
	for i := range m {
		m[i] = newHost(t, "72.0", i+1)
	}
	m[0].init(quick())
	m[1].join(m[0], asManager)
	m[2].join(m[0], asManager)
	all := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "manager ready reachable"}
	expectNodes(t, m[0], all)
	m[2].stop()
	moved := m[2].copyOf(4)
	moved.name = "host3"
	moved.start()
	expectNodes(t, m[0], all)
	eventually(t, "it is reached at its new address", func() (bool, any) {
		n, err := m[0].view().Node(moved.NodeID()), error(nil)
		return n != nil && n.Manager != nil && strings.HasPrefix(n.Manager.Addr, moved.ip+":"), err
	})
	moved.stop()
	m[2].start()
	eventually(t, "it is reached at its old address", func() (bool, any) {
		n := m[0].view().Node(m[2].NodeID())
		return n != nil && n.Manager != nil && strings.HasPrefix(n.Manager.Addr, m[2].ip+":"), n
	})
	expectNodes(t, m[0], all)
	m[1].kill()
	eventually(t, "two of three managers go on", func() (bool, any) {
		c, err := m[0].Control()
		if err != nil {
			return false, err
		}
		_, err = c.Configs.Create(t.Context(), api.ConfigSpec{Annotations: api.Annotations{Name: "later"}, Data: []byte("x")})
		return err == nil || strings.Contains(err.Error(), "already exists"), err
	})
}
