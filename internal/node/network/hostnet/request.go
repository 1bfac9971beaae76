package hostnet

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/pool"
)

// Check refuses requests for networks that a host cannot have.
func Check(req network.CreateRequest) error {
	switch req.Name {
	case "":
		return errs.Invalidf("invalid name: name is empty")
	case network.NetworkBridge, network.NetworkHost, network.NetworkNone, network.NetworkDefault:
		return errs.Deniedf("operation is not permitted on predefined %s network ", req.Name)
	}
	if strings.ContainsAny(req.Name, "/\\") {
		return errs.Invalidf("invalid name: %q must not contain / or \\", req.Name)
	}
	switch {
	case req.Driver == DriverHost || req.Driver == DriverNull:
		return errs.Deniedf("only one instance of %q network is allowed", req.Driver)
	case !slices.Contains([]string{DriverBridge, DriverMacvlan, DriverIPvlan}, DriverOf(req)):
		return errs.NotFoundf("could not find plugin %s in v1 plugin registry: plugin not found", req.Driver)
	case req.Ingress:
		return errs.Invalidf("ingress network cannot be of driver %s", DriverOf(req))
	}
	return checkConfig(req)
}

// DriverOf returns the driver of a request, which may leave it out.
func DriverOf(req network.CreateRequest) string {
	if req.Driver == network.NetworkDefault {
		return DriverBridge
	}
	return cmp.Or(req.Driver, DriverBridge)
}

// New converts a request. Subnets and gateways that it leaves out are still missing.
func New(req network.CreateRequest, mtu int) (*Network, error) {
	r := &Network{ID: ident.Hex(), Name: req.Name, Driver: DriverOf(req), Created: time.Now().UTC(),
		Options: maps.Clone(req.Options), Labels: maps.Clone(req.Labels),
		Internal: req.Internal, Attachable: req.Attachable,
		MTU: mtu, ICC: true, Masquerade: true, HostIP: netip.IPv4Unspecified()}
	r.Link = "br-" + r.ID[:12]
	if r.Options == nil {
		r.Options = map[string]string{}
	}
	if r.Labels == nil {
		r.Labels = map[string]string{}
	}
	if r.HasParent() {
		r.MTU = 0 // the parent's
	}
	if err := r.readOptions(); err != nil {
		return nil, err
	}
	if r.HasParent() {
		if err := r.readShared(); err != nil {
			return nil, err
		}
	}
	r.readFamilies(req)
	if r.NoIPv4 && !r.IPv6 && !r.HasParent() { // with macvlan and ipvlan, a container may use DHCP
		return nil, errs.Invalidf("IPv4 or IPv6 must be enabled")
	}
	if !r.Internal && (r.Mode4 == ModeIsolated || r.Mode6 == ModeIsolated) {
		return nil, errs.Invalidf("gateway mode 'isolated' can only be used for an internal network")
	}
	return r, r.readIPAM(req.IPAM)
}

// readFamilies reads which address families are enabled. An IPv6 subnet enables IPv6 unless the
// request disables it.
func (r *Network) readFamilies(req network.CreateRequest) {
	if req.EnableIPv4 != nil {
		r.NoIPv4 = !*req.EnableIPv4
		delete(r.Options, OptIPv4)
	}
	if req.EnableIPv6 != nil {
		r.IPv6 = *req.EnableIPv6
		delete(r.Options, OptIPv6)
	} else if _, set := r.Options[OptIPv6]; !set {
		r.IPv6 = HasIPv6Subnet(req)
	}
}

// HasIPv6Subnet reports whether a request names an IPv6 subnet.
func HasIPv6Subnet(req network.CreateRequest) bool {
	return req.IPAM != nil && slices.ContainsFunc(req.IPAM.Config, func(c network.IPAMConfig) bool { return c.Subnet.Addr().Is6() })
}

// CheckOptions returns an error for invalid driver options.
func CheckOptions(options map[string]string) error {
	return (&Network{Options: options}).readOptions()
}

func (r *Network) readOptions() (err error) {
	for _, key := range slices.Sorted(maps.Keys(r.Options)) {
		v := r.Options[key]
		switch key {
		case OptName:
			if v == "" || len(v) > link.MaxName || strings.ContainsAny(v, "/ \t\n:") || v == "." || v == ".." {
				return errs.Invalidf("invalid bridge name %q", v)
			}
			r.Link = v
		case OptICC:
			r.ICC, err = strconv.ParseBool(v)
		case OptMasquerade:
			r.Masquerade, err = strconv.ParseBool(v)
		case OptIPv4:
			r.NoIPv4, err = strconv.ParseBool(v)
			r.NoIPv4 = !r.NoIPv4
		case OptIPv6:
			r.IPv6, err = strconv.ParseBool(v)
		case OptMode4:
			r.Mode4, err = parseMode(v)
		case OptMode6:
			r.Mode6, err = parseMode(v)
		case OptInhibit:
			r.Inhibit, err = strconv.ParseBool(v)
		case OptTrusted:
			r.Trusted, err = parseTrusted(v)
		case OptIfPrefix:
			if r.IfPrefix = v; len(v) > link.MaxName-3 || !cluster.UsableIfName(v) { // leave room for three digits
				err = errs.Invalidf("not the beginning of an interface's name")
			}
		case OptFrom4, OptFrom6:
			err = r.readFrom(v, key == OptFrom6)
		case OptMTU:
			r.MTU, err = strconv.Atoi(v)
			if err == nil && (r.MTU < 68 || r.MTU > 65535) {
				err = errs.Invalidf("out of range")
			}
		case OptHostIP:
			r.HostIP, err = netip.ParseAddr(v)
			r.HostIP = r.HostIP.Unmap()
		}
		if err != nil {
			return errs.Invalidf("invalid value %q for network option %s: %v", v, key, err)
		}
	}
	return nil
}

// Docker's gateway modes of bridge networks.
const (
	ModeNAT      = "nat"             // DNAT leads published ports to containers, others are closed
	ModeOpen     = "nat-unprotected" // as nat, and all ports accept routed traffic
	ModeRouted   = "routed"          // published ports accept routed traffic, without NAT
	ModeIsolated = "isolated"        // the bridge has no address
)

func parseMode(v string) (string, error) {
	switch v {
	case ModeNAT, ModeOpen, ModeRouted, ModeIsolated:
		return v, nil
	}
	return "", errs.Invalidf("unknown gateway mode %s", v)
}

// parseTrusted reads names of interfaces, separated by colons.
func parseTrusted(v string) ([]string, error) {
	all := strings.FieldsFunc(v, func(r rune) bool { return r == ':' })
	for _, name := range all {
		if len(name) > link.MaxName {
			return nil, errs.Invalidf("%s is longer than an interface's name can be", name)
		}
	}
	return all, nil
}

// readFrom reads the source address for SNAT.
func (r *Network) readFrom(v string, ipv6 bool) error {
	a, err := netip.ParseAddr(v)
	if err == nil && a.Is6() != ipv6 {
		err = errs.Invalidf("not an %s address", FamilyName(ipv6))
	}
	if ipv6 {
		r.From6 = a
	} else {
		r.From4 = a
	}
	return err
}

// readIPAM reads the subnets of a request.
func (r *Network) readIPAM(ipam *network.IPAM) error {
	r.IPAM = network.IPAM{Driver: OwnIPAM}
	if ipam == nil {
		return nil
	}
	r.IPAM.Driver, r.IPAM.Options = cmp.Or(ipam.Driver, OwnIPAM), ipam.Options
	var failures []string
	for _, c := range ipam.Config {
		ipv6 := c.Subnet.Addr().Is6()
		switch {
		case !c.Subnet.IsValid():
			if c.IPRange.IsValid() || c.Gateway.IsValid() || len(c.AuxAddress) > 0 {
				return errs.Invalidf("every ip-range or gateway must have a corresponding subnet")
			}
			continue
		case !r.Has(ipv6):
			return errs.Invalidf("subnet %s: the network has no %s", c.Subnet, FamilyName(ipv6))
		case r.Subnet(ipv6) != nil && r.Driver == DriverBridge:
			return errs.Invalidf("bridge driver doesn't support multiple subnets")
		}
		for _, err := range CheckSubnet(c) {
			failures = append(failures, err.Error())
		}
		r.Subnets = append(r.Subnets, pool.Subnet{Prefix: c.Subnet, Range: c.IPRange, Gateway: c.Gateway, Aux: c.AuxAddress, Asked: true})
	}
	switch len(failures) {
	case 0:
		return nil
	case 1:
		return errs.Invalidf("invalid network config:\n%s", failures[0])
	}
	return errs.Invalidf("invalid network config:\n* %s", strings.Join(failures, "\n* "))
}

// FamilyName returns the name of an address family.
func FamilyName(ipv6 bool) string {
	if ipv6 {
		return "IPv6"
	}
	return "IPv4"
}

// CheckSubnet returns, in Docker's words, everything that is wrong with a requested subnet.
func CheckSubnet(c network.IPAMConfig) (failures []error) {
	ipv6, hostBits := c.Subnet.Addr().Is6(), c.Subnet.Addr().BitLen()-c.Subnet.Bits()
	addFailure := func(format string, args ...any) { failures = append(failures, fmt.Errorf(format, args...)) }
	if c.Subnet != c.Subnet.Masked() {
		addFailure("invalid subnet %s: it should be %s", c.Subnet, c.Subnet.Masked())
	}
	linkLocal := netip.MustParsePrefix("fe80::/64")
	switch {
	case c.Subnet.Addr().IsUnspecified() && (c.IPRange.IsValid() || c.Gateway.IsValid() || len(c.AuxAddress) > 0):
		addFailure("invalid subnet %s: it stands for any of its size, which cannot have a range, a gateway or an auxiliary address", c.Subnet)
	case hostBits < 1:
		addFailure("invalid subnet %s: it has no room for a gateway and a container", c.Subnet)
	case c.Subnet.Addr().IsMulticast():
		addFailure("multicast subnet '%s' is not allowed", c.Subnet)
	case c.Subnet != linkLocal && c.Subnet.Overlaps(linkLocal):
		addFailure("'%s' clashes with the Link-Local prefix 'fe80::/64'", c.Subnet)
	}
	if ipRange := c.IPRange; ipRange.IsValid() {
		switch {
		case ipRange.Addr().Is6() != ipv6:
			addFailure("invalid ip-range %s: parent subnet is an %s block", ipRange, FamilyName(ipv6))
		case ipRange.Bits() < c.Subnet.Bits():
			addFailure("invalid ip-range %s: CIDR block is bigger than its parent subnet %s", ipRange, c.Subnet)
		case ipRange != ipRange.Masked():
			addFailure("invalid ip-range %s: it should be %s", ipRange, ipRange.Masked())
		case !c.Subnet.Overlaps(ipRange):
			addFailure("invalid ip-range %s: parent subnet %s doesn't contain ip-range", ipRange, c.Subnet)
		}
	}
	checkAddr := func(a netip.Addr) error {
		switch {
		case a.Is6() != ipv6:
			return fmt.Errorf("parent subnet is an %s block", FamilyName(ipv6))
		case !c.Subnet.Contains(a):
			return fmt.Errorf("parent subnet %s doesn't contain this address", c.Subnet)
		}
		return nil
	}
	if c.Gateway.IsValid() {
		if err := checkAddr(c.Gateway); err != nil {
			addFailure("invalid gateway %s: %w", c.Gateway, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.AuxAddress)) {
		if err := checkAddr(c.AuxAddress[name]); err != nil {
			addFailure("invalid auxiliary address %s: %w", name, err)
		}
	}
	return failures
}
