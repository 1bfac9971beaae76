package network

import (
	"context"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/network/dns"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/pool"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/counters"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// NoBridge is the value of Config.Bridge on a host without the network "bridge".
const NoBridge = "none"

// Config configures a Manager. Dir and ExecDir are required. The zero values of the other fields stand for
// what Docker does.
type Config struct {
	// Dir holds the records of networks. It survives a reboot.
	Dir string
	// ExecDir holds the network namespaces (netns/) and the records of running sandboxes. A reboot deletes
	// it.
	ExecDir string
	// ResolverSockets keeps the sockets of containers' resolvers open between two daemons. Run runs it, so Adopt
	// must come first. It may be nil.
	ResolverSockets dns.SocketStore
	// Bridge is an existing interface for the network "bridge". If it is empty, the interface is docker0,
	// or skep0 if another engine has that. With NoBridge, the host has no such network.
	Bridge string
	// BIP is the address of that interface, with the length of its subnet.
	BIP netip.Prefix
	// FixedCIDR is the range within the subnet from which containers get their addresses.
	FixedCIDR netip.Prefix
	// IPv6 enables IPv6 in the network "bridge". BIP6 and FixedCIDR6 are for IPv6 what BIP and FixedCIDR are
	// for IPv4.
	IPv6             bool
	BIP6, FixedCIDR6 netip.Prefix
	// DefaultGateways are the gateways of containers in the network "bridge", at most one of each family. If
	// there is none, the host is the gateway.
	DefaultGateways []netip.Addr
	// AddressPools are the ranges from which subnets are chosen that users do not name. If none is of a
	// family, Docker's ranges are used for IPv4, and one derived from HostID for IPv6.
	AddressPools []pool.Pool
	HostID       string
	MTU          int // of networks that do not set it; if it is 0, that of the host's default route is used
	// NoICC, NoMasquerade and PublishIP are settings of the network "bridge". Options are the default options
	// of new networks.
	NoICC        bool
	NoMasquerade bool
	PublishIP    netip.Addr
	Options      map[string]string
	// NoRules disables all firewall rules. Published ports are then relayed by this process, and the operator
	// configures SNAT. NoRules6 disables those for IPv6.
	NoRules, NoRules6 bool
	// NoForwarding leaves the host's IP forwarding settings as they are.
	NoForwarding bool
	// Direct allows direct routing: other hosts also reach published ports at the containers' IP addresses. Packets
	// with the firewall mark AcceptMark, given as MARK or MARK/MASK, reach every port.
	Direct     bool
	AcceptMark string
	acceptMark *firewall.Mark // AcceptMark, parsed by Validate
	// NoEgressHook is passed to firewall and overlay. Only tests set it.
	NoEgressHook bool
	// Bus is the address of the D-Bus system bus, which is used to call firewalld. If it is empty, the default
	// address is used.
	Bus string
	// HostGateway are the addresses of the name host-gateway. If there is none, they are those of the network
	// "bridge".
	HostGateway []netip.Addr
	// ForwardDNS are the DNS servers for names outside. If there is none, those in ResolvConf are used.
	ForwardDNS []netip.Addr
	DNSSearch  []string
	DNSOptions []string
	ResolvConf string // usually /etc/resolv.conf
	// Users are the user ids of containers, which own the namespaces.
	Users hostinfo.Users
	// Prepared is the number of namespaces that are created in advance.
	Prepared int
	// DataAddr returns this node's address for overlay traffic. If it is nil or returns zero, the address is
	// derived from what the swarm announces (see learnSelf).
	DataAddr func() netip.Addr
	// NodeID returns this node's id in its swarm; see overlay.Config.
	NodeID func() string
	// Swarm attaches containers that are not tasks to attachable networks. If it is nil, only tasks are in
	// networks of the swarm.
	Swarm Swarm
	// Disconnect disconnects a running container from a network, also in the engine's record. If it is nil,
	// containers stay connected when the host leaves its swarm.
	Disconnect func(ctx context.Context, container, network string) error
	// Boundary returns the seal of a stack and the addresses of the nodes, or nil for what is not known. If it is nil,
	// there are no sandboxes of sealed stacks.
	Boundary func(stack string) (*cluster.Seal, *nodeapi.Border)
	// InUse is described in overlay.Config. It may be nil.
	InUse func(service string)
	// Plugins are the IPAM plugins, if there are any.
	Plugins *pluginclient.Registry
	// Publish, if it is set, is called for each network that is created or removed.
	Publish  func(events.Type, events.Action, events.Actor)
	Health   *health.Board
	Measured *counters.Set
	Log      *slog.Logger
}

// Validate sets defaults and returns an error for settings that are not possible.
func (c *Config) Validate() error {
	if c.Dir == "" || c.ExecDir == "" {
		return errs.Invalidf("network: Dir and ExecDir must be set")
	}
	// Paths of namespaces are passed to other programs, which have other working directories.
	for _, p := range []*string{&c.Dir, &c.ExecDir} {
		abs, err := filepath.Abs(*p)
		if err != nil {
			return err
		}
		*p = abs
	}
	if len(c.Bridge) > link.MaxName {
		return errs.Invalidf("invalid bridge name %q: an interface's name has at most %d characters", c.Bridge, link.MaxName)
	}
	if c.BIP.IsValid() && (!c.BIP.Addr().Is4() || c.BIP.Bits() > 30) {
		return errs.Invalidf("invalid bridge address %s: an IPv4 address with a prefix of at most 30 bits is needed", c.BIP)
	}
	if c.BIP6.IsValid() && (!c.BIP6.Addr().Is6() || c.BIP6.Bits() > 126) {
		return errs.Invalidf("invalid bridge address %s: an IPv6 address with a prefix of at most 126 bits is needed", c.BIP6)
	}
	if err := c.validateDefaults(); err != nil {
		return err
	}
	var err error
	if c.acceptMark, err = parseMark(c.AcceptMark); err != nil {
		return err
	}
	for _, p := range c.AddressPools {
		if !p.Base.IsValid() || p.Size < p.Base.Bits() || p.Size > p.Base.Addr().BitLen()-2 {
			return errs.Invalidf("invalid address pool %s, size %d", p.Base, p.Size)
		}
	}
	if !pool.Has(c.AddressPools, false) { // no IPv4 pool
		c.AddressPools = slices.Concat(c.AddressPools, pool.Docker())
	}
	if !pool.Has(c.AddressPools, true) { // no IPv6 pool
		c.AddressPools = append(slices.Clone(c.AddressPools), pool.Own(c.HostID))
	}
	if c.Prepared == 0 {
		c.Prepared = 4
	}
	if c.DataAddr == nil {
		c.DataAddr = func() netip.Addr { return netip.Addr{} }
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return nil
}

// parseMark reads MARK or MARK/MASK, with numbers as in Go source.
func parseMark(s string) (*firewall.Mark, error) {
	if s == "" {
		return nil, nil
	}
	value, mask, masked := strings.Cut(s, "/")
	if !masked {
		mask = "0xffffffff"
	}
	v, err := strconv.ParseUint(value, 0, 32)
	m, maskErr := strconv.ParseUint(mask, 0, 32)
	if err != nil || maskErr != nil {
		return nil, errs.Invalidf("invalid firewall mark %q: MARK or MARK/MASK is expected", s)
	}
	return &firewall.Mark{Value: uint32(v), Mask: uint32(m)}, nil
}

// validateDefaults checks the settings of the default bridge and of new networks.
func (c *Config) validateDefaults() error {
	if c.FixedCIDR.IsValid() {
		c.FixedCIDR = c.FixedCIDR.Masked()
		if !c.FixedCIDR.Addr().Is4() || c.BIP.IsValid() && (!c.BIP.Contains(c.FixedCIDR.Addr()) || c.FixedCIDR.Bits() < c.BIP.Bits()) {
			return errs.Invalidf("invalid range %s for the default bridge: an IPv4 range within its subnet is needed", c.FixedCIDR)
		}
	}
	if c.FixedCIDR6.IsValid() {
		if failures := hostnet.CheckSubnet(network.IPAMConfig{Subnet: c.FixedCIDR6}); len(failures) > 0 || !c.FixedCIDR6.Addr().Is6() ||
			c.BIP6.IsValid() && (!c.BIP6.Contains(c.FixedCIDR6.Addr()) || c.FixedCIDR6.Bits() < c.BIP6.Bits()) {
			return errs.Invalidf("invalid range %s for the default bridge: an IPv6 range within its subnet is needed", c.FixedCIDR6)
		}
	}
	if !c.IPv6 && (c.BIP6.IsValid() || c.FixedCIDR6.IsValid()) {
		c.BIP6, c.FixedCIDR6 = netip.Prefix{}, netip.Prefix{} // as in dockerd
	}
	if c.PublishIP = c.PublishIP.Unmap(); !c.PublishIP.IsValid() {
		c.PublishIP = netip.IPv4Unspecified()
	}
	return hostnet.CheckOptions(c.Options)
}
