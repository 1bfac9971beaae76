package overlay

import (
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// HostSubnets returns the host's addresses, their subnets, its name servers and the destinations of its routes, without
// those of swarm networks. See cluster.Node.HostSubnets.
func (o *Overlay) HostSubnets() ([]netip.Prefix, error) {
	// Read all tables, since VPNs such as Tailscale have their own.
	routes, err := o.links.RouteListFiltered(unix.AF_UNSPEC, &netlink.Route{}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return nil, err
	}
	addrs, err := o.links.AddrList(nil, unix.AF_UNSPEC)
	if err != nil {
		return nil, err
	}
	var all []netip.Prefix
	ofHost := map[int]bool{0: true} // by interface; a blackhole or multipath route has none
	add := func(index int, p netip.Prefix) {
		if !p.Addr().IsGlobalUnicast() {
			return
		}
		if _, known := ofHost[index]; !known {
			l, err := o.links.LinkByIndex(index)
			ofHost[index] = err == nil && !isOverlay(l) // after an error, it was just removed
		}
		if ofHost[index] {
			all = append(all, p)
		}
	}
	for _, r := range routes {
		if r.Table == unix.RT_TABLE_MAIN || r.Type == unix.RTN_UNICAST {
			add(r.LinkIndex, link.ToPrefix(r.Dst))
		}
	}
	if o.cfg.NameServers != nil {
		for _, a := range o.cfg.NameServers() {
			add(0, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	for _, a := range addrs {
		p := link.ToPrefix(a.IPNet)
		add(a.LinkIndex, p)
		add(a.LinkIndex, netip.PrefixFrom(p.Addr(), p.Addr().BitLen()))
	}
	return cluster.CleanHostSubnets(all), nil
}

// ReportOverlaps updates the condition health.SubnetOverlap for this host's networks of the swarm.
func (o *Overlay) ReportOverlaps() {
	found := map[string]string{}
	if views := o.snapshot(); len(views) > 0 {
		host, err := o.HostSubnets()
		if err != nil {
			o.log.Warn("cannot read the host's routes", "err", err)
			return
		}
		for _, v := range views {
			if overlap, ok := v.subnets.Overlap(host); ok && !v.net.Removed {
				found["network "+v.net.Name] = advice.Overlap(overlap, "this host", v.net.Ingress) + "; " +
					health.OverlapRemedy(v.net.Name, v.net.Ingress)
			}
		}
	}
	o.cfg.Health.Replace(health.SubnetOverlap, found)
}
