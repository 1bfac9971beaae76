package underlay

import (
	"errors"
	"net/netip"

	"github.com/vishvananda/netns"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// kernel is a WireGuard device in the kernel. It works without the daemon.
type kernel struct {
	*wgctrl.Client
	name string
}

// control opens a client that configures the kernel's device with this name.
func control(ns netns.NsHandle, name string) (*kernel, error) {
	k := &kernel{name: name}
	return k, namespace.Do(ns, func() (err error) { k.Client, err = wgctrl.New(); return err })
}

// adopt takes over the device of an earlier process with its key, so that the peers need no change.
func adopt(ns netns.NsHandle, name string) (driver, wgtypes.Key, error) {
	k, err := control(ns, name)
	if err != nil {
		return nil, wgtypes.Key{}, err
	}
	d, err := k.Device(name)
	if err == nil && d.PrivateKey == (wgtypes.Key{}) {
		err = errors.New("it has no key")
	}
	if err != nil {
		return nil, wgtypes.Key{}, errors.Join(err, k.Close())
	}
	return k, d.PrivateKey, nil
}

func (k *kernel) set(cfg wgtypes.Config) error { return k.ConfigureDevice(k.name, cfg) }

func (k *kernel) peers() ([]wgtypes.Peer, error) {
	d, err := k.Device(k.name)
	if err != nil {
		return nil, err
	}
	return d.Peers, nil
}

func (k *kernel) leave() { _ = k.Close() }

// asPeer converts a peer of the kernel's device.
func asPeer(p wgtypes.Peer) Peer {
	var out Peer
	if p.Endpoint != nil {
		at := p.Endpoint.AddrPort()
		out.Endpoint = netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
	}
	for _, n := range p.AllowedIPs {
		if a, ok := netip.AddrFromSlice(n.IP); ok {
			out.Addrs = append(out.Addrs, a)
		}
	}
	return out
}
