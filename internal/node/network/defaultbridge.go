package network

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/pool"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// The bridges of the default network and of the gateway network: Docker's names, and ours on a host
// where another engine has those.
const (
	dockerBridge  = "docker0"
	ownBridge     = "skep0"
	dockerGateway = "docker_gwbridge"
	ownGateway    = "skep_gwbridge"
)

// localBridges returns all bridges of this host whose addresses are meaningless on other hosts. configured is
// Config.Bridge.
func localBridges(configured string) []string {
	all := []string{dockerBridge, ownBridge, dockerGateway, ownGateway, "br-*"}
	if configured == "" || configured == NoBridge || slices.Contains(all, configured) {
		return all
	}
	return append(all, configured)
}

// addPredefined stores the networks bridge, host and none as they are configured. New calls it before
// the Manager is in use.
func (n *hostNetworks) addPredefined() error {
	for _, p := range []struct{ name, driver string }{{network.NetworkHost, hostnet.DriverHost}, {network.NetworkNone, hostnet.DriverNull}} {
		if n.store.network(p.name) != nil {
			continue
		}
		r := &hostnet.Network{ID: ident.Hex(), Name: p.name, Driver: p.driver, Created: time.Now().UTC(),
			IPAM: network.IPAM{Driver: hostnet.OwnIPAM, Config: []network.IPAMConfig{}}, Options: map[string]string{}, Labels: map[string]string{}}
		if err := n.store.networkFiles.Put(r.ID, r); err != nil {
			return err
		}
		n.store.putNetwork(r)
	}
	return n.addDefaultBridge()
}

// addDefaultBridge stores the network "bridge" as it is configured.
func (n *hostNetworks) addDefaultBridge() error {
	old := n.store.network(network.NetworkBridge)
	if n.cfg.Bridge == NoBridge {
		if old == nil {
			return nil
		}
		delete(n.store.networks, old.ID)
		return n.delete(old)
	}
	name, yielded, err := n.defaultInterface(old)
	if err != nil {
		return err
	}
	if yielded {
		n.cfg.Health.Set(health.BridgeTaken, dockerBridge, name)
	}
	r := &hostnet.Network{ID: ident.Hex(), Name: network.NetworkBridge, Driver: hostnet.DriverBridge, Created: time.Now().UTC(), IPv6: n.cfg.IPv6,
		Link: name, Yielded: yielded, MTU: n.cfg.MTU, ICC: !n.cfg.NoICC, Masquerade: !n.cfg.NoMasquerade, Default: true,
		HostIP: n.cfg.PublishIP, IPAM: network.IPAM{Driver: hostnet.OwnIPAM}, Labels: map[string]string{}}
	if err := n.inherit(r, old); err != nil {
		return err
	}
	if err := n.setDefaultSubnet(r, old, false, n.cfg.BIP, n.cfg.FixedCIDR); err != nil {
		return err
	}
	if err := n.setDefaultSubnet(r, old, true, n.cfg.BIP6, n.cfg.FixedCIDR6); err != nil {
		return err
	}
	r.Options = map[string]string{hostnet.OptDefault: "true", hostnet.OptICC: strconv.FormatBool(r.ICC), hostnet.OptMasquerade: strconv.FormatBool(r.Masquerade),
		hostnet.OptHostIP: r.HostIP.String(), hostnet.OptName: r.Link, hostnet.OptMTU: strconv.Itoa(r.MTU)}
	if err := n.chooseSubnets(r); err != nil {
		return fmt.Errorf("network %s: %w", r.Name, err)
	}
	if err := r.SetGateways(n.cfg.DefaultGateways); err != nil {
		return err
	}
	n.store.putNetwork(r)
	return n.store.networkFiles.Put(r.ID, r)
}

// inherit copies to the default bridge's record r what the configuration leaves open: from the old
// record, or from an interface that an operator created.
func (n *hostNetworks) inherit(r, old *hostnet.Network) error {
	if old != nil {
		r.ID, r.Created = old.ID, old.Created
		if old.Link == r.Link {
			r.Foreign = old.Foreign
			for _, s := range old.Subnets {
				if r.Has(s.Prefix.Addr().Is6()) {
					r.Subnets = append(r.Subnets, pool.Subnet{Prefix: s.Prefix, Gateway: s.Gateway})
				}
			}
			return nil
		}
		if !old.Foreign {
			if err := n.links.Remove(old.Link); err != nil {
				return err
			}
		}
	}
	for _, ipv6 := range hostnet.Families {
		addr, exists, err := n.links.Existing(r.Link, ipv6)
		if err != nil {
			return err
		}
		if r.Foreign = exists; addr.IsValid() && r.Has(ipv6) {
			r.Subnets = append(r.Subnets, pool.Subnet{Prefix: addr.Masked(), Gateway: addr.Addr()})
		}
	}
	return nil
}

// defaultInterface chooses the interface of the default bridge. yielded reports that it is not docker0 because another
// engine has that. A yielded name is kept even if docker0 is free, since after a reboot the other engine may start
// later.
func (n *hostNetworks) defaultInterface(old *hostnet.Network) (name string, yielded bool, err error) {
	if name = n.cfg.Bridge; name != "" {
		_, exists, err := n.links.Existing(name, false) // the family does not matter: only exists is used
		if err == nil && !exists && name != dockerBridge {
			err = errs.Invalidf("bridge device with non default name %s must be created manually", name)
		}
		return name, false, err
	}
	// Keep the name of the last start if it was yielded, or if it is not docker0 and containers still use it.
	if old != nil && (old.Yielded || old.Link != dockerBridge && n.store.inUseLocked(old.ID)) {
		marked, err := n.links.Marked(old.Link)
		if err != nil || !marked {
			return old.Link, old.Yielded, err // the interface is gone, or is from the first release, which set no owner mark
		}
		name, err = n.ownInterface(old.Link)
		return name, old.Yielded, err
	}
	return n.interfaceFor(dockerBridge, ownBridge)
}

// interfaceFor returns the interface name docker or, if another engine has that, own or a variant of it. yielded
// reports the second case.
func (n *hostNetworks) interfaceFor(docker, own string) (name string, yielded bool, err error) {
	taken, err := n.links.Taken(docker)
	if err != nil || !taken {
		return docker, false, err
	}
	name, err = n.ownInterface(own)
	n.log.Info("another engine has the interface, using another name", "interface", docker, "name", name)
	return name, true, err
}

// ownInterface returns name or, if another skep daemon has that interface, a name with this daemon's owner mark.
func (n *hostNetworks) ownInterface(name string) (string, error) {
	taken, err := n.links.Taken(name)
	if taken {
		prefix := "br-skep"
		if name == ownGateway {
			prefix = "br-skgw"
		}
		name = prefix + n.owner
	}
	return name, err
}
