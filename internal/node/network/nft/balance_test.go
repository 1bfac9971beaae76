//go:build root

package nft

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/nftables"

	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
)

// Each of thousands of backends gets its share of the connections, in both families and also with unequal
// weights: the kernel's map has an entry for every number that the rule may generate.
func TestBalanceReachesEveryBackEnd(t *testing.T) {
	c := On(namespacetest.New(t))
	defer c.Close()
	for _, f := range []Family{IP4, IP6} {
		for n, backEnds := range map[int]int{2: 2, 2341: 2341, 4093: 103, 16381: 5000} {
			t.Run(fmt.Sprintf("family %d, %d back ends in %d parts", f, backEnds, n), func(t *testing.T) {
				to := make([]netip.Addr, n)
				for i := range to {
					to[i] = backEnd(f, i%backEnds)
				}
				b := c.Batch()
				table := b.RecreateTable(f, "balance")
				b.Balance(b.Chain(table, "to"), to, 80, false)
				if err := b.Commit(); err != nil {
					t.Fatal(err)
				}
				s, err := c.dial()
				if err != nil {
					t.Fatal(err)
				}
				have, err := s.GetSetElements(&nftables.Set{Table: table.Table, Name: "__map0"})
				if err != nil {
					t.Fatal(err)
				}
				if len(have) != n {
					t.Errorf("the kernel has %d parts of %d", len(have), n)
				}
				for _, e := range have {
					i := binary.NativeEndian.Uint32(e.Key)
					if a, _ := netip.AddrFromSlice(e.Val); i >= uint32(n) || a != to[i] {
						t.Fatalf("number %d leads to %s", i, a)
					}
				}
			})
		}
	}
}

// backEnd returns the address of backend i.
func backEnd(f Family, i int) netip.Addr {
	if f == IP6 {
		b := netip.MustParseAddr("fd00::").As16()
		binary.BigEndian.PutUint32(b[12:], uint32(i))
		return netip.AddrFrom16(b)
	}
	return netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
}

// Any number of elements can be added to and read from named sets, also with the longest key type.
func TestSetsTakeThousandsOfElements(t *testing.T) {
	c := On(namespacetest.New(t))
	defer c.Close()
	b := c.Batch()
	table := b.RecreateTable(IP6, "many")
	chains := b.Set(table.Chains("chains", Dest, Proto, Port))
	var all []Element
	for i := range 1500 {
		name := fmt.Sprintf("a-chain-with-a-rather-long-name-for-the-address-%s", backEnd(IP6, i))
		b.Chain(table, name)
		all = append(all, Chain(append(backEnd(IP6, i).AsSlice(), PortKey(6, 80)...), name))
	}
	b.Add(chains, all...)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	left := func() int {
		s, err := c.dial()
		if err != nil {
			t.Fatal(err)
		}
		have, err := s.GetSetElements(chains.Set)
		if err != nil {
			t.Fatal(err)
		}
		return len(have)
	}
	if n := left(); n != len(all) {
		t.Errorf("%d elements of %d", n, len(all))
	}
	b = c.Batch()
	b.Del(chains, all[1:]...)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	if n := left(); n != 1 {
		t.Errorf("%d elements are left, want 1", n)
	}
}
