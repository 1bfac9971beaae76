package underlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/link"
)

// Key is a public or private key of WireGuard.
type Key = wgtypes.Key

// DeviceSpec describes a WireGuard device.
type DeviceSpec struct {
	Name string
	// Alias marks the interface as the caller's. If it is empty, the interface has the mark of the daemon.
	Alias string
	MTU   int
	Addr  netip.Prefix // the host's IPv6 address in the tunnel
	Port  uint16       // UDP, at all addresses of the host
	// PrivateKey is the device's key. If it is zero, a device of an earlier process keeps its key, and a new
	// device gets a random one.
	PrivateKey Key
}

// Device is a WireGuard device: in the kernel if that supports it, otherwise in this process. Only one goroutine
// may use it at a time.
type Device struct {
	cfg    Config
	spec   DeviceSpec
	index  int
	driver driver
	key    Key
	peers  map[Key]Peer // as the driver has them
}

// driver is an implementation of WireGuard.
type driver interface {
	set(wgtypes.Config) error
	// peers returns the peers that an earlier process has configured.
	peers() ([]wgtypes.Peer, error)
	// leave is called when the daemon ends. A device in the kernel keeps working.
	leave()
}

// OpenDevice takes over the kernel's device from an earlier process, or creates one.
func OpenDevice(cfg Config, spec DeviceSpec) (*Device, error) {
	d := &Device{cfg: cfg, spec: spec, peers: map[Key]Peer{}}
	if err := d.create(); err != nil {
		return nil, err
	}
	if err := d.configure(); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// create sets the driver and the key.
func (d *Device) create() (err error) {
	links, name := d.cfg.Links, d.spec.Name
	if theirs, err := d.taken(); err != nil || theirs {
		return errors.Join(err, errs.Conflictf("interface %s is there already and is not ours", name))
	}
	if l, err := links.LinkByName(name); err == nil && l.Type() == "wireguard" {
		if d.driver, d.key, err = adopt(d.cfg.NS, name); err == nil {
			return nil
		}
		d.cfg.Log.Warn("cannot take over the WireGuard device, creating it again", "err", err)
	}
	if err := links.Remove(name); err != nil {
		return err
	}
	if d.key, err = wgtypes.GeneratePrivateKey(); err != nil {
		return err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = name, d.spec.MTU
	err = links.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if errors.Is(err, unix.EOPNOTSUPP) {
		d.driver, err = newUserspace(d.cfg.NS, name, d.spec.MTU, d.cfg.Log)
		return err
	}
	if err != nil {
		return err
	}
	if d.driver, err = control(d.cfg.NS, name); err != nil {
		return errors.Join(err, links.Remove(name))
	}
	return nil
}

// taken reports whether an interface with the device's name exists and has another owner.
func (d *Device) taken() (bool, error) {
	if d.spec.Alias == "" {
		return d.cfg.Links.Taken(d.spec.Name)
	}
	l, err := d.cfg.Links.LinkByName(d.spec.Name)
	if link.Missing(err) {
		return false, nil
	}
	return err == nil && l.Attrs().Alias != d.spec.Alias, err
}

// configure gives the device its owner, key, port and address, and reads its peers.
func (d *Device) configure() error {
	l, err := d.cfg.Links.LinkByName(d.spec.Name)
	if err != nil {
		return err
	}
	d.index = l.Attrs().Index
	if d.spec.Alias == "" {
		err = d.cfg.Links.Own(l)
	} else {
		err = d.cfg.Links.LinkSetAlias(l, d.spec.Alias)
	}
	if err != nil {
		return err
	}
	if d.spec.PrivateKey != (Key{}) {
		d.key = d.spec.PrivateKey
	}
	port := int(d.spec.Port)
	if err := d.driver.set(wgtypes.Config{PrivateKey: &d.key, ListenPort: &port}); err != nil {
		return fmt.Errorf("UDP port %d: %w", port, err)
	}
	known, err := d.driver.peers()
	if err != nil {
		return err
	}
	for _, p := range known {
		d.peers[p.PublicKey] = asPeer(p)
	}
	// RaiseBare turns the automatic link-local address off, so that all packets have the source address that peers allow.
	if err := errors.Join(d.cfg.Links.RaiseBare(l, true), d.cfg.Links.Raise(l, d.spec.Addr)); err != nil {
		return fmt.Errorf("IPv6 address %s, which the tunnel needs: %w", d.spec.Addr.Addr(), err)
	}
	return nil
}

// Spec returns what the device was opened with.
func (d *Device) Spec() DeviceSpec { return d.spec }

// Index returns the index of the device's interface.
func (d *Device) Index() int { return d.index }

// PublicKey returns the key by which peers know the device.
func (d *Device) PublicKey() Key { return d.key.PublicKey() }

// InKernel reports whether WireGuard runs in the kernel.
func (d *Device) InKernel() bool {
	_, ok := d.driver.(*kernel)
	return ok
}

// Up reports whether the device's interface still exists and is up.
func (d *Device) Up() bool {
	l, err := d.cfg.Links.LinkByIndex(d.index)
	return err == nil && l.Attrs().Flags&net.FlagUp != 0
}

// SetPeers makes these the only peers of the device. The caller must not change the map afterwards.
func (d *Device) SetPeers(want map[Key]Peer) error {
	if changes := diffPeers(d.peers, want); len(changes) > 0 {
		if err := d.driver.set(wgtypes.Config{Peers: changes}); err != nil {
			return err
		}
	}
	d.peers = want
	return nil
}

// Close stops WireGuard in this process. A device in the kernel keeps working.
func (d *Device) Close() { d.driver.leave() }
