package network

import (
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// setDefaultSubnet sets the subnet of one family in the default network r, whose record of the last start is old or nil.
// own and fixed are the configured address and range. An operator's bridge that has addresses gets no further one
// unless own names it: the bridge may lead to a LAN, where the first address of a subnet is often the router's.
func (n *hostNetworks) setDefaultSubnet(r, old *hostnet.Network, ipv6 bool, own, fixed netip.Prefix) error {
	// The bridge's addresses matter only if an operator has named and created it, the network has this family, and no
	// address is configured.
	if n.cfg.Bridge == "" || !r.Foreign || !r.Has(ipv6) || own.IsValid() {
		r.SetSubnet(own, fixed)
		return nil
	}
	addrs, err := n.links.AddressesOf(r.Link, ipv6)
	if err != nil && !link.Missing(err) {
		return err
	}
	var lastGateway netip.Prefix
	if old != nil && old.Link == r.Link {
		if sub := old.Subnet(ipv6); sub != nil {
			lastGateway = netip.PrefixFrom(sub.Gateway, sub.Prefix.Bits())
		}
	}
	own, ok := bridgeAddress(addrs, lastGateway, fixed)
	if !ok && ipv6 {
		return errs.Invalidf("--fixed-cidr-v6 %s is in no subnet of the bridge %s, which has the addresses %s", fixed, r.Link, addrs)
	}
	if !ok { // Docker does not fail in this case either: ignore the range and warn
		own, _ = bridgeAddress(addrs, lastGateway, netip.Prefix{})
		n.cfg.Health.Set(health.RangeOffBridge, fixed.String(), own.Masked().String())
		fixed = netip.Prefix{}
	}
	if own.IsValid() && fixed.Bits() < own.Bits() {
		fixed = netip.Prefix{} // the range is wider than the subnet, so it restricts nothing
	}
	r.SetSubnet(own, fixed)
	return nil
}

// bridgeAddress chooses the gateway among the addresses of an operator's bridge. last is that of the last start and
// fixed the containers' range; either may be zero. If the bridge has no address to choose from, the result is zero.
// ok is false if it has some and none fits the range.
func bridgeAddress(addrs []netip.Prefix, last, fixed netip.Prefix) (_ netip.Prefix, ok bool) {
	if !fixed.Addr().IsLinkLocalUnicast() { // link-local IPv6 addresses count only for a link-local range
		addrs = slices.DeleteFunc(slices.Clone(addrs), func(a netip.Prefix) bool { return a.Addr().Is6() && a.Addr().IsLinkLocalUnicast() })
	}
	fits := func(a netip.Prefix) bool { // as in Docker, only an IPv4 range may be wider than its subnet
		return !fixed.IsValid() || a.Overlaps(fixed) && (a.Addr().Is4() || a.Bits() <= fixed.Bits())
	}
	switch i := slices.IndexFunc(addrs, fits); {
	case len(addrs) == 0:
		return netip.Prefix{}, true
	case slices.Contains(addrs, last) && fits(last): // running containers have last as their gateway
		return last, true
	case i >= 0:
		return addrs[i], true
	}
	return last, fits(last) // if last fits, the daemon had added it to the bridge, and a reboot has removed it
}
