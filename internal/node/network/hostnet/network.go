// Package hostnet describes the networks of one host. It checks create requests, converts them to the
// records that are stored, and derives interfaces, gateways and firewall rules from these. It changes
// nothing on the host: package network does.
package hostnet

import (
	"encoding/json"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/pool"
)

// Docker's names of drivers and of the options of bridge networks.
const (
	DriverBridge  = hostinfo.NetworkBridge
	DriverMacvlan = hostinfo.NetworkMacvlan
	DriverIPvlan  = hostinfo.NetworkIPvlan
	DriverHost    = hostinfo.NetworkHost
	DriverNull    = hostinfo.NetworkNull
	DriverOverlay = hostinfo.NetworkOverlay

	OptName       = "com.docker.network.bridge.name"
	OptICC        = "com.docker.network.bridge.enable_icc"
	OptMasquerade = "com.docker.network.bridge.enable_ip_masquerade"
	OptHostIP     = "com.docker.network.bridge.host_binding_ipv4"
	OptDefault    = "com.docker.network.bridge.default_bridge"
	OptMode4      = "com.docker.network.bridge.gateway_mode_ipv4"
	OptMode6      = "com.docker.network.bridge.gateway_mode_ipv6"
	OptInhibit    = "com.docker.network.bridge.inhibit_ipv4"
	OptTrusted    = "com.docker.network.bridge.trusted_host_interfaces"
	OptIfPrefix   = "com.docker.network.container_iface_prefix"
	OptFrom4      = "com.docker.network.host_ipv4"
	OptFrom6      = "com.docker.network.host_ipv6"
	OptMTU        = "com.docker.network.driver.mtu"
	OptIPv4       = "com.docker.network.enable_ipv4"
	OptIPv6       = "com.docker.network.enable_ipv6"
)

// Network is a network of this host as it is stored on disk. The names of its fields are the keys
// of the file. A record is replaced, never changed, once other goroutines can see it.
type Network struct {
	ID         string
	Name       string
	Driver     string // bridge, macvlan, ipvlan, host or null
	Created    time.Time
	NoIPv4     bool
	IPv6       bool
	Subnets    []pool.Subnet // of a bridge one for each of its address families
	IPAM       network.IPAM  // as the API shows it
	Options    map[string]string
	Labels     map[string]string
	Internal   bool
	Attachable bool
	Link       string // the bridge, or the parent interface of macvlan and ipvlan
	Foreign    bool   // the bridge existed before the network and stays after it
	MTU        int
	ICC        bool // containers may connect to each other
	Masquerade bool
	HostIP     netip.Addr // where ports are published by default
	Mode4      string     // gateway mode of each family; "" is "nat"
	Mode6      string
	From4      netip.Addr // source address of SNAT; zero is that of the outgoing interface
	From6      netip.Addr
	Inhibit    bool     // the bridge has no IPv4 address, since another host is the gateway
	Trusted    []string // host interfaces from which published ports are reached at the containers' IP addresses
	IfPrefix   string   // begins the names of interfaces in containers; "" is "eth"
	ShareMode  string   // mode and flag of macvlan and ipvlan
	ShareFlag  string
	ConfigOnly bool   // see NewConfigOnly
	ConfigFrom string // the config-only network from which this one was created
	Default    bool   // the network "bridge", whose containers have no DNS names
	Yielded    bool   // the bridge is not docker0, because another engine has that
	Unasked    bool   // the gateway network, created by this daemon and not by a user
	Swarm      bool   // node-local network of the swarm
	Claim      string `json:"Held"` // of the subnets that an IPAM plugin has assigned
}

// Families are the address families, IPv4 first, as the parameter ipv6 of functions has them.
var Families = []bool{false, true}

// Has reports whether r has an address family.
func (r *Network) Has(ipv6 bool) bool {
	if ipv6 {
		return r.IPv6
	}
	return !r.NoIPv4
}

// Subnet returns the first subnet of a family, or nil if there is none or it is not chosen yet.
func (r *Network) Subnet(ipv6 bool) *pool.Subnet {
	for i := range r.Subnets {
		if r.Subnets[i].Prefix.Addr().Is6() == ipv6 {
			return &r.Subnets[i]
		}
	}
	return nil
}

// Prefixes returns the prefixes of all subnets.
func (r *Network) Prefixes() (all []netip.Prefix) {
	for _, s := range r.Subnets {
		all = append(all, s.Prefix)
	}
	return all
}

// Read reads a stored network, also one of an early release, which had only one subnet, in fields of its own.
func Read(data []byte) (*Network, error) {
	var r struct {
		Network
		Subnet, Range netip.Prefix
		Gateway       netip.Addr
		Aux           map[string]netip.Addr
		Configured    bool
	}
	err := json.Unmarshal(data, &r)
	if len(r.Subnets) == 0 && r.Subnet.IsValid() {
		r.Subnets = []pool.Subnet{{Prefix: r.Subnet, Range: r.Range, Gateway: r.Gateway, Aux: r.Aux, Asked: r.Configured}}
	}
	return &r.Network, err
}

// Bridge returns the bridge interface of r.
func (r *Network) Bridge() link.Bridge {
	b := link.Bridge{Name: r.Link, MTU: r.MTU}
	for _, s := range r.Subnets {
		if s.Gateway.IsValid() && (!r.Inhibit || s.Gateway.Is6()) {
			b.Addrs = append(b.Addrs, netip.PrefixFrom(s.Gateway, s.Prefix.Bits()))
		}
	}
	if len(b.Addrs) > 0 {
		b.MAC = link.MACFor(b.Addrs[0].Addr())
	}
	return b
}

// Rules returns r as the firewall knows it.
func (r *Network) Rules() firewall.Bridge {
	b := firewall.Bridge{Link: r.Link, Internal: r.Internal, NoICC: !r.ICC, Swarm: r.Name == GatewayName, Trusted: r.Trusted}
	for _, s := range r.Subnets {
		mode, from := r.Mode(s.Prefix.Addr().Is6()), r.From4
		if s.Prefix.Addr().Is6() {
			from = r.From6
		}
		b.Subnets = append(b.Subnets, firewall.Subnet{Prefix: s.Prefix, From: from,
			Masquerade: r.Masquerade && mode != ModeRouted, Open: mode == ModeOpen, Routed: mode == ModeRouted})
	}
	return b
}

// Mode returns the gateway mode of a family.
func (r *Network) Mode(ipv6 bool) string {
	if ipv6 {
		return r.Mode6
	}
	return r.Mode4
}

// NeedsNoGateway reports whether r needs no gateway address of a family reserved in its subnet. That is so in gateway
// mode isolated, and in an internal network in which the host has no address: macvlan, ipvlan, or IPv4 with Inhibit.
func (r *Network) NeedsNoGateway(ipv6 bool) bool {
	return r.Mode(ipv6) == ModeIsolated || r.Internal && (r.HasParent() || !ipv6 && r.Inhibit)
}

// Gateway returns the gateway of r's containers in a subnet. The unspecified address stands for a
// default route without a gateway.
func (r *Network) Gateway(sub pool.Subnet) netip.Addr {
	ipv6 := sub.Prefix.Addr().Is6()
	switch other := sub.Aux[otherGateway+FamilyName(ipv6)]; {
	case r.Internal:
		return netip.Addr{}
	case r.layer3():
		return Unspecified(ipv6)
	case other.IsValid():
		return other
	}
	return sub.Gateway
}

// otherGateway, followed by the name of a family, is the key in pool.Subnet.Aux of the gateway that
// containers use instead of the host.
const otherGateway = "DefaultGateway"

// Unspecified returns the address that stands for all addresses of a family.
func Unspecified(ipv6 bool) netip.Addr {
	if ipv6 {
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified()
}

// HasNames reports whether containers in r resolve each other's names.
func (r *Network) HasNames() bool {
	return r.HasAddrs() && !r.Default && r.Name != GatewayName
}

// HasAddrs reports whether containers have addresses in r that this host assigns.
func (r *Network) HasAddrs() bool { return r.Driver == DriverBridge || r.HasParent() }

// GatewayName is the name of the bridge network by which containers in overlay networks reach the outside.
// They cannot reach each other in it.
const GatewayName = "docker_gwbridge"

// Leased reports whether an IPAM plugin assigns r's addresses.
func (r *Network) Leased() bool {
	return !r.ConfigOnly && r.IPAM.Driver != "" && r.IPAM.Driver != OwnIPAM
}

// OwnIPAM is the IPAM driver of networks whose addresses this host assigns.
const OwnIPAM = "default"

// SetSubnet applies the operator's settings to the default bridge's subnet of one family: own
// is the address of the bridge, and fixed the range of the containers' addresses.
func (r *Network) SetSubnet(own, fixed netip.Prefix) {
	if !own.IsValid() && !fixed.IsValid() {
		return
	}
	ipv6 := own.Addr().Is6() || fixed.Addr().Is6()
	var sub pool.Subnet
	if have := r.Subnet(ipv6); have != nil {
		sub = *have
	}
	if own.IsValid() {
		sub = pool.Subnet{Prefix: own.Masked(), Gateway: own.Addr()}
	}
	if fixed.IsValid() {
		// If no subnet contains the whole range, the range becomes the subnet.
		if !sub.Prefix.IsValid() || !sub.Prefix.Contains(fixed.Addr()) || fixed.Bits() < sub.Prefix.Bits() {
			sub = pool.Subnet{Prefix: fixed}
		}
		sub.Range = fixed
	}
	r.Subnets = slices.DeleteFunc(r.Subnets, func(s pool.Subnet) bool { return s.Prefix.Addr().Is6() == ipv6 })
	r.Subnets = append(r.Subnets, sub)
}

// SetGateways sets gateways that containers use instead of the host.
func (r *Network) SetGateways(gateways []netip.Addr) error {
	for _, a := range gateways {
		sub := r.Subnet(a.Is6())
		if sub == nil || !sub.Prefix.Contains(a) {
			return errs.Invalidf("default gateway %s: it is in no subnet of the network %s", a, r.Name)
		}
		sub.Aux = map[string]netip.Addr{otherGateway + FamilyName(a.Is6()): a}
	}
	return nil
}

// CheckWanted refuses an address that a user requests in a predefined network or the gateway network, which are those
// without DNS names, unless a user has chosen the network's subnet.
func (r *Network) CheckWanted(wanted netip.Addr) error {
	if wanted.IsValid() && !r.HasNames() && !slices.ContainsFunc(r.Subnets, func(s pool.Subnet) bool { return s.Asked }) {
		return errs.Invalidf("user specified IP address is supported on user defined networks only")
	}
	return nil
}
