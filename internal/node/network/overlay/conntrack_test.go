package overlay

import (
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// TestRenewalsAreBounded: a client may have a flow from each port of many addresses. Flows beyond maxRenewed
// are left to expire instead of being renewed.
func TestRenewalsAreBounded(t *testing.T) {
	r := renewals{newest: map[nft.Ends]uint16{}, moves: map[nft.Family]map[nft.Ends]uint16{nft.IP4: {}}}
	to, fades := netip.MustParseAddrPort("10.0.0.1:53"), 0
	for i := range 3 * maxRenewed {
		from := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 16), 1}), uint16(i))
		if r.decide(&conntrack.Flow{OriginalSource: from, OriginalDest: to}, true, false) == conntrack.Expire {
			fades++
		}
	}
	if len(r.newest) != maxRenewed || len(r.moves[nft.IP4]) != maxRenewed || fades != 2*maxRenewed {
		t.Errorf("%d known, %d go on elsewhere, %d end softly", len(r.newest), len(r.moves[nft.IP4]), fades)
	}
	one := conntrack.Flow{OriginalSource: netip.MustParseAddrPort("10.1.0.1:7"), OriginalDest: to, Zone: 3}
	if r.decide(&one, false, false); r.newest[nft.Ends{From: one.OriginalSource, To: to}] != 3 || len(r.moves[nft.IP4]) != maxRenewed-1 {
		t.Error("a newer flow between the same ends does not count")
	}
}
