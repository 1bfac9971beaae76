package overlay

import (
	"log/slog"
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// TestOldManagersAreReported: managers of an earlier release send endpoints without the PortOffset of
// their node. They never send a node its own peer.
func TestOldManagersAreReported(t *testing.T) {
	board := health.New(slog.New(slog.DiscardHandler))
	for _, c := range []struct {
		offset   uint16
		reported bool
	}{{0, true}, {8, false}} {
		m, _ := model{}.apply(true, []nodeapi.Item{
			{Kind: nodeapi.ItemNetwork, ID: "app", Network: &nodeapi.WantedNetwork{ID: "app", Name: "app", VNI: 5, Subnet: netip.MustParsePrefix("10.0.1.0/24")}},
			endpointItem(nodeapi.Endpoint{NetworkID: "app", TaskID: "t", NodeID: "n1", PortOffset: c.offset, Addr: netip.MustParseAddr("10.0.1.9")}),
		})
		self := ownNode{node: "n1", addr: netip.MustParseAddr("10.99.0.1"), offset: 8}
		reportOldManagers(board, map[string]*view{"app": m["app"].view(nil, self)})
		if got := board.Details(health.DataPath); (len(got) > 0) != c.reported {
			t.Errorf("managers send the offset %d: %v", c.offset, got)
		}
	}
}
