//go:build root

package firewall

import (
	"log/slog"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/namespace/namespacetest"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// TestLinksEndWithEitherContainer: a container's links are deleted with it, also those to a container that
// ended at the same moment.
func TestLinksEndWithEitherContainer(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	w := New(Config{NS: namespacetest.New(t), Owner: "0badcafe", Health: health.New(log), Log: log})
	defer w.disconnect()
	if err := w.Restore(); err != nil {
		t.Fatal(err)
	}
	rules := func() int { return w.nft.Rules(nft.IP4, Table, "forward") }
	before := rules()
	web, client, other := netip.MustParseAddr("172.17.0.2"), netip.MustParseAddr("172.17.0.3"), netip.MustParseAddr("172.17.0.4")
	to := hostport.Key{Addr: web, Proto: unix.IPPROTO_TCP, Port: 80}
	connect := func(of netip.Addr, links Links, want int) {
		t.Helper()
		if err := w.SetLinks([]netip.Addr{of}, links); err != nil {
			t.Fatal(err)
		}
		if got := rules() - before; got != want {
			t.Errorf("%d rules for links, want %d", got, want)
		}
	}
	connect(client, Links{{client, to}: true}, 1)
	connect(other, Links{{other, to}: true}, 2)
	connect(other, nil, 1)
	connect(web, nil, 0)
}
