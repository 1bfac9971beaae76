package claims

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/ipam"
	"github.com/skep-dev/skep/internal/node/network/pool"
)

// A plugin is called before any lock is taken and before anything is on record, so that one that
// hangs delays only requests that need it.

// pluginTimeout limits all calls of a plugin for one network or one container together.
const pluginTimeout = 30 * time.Second

// Network is a network whose addresses a plugin assigns.
type Network struct {
	ID      string
	Name    string
	Plugin  string // the IPAM driver
	Options map[string]string
	Subnets []pool.Subnet
	Claim   string // id of the claim that has the subnets
	// NoGateway4 and NoGateway6 are set if no gateway address of the family has to be reserved.
	NoGateway4, NoGateway6 bool
	// ParentMAC is set if containers have the MAC address of a host interface.
	ParentMAC bool
}

// subnet returns a subnet in the form in which a plugin is asked for it.
func (n *Network) subnet(s pool.Subnet) ipam.Subnet {
	out := n.anySubnet(s.Prefix.Addr().Is6())
	out.Prefix, out.Range, out.Gateway, out.Pool = s.Prefix, s.Range, s.Gateway, s.Lease
	for _, a := range s.Aux {
		out.Reserved = append(out.Reserved, a)
	}
	slices.SortFunc(out.Reserved, netip.Addr.Compare)
	return out
}

// anySubnet returns a request for a subnet that the plugin chooses.
func (n *Network) anySubnet(ipv6 bool) ipam.Subnet {
	out := ipam.Subnet{IPv6: ipv6, NoGateway: n.NoGateway4, Options: n.Options}
	if ipv6 {
		out.NoGateway = n.NoGateway6
	}
	return out
}

func (s *Store) driver(name string) ipam.Driver {
	if s.cfg.Plugins == nil {
		return ipam.Driver{Name: name}
	}
	return ipam.Driver{Plugins: s.cfg.Plugins, Name: name}
}

// CheckPlugin returns an error if there is no IPAM plugin of this name.
func (s *Store) CheckPlugin(ctx context.Context, name string) error {
	if s.cfg.Plugins == nil {
		return nil // the first call of the plugin fails
	}
	if _, err := s.cfg.Plugins.Get(ctx, name, ipam.Kind); errdefs.IsNotFound(err) {
		return errs.NotFoundf("could not find plugin %s in v1 plugin registry: plugin not found", name)
	}
	return nil
}

// Subnets requests the subnets of a new network from its plugin and adds them to n: those in
// n.Subnets, which its user named, and one of each of the missing families that does not overlap
// with inUse. The subnets belong to n.Claim, also after an error.
func (s *Store) Subnets(ctx context.Context, n *Network, missing []bool, inUse []netip.Prefix) error {
	ctx, cancel := context.WithTimeout(ctx, pluginTimeout)
	defer cancel()
	d := s.driver(n.Plugin)
	space, _, err := d.AddressSpaces(ctx)
	if err != nil {
		return err
	}
	n.Claim = ident.Hex()
	claim := Claim{Attachment: Attachment{TaskID: n.Claim, NetworkID: n.ID}, Plugin: n.Plugin}
	named := len(n.Subnets)
	for _, ipv6 := range missing {
		sub, err := s.freeSubnet(ctx, d, space, n.anySubnet(ipv6), &claim, inUse)
		if err != nil {
			return err
		}
		n.Subnets = append(n.Subnets, pool.Subnet{Prefix: sub.Prefix, Gateway: sub.Gateway, Lease: sub.Pool})
	}
	for i := range n.Subnets[:named] {
		sub := &n.Subnets[i]
		got, leases, err := d.Allocate(ctx, space, n.subnet(*sub))
		if err = errors.Join(s.addLeases(&claim, leases), err); err != nil {
			return err
		}
		sub.Gateway, sub.Lease = got.Gateway, got.Pool
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replayed[n.ID] = true
	return nil
}

// freeSubnet lets a plugin choose a subnet that is not in use on this host.
func (s *Store) freeSubnet(ctx context.Context, d ipam.Driver, space string, want ipam.Subnet, claim *Claim, inUse []netip.Prefix) (ipam.Subnet, error) {
	sub, leases, overlapping, err := d.Choose(ctx, space, want, func(p netip.Prefix) bool { return pool.Overlaps(p, inUse) })
	rejected := Claim{Attachment: Attachment{TaskID: ident.Hex(), NetworkID: claim.NetworkID}, Plugin: d.Name}
	err = errors.Join(s.addLeases(claim, leases), s.addLeases(&rejected, overlapping), err)
	s.Release(context.WithoutCancel(ctx), rejected.TaskID)
	return sub, err
}

// ReleaseNetwork releases the subnets of a network that was removed.
func (s *Store) ReleaseNetwork(ctx context.Context, networkID, claim string) {
	s.mu.Lock()
	delete(s.replayed, networkID)
	s.mu.Unlock()
	s.Release(ctx, claim)
}

// Addresses are a container's addresses in one network. In a request, those that are zero are
// chosen by the plugin.
type Addresses struct {
	Addr, Addr6 netip.Addr
	MAC         string
	Claim       string // in a request: an attachment of the swarm to which the addresses belong, or ""
}

// Addresses requests one address of each family from the plugin of a network.
func (s *Store) Addresses(ctx context.Context, n *Network, families []bool, want Addresses) (_ Addresses, err error) {
	ctx, cancel := context.WithTimeout(ctx, pluginTimeout)
	defer cancel()
	d := s.driver(n.Plugin)
	needs, err := s.replay(ctx, n, d)
	if err != nil {
		return want, err
	}
	if needs.RequiresMACAddress && want.MAC == "" && !n.ParentMAC {
		mac := [6]byte{0x02, 0x42} // Docker's prefix, a locally administered unicast address
		rand.Read(mac[2:])
		want.MAC = net.HardwareAddr(mac[:]).String()
	}
	claim := Claim{Attachment: Attachment{TaskID: want.Claim, NetworkID: n.ID}, Plugin: n.Plugin, Swarm: want.Claim != ""}
	if want.Claim == "" {
		claim.TaskID = ident.Hex()
	}
	defer func() {
		if err != nil {
			s.Release(context.WithoutCancel(ctx), claim.TaskID)
		}
	}()
	mac := ""
	if needs.RequiresMACAddress {
		mac = want.MAC
	}
	for _, ipv6 := range families {
		addr := &want.Addr
		if ipv6 {
			addr = &want.Addr6
		}
		if *addr, err = s.address(ctx, d, n, *addr, ipv6, mac, &claim); err != nil {
			return want, err
		}
	}
	want.Claim = claim.TaskID
	return want, nil
}

// address requests an address from the subnets of a family in turn until the plugin assigns one.
func (s *Store) address(ctx context.Context, d ipam.Driver, n *Network, wanted netip.Addr, ipv6 bool, mac string, claim *Claim) (a netip.Addr, err error) {
	err = errs.Invalidf("no configured subnet contains IP address %s", wanted)
	for _, sub := range n.Subnets {
		if sub.Prefix.Addr().Is6() != ipv6 || wanted.IsValid() && !sub.Prefix.Contains(wanted) {
			continue
		}
		if a, err = d.Address(ctx, n.subnet(sub), wanted, mac); err == nil {
			return a, s.addLeases(claim, []ipam.Lease{{Pool: sub.Lease, Addr: a}})
		}
		if !errdefs.IsInvalidArgument(err) { // the plugin did not answer; a refusal is an invalid argument
			break
		}
	}
	return a, err
}

// replay returns the plugin's capabilities, after it has released the network's pending claims. If the plugin forgets
// its allocations when it ends (RequiresRequestReplay), replay requests those of the network again. As in Docker, that
// happens once in the daemon's life and before the plugin assigns more.
func (s *Store) replay(ctx context.Context, n *Network, d ipam.Driver) (needs ipam.Capabilities, err error) {
	unlock, err := s.replaying.Lock(ctx, n.ID)
	if err != nil {
		return needs, err
	}
	defer unlock()
	if err := s.releasePending(ctx, n.ID); err != nil {
		return needs, err
	}
	if needs, err = d.Capabilities(ctx); err != nil {
		return needs, err
	}
	s.mu.Lock()
	known := s.replayed[n.ID]
	var leases []ipam.Lease
	// Collect the addresses of containers: skip the claim of the subnets, and claims that are about to be released.
	for _, c := range s.claims {
		if c.NetworkID == n.ID && c.TaskID != n.Claim && c.Plugin != "" && !s.pending[c.TaskID] {
			leases = append(leases, c.Leases...)
		}
	}
	s.mu.Unlock()
	if needs.RequiresRequestReplay && !known {
		if err := s.replayAll(ctx, n, d, leases); err != nil {
			return needs, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replayed[n.ID] = true
	return needs, nil
}

// replayAll requests a network's subnets and the addresses in leases from the plugin again. It fails if the plugin does
// not answer, and can be repeated. Refusals are only logged: the plugin may still know the allocation.
func (s *Store) replayAll(ctx context.Context, n *Network, d ipam.Driver, leases []ipam.Lease) error {
	space, _, err := d.AddressSpaces(ctx)
	if err != nil {
		return err
	}
	for _, sub := range n.Subnets {
		want := n.subnet(sub)
		var addrs []netip.Addr
		if _, _, err := d.Allocate(ctx, space, want); errdefs.IsInvalidArgument(err) {
			s.cfg.Log.Warn("IPAM plugin refuses a subnet that it assigned earlier", "network", n.Name, "subnet", sub.Prefix, "err", err)
			addrs = slices.Clone(want.Reserved) // Allocate may have failed before it requested these and the gateway
			if want.Gateway.IsValid() {
				addrs = append(addrs, want.Gateway)
			}
		} else if err != nil {
			return err
		}
		for _, l := range leases {
			if l.Pool == sub.Lease {
				addrs = append(addrs, l.Addr)
			}
		}
		for _, a := range addrs {
			if _, err := d.Address(ctx, want, a, ""); errdefs.IsInvalidArgument(err) {
				s.cfg.Log.Warn("IPAM plugin refuses an address that it assigned earlier", "network", n.Name, "addr", a, "err", err)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}
