package hostport

import (
	"math"
	"net/netip"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

func TestAClaimConflictsOnlyAtItsAddresses(t *testing.T) {
	table := New(netns.None(), false, nil)
	key := func(addr string) Key { return Key{Addr: netip.MustParseAddr(addr), Proto: unix.IPPROTO_TCP, Port: 80} }
	expect := func(owner, addr, want string) {
		t.Helper()
		if got, _ := table.claim(owner, key(addr)); got != want {
			t.Errorf("after the claim of %s, %s belongs to %s", owner, addr, got)
		}
	}

	expect("a", "127.0.0.1", "a")
	expect("b", "::", "b")
	expect("c", "0.0.0.0", "a")

	table.unclaim(key("127.0.0.1"))
	expect("c", "0.0.0.0", "c")
	expect("d", "::1", "b")
}

func TestMoreSocketsThanFilesAreRefusedAtOnce(t *testing.T) {
	table := New(netns.None(), false, nil)

	if few, many := table.CheckRoom(2), table.CheckRoom(math.MaxInt32); few != nil || many == nil {
		t.Errorf("for few sockets: %v; for too many: %v", few, many)
	}
}
