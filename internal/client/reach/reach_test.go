package reach

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	published = "203.0.113.1"
	other     = "198.51.100.7"
)

// world has what an address does: the error of a connection, or the status with which it answers feed.CheckPath.
type world map[string]any

// checker returns the checker of a lone server that publishes the address published. Every name leads to other.
func (w world) checker(t *testing.T, endpoint string) *Checker {
	t.Setenv("PATH", "") // no ssh reads the user's configuration

	servers := map[string]string{}
	for addr, behaviour := range w {
		if status, answers := behaviour.(int); answers {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == feed.CheckPath {
					w.WriteHeader(status)
				}
			}))
			t.Cleanup(server.Close)
			servers[addr] = server.Listener.Addr().String()
		}
	}

	network := &Network{
		Lookup: func(context.Context, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr(other)}, nil
		},
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(addr)
			if servers[host] == "" {
				return nil, &net.OpError{Op: "dial", Err: w[host].(error)}
			}
			return new(net.Dialer).DialContext(ctx, network, servers[host])
		},
	}

	gateway := skepapi.GatewayStatus{Nodes: []skepapi.GatewayNode{{Name: "a"}}, PublishedAddrs: []netip.Addr{netip.MustParseAddr(published)}}
	gateway.Settings.HTTPPort, gateway.Settings.HTTPSPort = httpPort, httpsPort

	return NewChecker(t.Context(), network, gateway, endpoint)
}

func TestAVisitTellsItsObstaclesApart(t *testing.T) {
	const gateway, stranger = http.StatusNoContent, http.StatusNotFound

	for name, c := range map[string]struct {
		world       world
		host, login string
		outcome     Outcome
		words       string
	}{
		"dropped":  {world{published: os.ErrDeadlineExceeded}, published, published, Timeout, "firewall of your cloud provider"},
		"refused":  {world{published: syscall.ECONNREFUSED}, published, published, Refused, "skep gateway status"},
		"rejected": {world{published: syscall.EHOSTUNREACH}, published, published, NoRoute, "firewall of your cloud provider"},
		"CDN":      {world{other: gateway}, "shop.internal", published, Answered, "status 200 at " + other},
		"parked":   {world{other: stranger}, "shop.internal", published, Elsewhere, "record of shop.internal to " + published},
		"moved":    {world{published: os.ErrDeadlineExceeded}, published, other, Elsewhere, "skep.public-address=" + other + " a"},
		"taken":    {world{published: stranger}, published, other, Elsewhere, "skep stack set shop --host-name " + other},
		"ssh only": {world{published: gateway}, published, other, Answered, "answers with status 200. []"},
	} {
		site, _ := SiteAt(skepapi.RoutedURL{URL: "http://" + c.host}, "shop_web", "shop")
		r := c.world.checker(t, "ssh://root@"+c.login).Visit(t.Context(), site)
		if text := fmt.Sprint(r.Text, " ", r.Advice); r.Outcome != c.outcome || !strings.Contains(text, c.words) {
			t.Errorf("%s: got %s, want %s and %q in: %s", name, r.Outcome, c.outcome, c.words, text)
		}
	}
}
