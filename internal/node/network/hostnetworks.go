package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"sync"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/node/network/claims"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/pool"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// hostNetworks creates and removes the networks of this host: their records, interfaces and rules.
type hostNetworks struct {
	cfg      *Config
	log      *slog.Logger
	owner    string // the mark of this daemon's interfaces; see identity
	links    *link.Host
	firewall *firewall.Rules
	store    *store
	claims   *claims.Store
	changing keylock.Mutex // held while a network is created or removed
	creating keylock.Keyed // held while a node-local network is created, by id

	mu        sync.Mutex
	nodeLocal map[string]*nodeapi.WantedNetwork // by id; see nodelocal.go
	announced map[string]bool                   // overlay networks that the last Apply created or left, by id
	// attachments are the endpoints of containers that are no tasks, by the ids of their items.
	attachments map[string]bool
	applied     chan struct{} // closed by the next Apply
}

// create creates a network as a user requests it.
func (n *hostNetworks) create(ctx context.Context, req network.CreateRequest) (id string, err error) {
	r, err := n.describe(req)
	if err != nil {
		return "", err
	}
	return r.ID, n.add(ctx, r)
}

// describe checks a request and returns the record of its network. Subnets may still be missing.
func (n *hostNetworks) describe(req network.CreateRequest) (*hostnet.Network, error) {
	if err := hostnet.Check(req); err != nil {
		return nil, err
	}
	if req.ConfigOnly {
		return hostnet.NewConfigOnly(req), nil
	}
	from := ""
	if req.ConfigFrom != nil && req.ConfigFrom.Network != "" {
		from = req.ConfigFrom.Network
		config := n.store.network(from)
		if config == nil || !config.ConfigOnly {
			return nil, errs.NotFoundf("configuration network %q does not exist", from)
		}
		from, req = config.Name, config.Configure(req)
	} else if hostnet.DriverOf(req) == hostnet.DriverBridge {
		req.Options = withDefaults(req, n.cfg.Options)
	}
	// Shares reports whether the kernel supports macvlan or ipvlan.
	if kind := hostnet.DriverOf(req); kind != hostnet.DriverBridge && !n.links.Shares(kind) {
		return nil, errs.NotImplementedf("networks of driver %s need a kernel that has it, which this one does not (modprobe %[1]s)", kind)
	}
	r, err := hostnet.New(req, n.cfg.MTU)
	if err == nil {
		r.ConfigFrom = from
	}
	return r, err
}

// withDefaults adds the daemon's default options to those of a request.
func withDefaults(req network.CreateRequest, defaults map[string]string) map[string]string {
	all := maps.Clone(defaults)
	if all == nil {
		return req.Options
	}
	if on, _ := strconv.ParseBool(all[hostnet.OptIPv6]); !on && hostnet.HasIPv6Subnet(req) {
		delete(all, hostnet.OptIPv6) // a default does not overrule the subnet
	}
	maps.Copy(all, req.Options)
	return all
}

// add creates a network. An IPAM plugin is called before the lock is taken, because it may hang.
func (n *hostNetworks) add(ctx context.Context, r *hostnet.Network) error {
	err := n.leaseSubnets(ctx, r)
	if err == nil {
		if err = n.changing.LockContext(ctx); err == nil {
			err = n.addLocked(r)
			n.changing.Unlock()
		}
	}
	if err != nil {
		n.claims.ReleaseNetwork(context.WithoutCancel(ctx), r.ID, r.Claim)
		return err
	}
	n.log.Info("network created", "network", r.Name, "id", r.ID, "subnets", r.Prefixes())
	n.publish(events.ActionCreate, r)
	return nil
}

// addLocked chooses the subnets that r lacks, stores it and creates its interface and rules. The
// record is on disk before the interface exists, so that a crash leaves no unknown interface.
func (n *hostNetworks) addLocked(r *hostnet.Network) error {
	if err := n.chooseSubnets(r); err != nil {
		return err
	}
	if err := n.store.networkFiles.Put(r.ID, r); err != nil {
		return err
	}
	existed, err := n.ensureInterface(r)
	if other := n.store.sameParent(r); other != nil && !other.Foreign {
		existed = false // skep created the parent for the other network, so the last network that shares it deletes it
	}
	if r.Foreign = existed; existed && err == nil {
		err = n.store.networkFiles.Put(r.ID, r)
	}
	if err == nil && r.Driver == hostnet.DriverBridge {
		err = n.firewall.Add(r.Rules())
	}
	if err != nil {
		return errors.Join(err, n.delete(r))
	}
	n.store.putNetwork(r)
	return nil
}

// ensureInterface creates the bridge or parent interface of r unless it exists.
func (n *hostNetworks) ensureInterface(r *hostnet.Network) (existed bool, err error) {
	switch {
	case r.Driver == hostnet.DriverBridge:
		return n.links.Bridge(r.Bridge())
	case r.HasParent():
		created, err := n.links.Parent(r.Link, r.Link == r.DummyLink())
		return !created, err
	}
	return false, nil
}

// fitMTU determines the default MTU, and lowers the stored bridges that set none to it. A bridge whose containers
// can reach each other keeps its MTU while it has any, since they must agree. Only New calls it.
func (n *hostNetworks) fitMTU() (err error) {
	if n.cfg.MTU == 0 {
		if n.cfg.MTU, err = n.links.DefaultMTU(); err != nil {
			return fmt.Errorf("MTU of the default route: %w", err)
		}
	}
	for _, r := range n.store.networks {
		if r.Driver != hostnet.DriverBridge || r.Options[hostnet.OptMTU] != "" || r.MTU <= n.cfg.MTU ||
			r.ICC && n.store.inUseLocked(r.ID) {
			continue
		}
		r.MTU = n.cfg.MTU
		if err := n.store.networkFiles.Put(r.ID, r); err != nil {
			return err
		}
	}
	return nil
}

// chooseSubnets checks r against all other networks and chooses the subnets and gateways that it
// lacks.
func (n *hostNetworks) chooseSubnets(r *hostnet.Network) error {
	routed, err := n.links.Routed()
	if err != nil {
		return err
	}
	used, err := n.store.checkNetwork(r)
	if err != nil || r.ConfigOnly {
		return err
	}
	for _, ipv6 := range hostnet.Families {
		if r.Has(ipv6) && r.Subnet(ipv6) == nil {
			free, err := pool.Free(n.cfg.AddressPools, ipv6, append(used, routed...))
			if err != nil {
				return err
			}
			r.Subnets = append(r.Subnets, pool.Subnet{Prefix: free})
		}
	}
	for i := range r.Subnets {
		sub := &r.Subnets[i]
		if size := sub.Prefix; size.Addr().IsUnspecified() { // such as 0.0.0.0/24: a request for any subnet of this size
			if sub.Prefix, err = pool.Free(pool.Sized(n.cfg.AddressPools, size), size.Addr().Is6(), append(used, routed...)); err != nil {
				return err
			}
		}
		if pool.Overlaps(sub.Prefix, used) {
			return errs.Deniedf("Pool overlaps with other one on this address space")
		}
		used = append(used, sub.Prefix)
		if !sub.Gateway.IsValid() && !r.NeedsNoGateway(sub.Prefix.Addr().Is6()) {
			sub.Gateway = pool.First(sub.Prefix)
			if sub.Range.IsValid() && sub.Range.Addr().BitLen()-sub.Range.Bits() > 1 { // it has more than two addresses
				sub.Gateway = pool.First(sub.Range)
			}
		}
	}
	r.IPAM.Config = nil
	for _, s := range r.Subnets {
		r.IPAM.Config = append(r.IPAM.Config, network.IPAMConfig{Subnet: s.Prefix, IPRange: s.Range, Gateway: s.Gateway, AuxAddress: s.Aux})
	}
	return nil
}

// remove removes a network that has no containers.
func (n *hostNetworks) remove(ctx context.Context, ref string) error {
	if err := n.changing.LockContext(ctx); err != nil {
		return err
	}
	r, err := n.store.retire(ref)
	if err == nil {
		if err = n.delete(r); err != nil {
			err = fmt.Errorf("network %s: %w", r.Name, err)
		}
	}
	n.changing.Unlock()
	if err != nil {
		return err
	}
	n.claims.ReleaseNetwork(context.WithoutCancel(ctx), r.ID, r.Claim)
	n.log.Info("network removed", "network", r.Name, "id", r.ID)
	n.publish(events.ActionDestroy, r)
	return nil
}

// delete deletes the rules, the interface and the file of a network.
func (n *hostNetworks) delete(r *hostnet.Network) error {
	var err error
	if r.Driver == hostnet.DriverBridge {
		err = n.firewall.Remove(r.Link)
	}
	// Keep an interface that skep did not create, or that another macvlan or ipvlan network has as its parent.
	if !r.Foreign && r.Link != "" && n.store.sameParent(r) == nil {
		err = errors.Join(err, n.links.Remove(r.Link))
	}
	return errors.Join(err, n.store.networkFiles.Remove(r.ID))
}

// publish reports a network that was created or removed. engine reports the connections of
// containers.
func (n *hostNetworks) publish(action events.Action, r *hostnet.Network) {
	if n.cfg.Publish != nil {
		n.cfg.Publish(events.NetworkEventType, action,
			events.Actor{ID: r.ID, Attributes: map[string]string{"name": r.Name, "type": r.Driver}})
	}
}

// claimsNetwork returns a network as package claims knows it.
func claimsNetwork(r *hostnet.Network) *claims.Network {
	return &claims.Network{ID: r.ID, Name: r.Name, Plugin: r.IPAM.Driver, Options: r.IPAM.Options, Subnets: r.Subnets, Claim: r.Claim,
		NoGateway4: r.NeedsNoGateway(false), NoGateway6: r.NeedsNoGateway(true), ParentMAC: r.ParentMAC()}
}

// leaseSubnets requests r's subnets from its IPAM plugin, if it has one. They belong to r.Claim, also
// after an error.
func (n *hostNetworks) leaseSubnets(ctx context.Context, r *hostnet.Network) error {
	if !r.Leased() {
		return nil
	}
	if err := n.claims.CheckPlugin(ctx, r.IPAM.Driver); err != nil {
		return err
	}
	var routed []netip.Prefix
	// Avoid the host's routes, except for macvlan and ipvlan: their parent interface is usually in the network's subnet.
	if !r.HasParent() {
		var err error
		if routed, err = n.links.Routed(); err != nil {
			return err
		}
	}
	used, err := n.store.checkNetwork(r)
	if err != nil {
		return err
	}
	var missingFamilies []bool
	for _, ipv6 := range hostnet.Families {
		if r.Has(ipv6) && r.Subnet(ipv6) == nil {
			missingFamilies = append(missingFamilies, ipv6)
		}
	}
	request := claimsNetwork(r)
	err = n.claims.Subnets(ctx, request, missingFamilies, slices.Concat(used, routed))
	r.Subnets, r.Claim = request.Subnets, request.Claim
	return err
}
