//go:build root

package machine

import (
	"fmt"
	"os"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/testenv"
)

// The other callers stand in for the kernel, which deletes the interface of a stopped machine.
func TestUnplugWhileTheInterfaceDisappears(t *testing.T) {
	testenv.NeedRoot(t)
	m := &Machine{Link: fmt.Sprintf("sku%d", os.Getpid())}
	for range 30 {
		if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: m.Link}, PeerName: m.Link + "p"}); err != nil {
			t.Fatal(err)
		}
		var callers errgroup.Group
		for range 8 {
			callers.Go(func() error { return unplug(m) })
		}
		if err := callers.Wait(); err != nil {
			t.Fatal(err)
		}
	}
}
