// Package underlay connects the hosts of a swarm by WireGuard, if the swarm has such an underlay. It
// configures the device and its peers from the cluster.Items that managers send, and adds firewall rules
// that keep other traffic out. WireGuard runs in the kernel if that supports it, otherwise in this process.
// Package network calls it. Package overlay opens a Device of its own for encrypted networks.
//
// A new process finds the device and the nftables tables by name. The tables stay when the device is gone,
// so that no packet for the tunnel leaves the host unencrypted.
package underlay

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// overhead is what WireGuard adds to a packet over IPv6. The MTU of the tunnel is never above that of
// Ethernet, because the path to other hosts is not known.
const (
	overhead = 80
	maxMTU   = 1500 - overhead
	minMTU   = 1280 // the minimum for IPv6
)

// Config configures an Underlay or a Device.
type Config struct {
	NS     netns.NsHandle
	Links  *link.Host
	Suffix string // of the names of the device and the tables, if another daemon has the plain ones
	Log    *slog.Logger
}

// Underlay manages the WireGuard device of a host. Its methods may be called from several goroutines.
type Underlay struct {
	cfg  Config
	name string // of the device
	nft  *nft.Conn

	ioLock  keylock.Mutex // guards the following
	at      netip.Addr    // this host's address in the tunnel
	port    uint16
	dev     *Device // nil if it is not open
	all     hosts
	isRelay bool // this host relays packets between others
}

// New returns an Underlay that is not open.
func New(cfg Config) *Underlay {
	return &Underlay{cfg: cfg, name: "skep-wg" + cfg.Suffix[:min(len(cfg.Suffix), 8)], nft: nft.On(cfg.NS), ioLock: keylock.NewMutex(), all: hosts{}}
}

// Open creates the device with this host's address in the tunnel and returns its public key. It receives
// packets at a UDP port of all addresses of the host. Open is idempotent.
func (u *Underlay) Open(at netip.Addr, port uint16) (key string, err error) {
	u.ioLock.Lock()
	defer u.ioLock.Unlock()
	if u.dev != nil && u.at == at && u.port == port && u.dev.Up() {
		return u.dev.PublicKey().String(), nil
	}
	if err := u.open(at, port); err != nil {
		u.close()
		return "", fmt.Errorf("the swarm's WireGuard underlay: %w", err)
	}
	return u.dev.PublicKey().String(), u.follow()
}

func (u *Underlay) open(at netip.Addr, port uint16) error {
	u.close()
	if err := u.checkAlone(at); err != nil {
		return err
	}
	u.at, u.port = at, port
	if err := u.writeRules(); err != nil { // before the device exists
		return err
	}
	mtu, err := u.mtu()
	if err != nil {
		return err
	}
	spec := DeviceSpec{Name: u.name, MTU: mtu, Addr: netip.PrefixFrom(at, cluster.TunnelNet(at).Bits()), Port: port}
	if u.dev, err = OpenDevice(u.cfg, spec); err != nil {
		return err
	}
	return u.writeRelay()
}

// checkAlone returns an error if another node of the swarm has its end of the tunnel in this network
// namespace: the rules of each would drop the packets of the other.
func (u *Underlay) checkAlone(at netip.Addr) error {
	all, err := u.cfg.Links.AddrList(nil, unix.AF_INET6)
	if err != nil {
		return err
	}
	for _, a := range all {
		if !cluster.TunnelNet(at).Contains(link.ToPrefix(a.IPNet).Addr()) {
			continue
		}
		l, err := u.cfg.Links.LinkByIndex(a.LinkIndex)
		if err == nil && l.Attrs().Name != u.name {
			return errs.Conflictf("interface %s belongs to another node of this swarm: a host can have one node of a swarm with --underlay wireguard", l.Attrs().Name)
		}
	}
	return nil
}

// mtu returns the MTU of the tunnel, which follows from the lowest MTU of the host's default routes.
func (u *Underlay) mtu() (int, error) {
	routes, err := u.cfg.Links.RouteList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return 0, err
	}
	mtu := maxMTU
	for _, r := range routes {
		if r.Dst != nil && !r.Dst.IP.IsUnspecified() || r.LinkIndex == 0 {
			continue // not a default route, or one without a single interface
		}
		if l, err := u.cfg.Links.LinkByIndex(r.LinkIndex); err == nil {
			mtu = min(mtu, l.Attrs().MTU-overhead)
		}
	}
	return max(mtu, minMTU), nil
}

// InKernel reports whether the tunnel is open, and whether WireGuard runs in the kernel.
func (u *Underlay) InKernel() (kernel, open bool) {
	u.ioLock.Lock()
	defer u.ioLock.Unlock()
	return u.dev != nil && u.dev.InKernel(), u.dev != nil
}

// Apply updates the peers from the items of the swarm's hosts: all of them if complete is set, otherwise
// those that changed. It is idempotent.
func (u *Underlay) Apply(complete bool, items []nodeapi.Item) error {
	u.ioLock.Lock()
	defer u.ioLock.Unlock()
	if !u.all.apply(complete, items) || u.dev == nil {
		return nil // Open sets the peers of a device that is not open yet
	}
	return u.follow()
}

// follow updates the peers of the device.
func (u *Underlay) follow() error {
	if len(u.all) == 0 {
		return nil // no manager has sent them yet
	}
	if err := u.dev.SetPeers(u.all.peers(u.at)); err != nil {
		return fmt.Errorf("the swarm's WireGuard underlay: %w", err)
	}
	if relays := u.all.relays(u.at); relays != u.isRelay {
		u.isRelay = relays
		return u.writeRelay()
	}
	return nil
}

// Close stops WireGuard in this process. A device in the kernel keeps working.
func (u *Underlay) Close() {
	u.ioLock.Lock()
	defer u.ioLock.Unlock()
	u.close()
	u.nft.Close()
}

func (u *Underlay) close() {
	if u.dev != nil {
		u.dev.Close()
	}
	u.dev, u.isRelay = nil, false
}

// Remove deletes the device and the rules, when the node leaves the swarm.
func (u *Underlay) Remove() error {
	u.ioLock.Lock()
	defer u.ioLock.Unlock()
	u.close()
	u.all, u.at = hosts{}, netip.Addr{}
	theirs, err := u.cfg.Links.Taken(u.name)
	if err == nil && !theirs {
		err = u.cfg.Links.Remove(u.name)
	}
	return errors.Join(err, DropTables(u.nft, u.cfg.Suffix))
}
