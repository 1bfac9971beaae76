//go:build root

package underlay

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/testenv"
)

// TestOneNodeOfASwarmOnAHost: a second node would cut off the first one, so it gets no tunnel, and
// changes nothing. A node of another swarm is no obstacle.
func TestOneNodeOfASwarmOnAHost(t *testing.T) {
	testenv.NeedRoot(t)
	path, err := namespace.Make(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer namespace.Remove(path)
	err = namespace.DoAt(path, func(ns netns.NsHandle) error {
		links, err := link.On(ns, link.Mark{Owner: "0badcafe"})
		if err != nil {
			return err
		}
		defer links.Close()
		first := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "skep-wg"}} // any kernel has bridges
		if err := links.LinkAdd(first); err != nil {
			return err
		}
		at := cluster.TunnelAddr("one", "n1")
		if err := links.Raise(first, netip.PrefixFrom(at, cluster.TunnelNet(at).Bits())); err != nil {
			return err
		}
		u := New(Config{NS: ns, Links: links, Suffix: "-0badcafe", Log: slog.New(slog.DiscardHandler)})
		defer u.Close()
		if _, err := u.Open(cluster.TunnelAddr("one", "n2"), 2378); !errdefs.IsConflict(err) || !strings.Contains(err.Error(), "skep-wg") {
			t.Errorf("a second node: %v", err)
		}
		if u.nft.Has(nft.IP6, Table+"-0badcafe") {
			t.Error("the second node has written rules")
		}
		if err := u.checkAlone(cluster.TunnelAddr("two", "n2")); err != nil {
			t.Errorf("a node of another swarm: %v", err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
