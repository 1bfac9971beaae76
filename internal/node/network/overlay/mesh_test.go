package overlay

import (
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// TestMeshOfANewIngressNetwork: the mesh switches to the new network before the last task has left the old
// one.
func TestMeshOfANewIngressNetwork(t *testing.T) {
	old := nodeapi.WantedNetwork{ID: "a", VNI: 1, Ingress: true, Removed: true, NodeAddr: netip.MustParseAddr("10.0.0.2")}
	next := nodeapi.WantedNetwork{ID: "b", VNI: 2, Ingress: true, NodeAddr: netip.MustParseAddr("10.0.1.2")}
	if got := wantedMesh(map[string]*view{"a": {net: old}, "b": {net: next}}, nil, place{}); got == nil || got.addrs[0] != next.NodeAddr {
		t.Errorf("mesh: %+v", got)
	}
}
