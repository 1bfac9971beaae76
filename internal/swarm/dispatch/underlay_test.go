package dispatch

import (
	"bytes"
	"encoding/base64"
	"net/netip"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
)

// TestTunnelEndpoint: a node's WireGuard endpoint follows from its own description and the
// remote address of its session. Its address in the tunnel is always its own.
func TestTunnelEndpoint(t *testing.T) {
	addr := netip.MustParseAddr
	key := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, 32))
	taken := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{8}, 32))
	at := netip.MustParseAddrPort("192.168.1.5:2377")
	for name, test := range map[string]struct {
		labels      map[string]string
		key         string
		from        netip.Addr
		endpoint    netip.AddrPort
		data, known string
		refused     bool
	}{
		"without an underlay":    {key: key, from: at.Addr(), data: "6.6.6.6", known: "192.168.1.5"},
		"no key":                 {labels: map[string]string{"skep.underlay": "wireguard"}, from: at.Addr(), refused: true},
		"half a key":             {labels: map[string]string{"skep.underlay": "wireguard"}, key: key[:20], from: at.Addr(), refused: true},
		"a key with line breaks": {labels: map[string]string{"skep.underlay": "wireguard"}, key: key + "\n\n", from: at.Addr(), refused: true},
		"direct address":         {labels: map[string]string{"skep.underlay": "wireguard"}, key: key, from: addr("10.0.0.9"), endpoint: at, known: "192.168.1.5"},
		"behind NAT":             {labels: map[string]string{"skep.underlay": "wireguard"}, key: key, from: at.Addr(), known: "10.0.0.9"},
		"behind a port forward":  {labels: map[string]string{"skep.underlay": "wireguard"}, key: key, endpoint: at, known: "192.168.1.5"},
	} {
		t.Run(name, func(t *testing.T) {
			s := store.New()
			c := &cluster.Cluster{ID: "c", Spec: &swarm.Spec{Annotations: swarm.Annotations{Labels: test.labels}}}
			other := &cluster.Node{ID: "other", Spec: &swarm.NodeSpec{}, Description: &swarm.NodeDescription{}, Tunnel: cluster.Tunnel{Key: taken}}
			if err := s.Apply(1, store.Entry{Changes: []store.Change{store.PutCluster(c), store.Nodes.Create(other)}}); err != nil {
				t.Fatal(err)
			}
			l := &lead{srv: &Server{Config: Config{Store: s}}}
			sess := newSession(pki.Peer{NodeID: "n"}, "10.0.0.9:40000")
			stolen := &Hello{From: test.from, Tunnel: cluster.Tunnel{Key: taken, Endpoint: at}}
			if err := l.checkTunnel(sess, stolen); test.labels != nil && !errdefs.IsPermissionDenied(err) {
				t.Errorf("with another's key: %v", err)
			}
			h := &Hello{Addr: at.Addr(), DataAddr: addr("6.6.6.6"), From: test.from, Tunnel: cluster.Tunnel{Key: test.key, Endpoint: at}}
			if err := l.checkTunnel(sess, h); errdefs.IsFailedPrecondition(err) != test.refused || !test.refused && err != nil {
				t.Fatalf("%v, refused: %v", err, test.refused)
			}
			if test.refused {
				return
			}
			if test.data == "" {
				test.data = cluster.TunnelAddr("c", "n").String()
			}
			if h.Tunnel.Endpoint != test.endpoint || h.DataAddr.String() != test.data || h.Addr.String() != test.known {
				t.Errorf("%+v", h)
			}
		})
	}
}
