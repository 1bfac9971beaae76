package overlay

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/node/network/underlay"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// tunnelNet contains the addresses of nodes in the WireGuard tunnel. They are link-local because a VXLAN device
// then receives only from its lower interface, and sends only by the interface of a forwarding entry: no firewall
// rule is needed to keep its packets off other interfaces.
var tunnelNet = netip.MustParsePrefix("fe80::/64")

// tunnelMTU is the MTU of the tunnel's interface. It limits no network, so packets of a network whose own MTU is
// too large for the path are fragmented after encryption.
const tunnelMTU = 65000

// tunnelAddr returns the address of a node in the tunnel.
func tunnelAddr(nodeID string) netip.Addr {
	a, sum := tunnelNet.Addr().As16(), sha256.Sum256([]byte(nodeID))
	copy(a[8:], sum[:])
	return netip.AddrFrom16(a)
}

// hostTunnel is the WireGuard device that carries the VXLAN packets of all encrypted networks to the nodes that
// IPsec does not reach. It exists only while there are such nodes.
type hostTunnel struct {
	cfg   underlay.Config
	alias string // like that of a network's interfaces, so that sweepDevices deletes it when it is not wanted
	key   *tunnelKey
	dev   *underlay.Device // nil if it is not open; belongs to the holder of Overlay.ioLock
}

// TunnelInterface returns the name of the WireGuard interface if an encrypted network needs it, and otherwise "".
func (o *Overlay) TunnelInterface() string {
	for _, v := range o.snapshot() {
		if o.esp.needsTunnel(v) {
			return o.place.get().tunnel()
		}
	}
	return ""
}

// followTunnel opens, updates or removes the WireGuard device. Networks whose VXLAN device is not bound to the
// present one are dirty.
func (o *Overlay) followTunnel(views map[string]*view) error {
	var tunnelled *view // any network that needs the tunnel
	peers, keyless := map[underlay.Key]underlay.Peer{}, map[netip.Addr]bool{}
	for _, id := range slices.Sorted(maps.Keys(views)) {
		if v := views[id]; o.esp.needsTunnel(v) {
			tunnelled = v
			o.addTunnelPeers(v, peers, keyless)
		}
	}
	reportKeyless(o.cfg.Health, keyless)
	var err error
	switch {
	case tunnelled != nil:
		err = o.tunnel.open(o.place.get().tunnel(), tunnelled, peers)
	case o.tunnel.dev != nil:
		err = o.tunnel.remove()
	}
	for id, d := range o.devices {
		if v := views[id]; v != nil && d.tunnel != o.tunnelFor(v) {
			o.dirty[id] = true
		}
	}
	if err != nil {
		return fmt.Errorf("WireGuard: %w", err)
	}
	return nil
}

// addTunnelPeers adds the nodes of a network that IPsec does not reach to peers, or to keyless if they have no key.
func (o *Overlay) addTunnelPeers(v *view, peers map[underlay.Key]underlay.Peer, keyless map[netip.Addr]bool) {
	for _, p := range v.peers {
		at := v.at(p.DataAddr, p.PortOffset)
		switch {
		case !v.reaches(p.NodeID, at) || o.esp.reaches(at):
		case len(p.WireGuard) == len(underlay.Key{}):
			key := underlay.Key(p.WireGuard)
			addrs := append(peers[key].Addrs, tunnelAddr(p.NodeID))
			slices.SortFunc(addrs, netip.Addr.Compare)
			peers[key] = underlay.Peer{Endpoint: tunnelPort(at), Addrs: slices.Compact(addrs)}
		default:
			keyless[p.DataAddr] = true
		}
	}
}

// tunnelFor returns the index of the WireGuard interface if it is open and a network needs it, and otherwise 0.
func (o *Overlay) tunnelFor(v *view) int {
	if o.tunnel.dev == nil || !o.esp.needsTunnel(v) {
		return 0
	}
	return o.tunnel.dev.Index()
}

// open opens the device for the node of v, unless it is open, and sets its peers.
func (t *hostTunnel) open(name string, v *view, peers map[underlay.Key]underlay.Peer) error {
	key, err := t.key.get()
	if err != nil {
		return err
	}
	spec := underlay.DeviceSpec{
		Name: name, Alias: t.alias, MTU: tunnelMTU, Port: tunnelPort(v.own()).Port(), PrivateKey: underlay.Key(key.Bytes()),
		Addr: netip.PrefixFrom(tunnelAddr(v.self.node), tunnelNet.Bits()),
	}
	if t.dev != nil && (t.dev.Spec() != spec || !t.dev.Up()) {
		if err := t.remove(); err != nil {
			return err
		}
	}
	if t.dev == nil {
		if t.dev, err = underlay.OpenDevice(t.cfg, spec); err != nil {
			return err
		}
		t.cfg.Log.Info("IPsec is unavailable here or on other hosts; encrypting with WireGuard", "port", spec.Port, "kernel", t.dev.InKernel())
	}
	return t.dev.SetPeers(peers)
}

// close stops WireGuard in this process. A device in the kernel keeps working.
func (t *hostTunnel) close() {
	if t.dev != nil {
		t.dev.Close()
		t.dev = nil
	}
}

// remove deletes the device, which is open. The kernel deletes its VXLAN devices with it.
func (t *hostTunnel) remove() error {
	name := t.dev.Spec().Name
	t.close()
	return t.cfg.Links.Remove(name)
}

// maxNamed bounds the hosts that a warning names.
const maxNamed = 5

// reportKeyless reports the hosts that neither IPsec nor WireGuard reaches.
func reportKeyless(report *health.Board, hosts map[netip.Addr]bool) {
	const about = "encrypted networks"
	if len(hosts) == 0 {
		report.Clear(health.EncryptionUnavailable, about)
		return
	}
	var names []string
	for _, host := range slices.SortedFunc(maps.Keys(hosts), netip.Addr.Compare) {
		names = append(names, host.String())
	}
	if more := len(names) - maxNamed; more > 0 {
		names = append(names[:maxNamed], fmt.Sprintf("%d more hosts", more))
	}
	report.Set(health.EncryptionUnavailable, about, strings.Join(names, ", "))
}
