package membership

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	api "github.com/moby/moby/api/types/swarm"
)

// TestAManagerThatIsStartingSaysSo: a client that gets "not a manager" might create another swarm.
func TestAManagerThatIsStartingSaysSo(t *testing.T) {
	t.Parallel()
	h := newHost(t, "59.0", 1)
	h.init(quick())
	starting := func(n *Node, when string) {
		t.Helper()
		_, err := n.Control()
		if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "is starting") {
			t.Errorf("%s: %v", when, err)
		}
	}
	mgr := h.cur.Load().manager.Swap(nil)
	starting(h.Node, "before the manager has started")
	h.cur.Load().manager.Store(mgr)
	h.stop()
	n := New(h.cfg)
	starting(n, "before the membership is loaded")
	if st := n.Info(t.Context()).LocalNodeState; st != api.LocalNodeStatePending {
		t.Errorf("info says %s", st)
	}
}
