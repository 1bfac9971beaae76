package reader

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
)

const maxRange = 1000 // ports in one range

// endpoint returns a service's endpoint spec, and the addresses of its published ports in the
// format of the label skep.publish.address.
func (c converter) endpoint(s types.ServiceConfig, mode string) (_ *swarm.EndpointSpec, at []string, _ error) {
	out := &swarm.EndpointSpec{Mode: swarm.ResolutionMode(strings.ToLower(cmp.Or(mode, "vip")))}
	ports := s.Ports
	if slices.ContainsFunc(c.attachments(s), func(at swarm.NetworkAttachmentConfig) bool { return at.Target == hostNetwork }) {
		ports = c.hostNetworkPorts(s.Name, ports)
	}
	for _, p := range ports {
		if p.Target == 0 || p.Target > 65535 {
			return nil, nil, errs.Invalidf("invalid port %d: it must be between 1 and 65535", p.Target)
		}
		from, to, err := portRange(p.Published)
		if err != nil {
			return nil, nil, err
		}
		protocol := cmp.Or(strings.ToLower(p.Protocol), "tcp")
		// A range for one container port publishes it at all ports of the range, because a swarm
		// cannot choose one of them.
		for published := from; published <= to; published++ {
			out.Ports = append(out.Ports, swarm.PortConfig{
				Protocol: network.IPProtocol(protocol), TargetPort: p.Target, PublishedPort: uint32(published),
				PublishMode: swarm.PortConfigPublishMode(cmp.Or(p.Mode, "ingress")),
			})
			host, err := netip.ParseAddr(p.HostIP)
			switch {
			case allAddresses(p.HostIP):
				continue
			case err != nil || published == 0:
				return nil, nil, errs.Invalidf("port %d cannot be published at %q: that takes an address and a number (127.0.0.1:8080:80)", p.Target, p.HostIP)
			case host == netip.IPv6Loopback():
				c.note("service %s: port %d is published at 127.0.0.1: a swarm publishes none at [::1]", s.Name, published)
				host = netip.AddrFrom4([4]byte{127, 0, 0, 1})
			}
			at = append(at, fmt.Sprintf("%s/%s", netip.AddrPortFrom(host, uint16(published)), protocol))
		}
	}
	slices.SortFunc(out.Ports, swarm.PortConfig.Compare)
	out.Ports = slices.Compact(out.Ports) // ports at several addresses are equal
	slices.Sort(at)
	return out, slices.Compact(at), nil
}

// portRange parses a published port or a range of them. Zero stands for any port.
func portRange(published string) (from, to uint64, err error) {
	if published == "" {
		return 0, 0, nil
	}
	first, last, isRange := strings.Cut(published, "-")
	from, err = strconv.ParseUint(first, 10, 16)
	to = from
	if err == nil && isRange {
		to, err = strconv.ParseUint(last, 10, 16)
	}
	if err != nil || to < from || to-from >= maxRange {
		return 0, 0, errs.Invalidf("invalid published port %q: it must be between 1 and 65535, or a range FIRST-LAST of at most %d ports", published, maxRange)
	}
	return from, to, nil
}

// allAddresses reports whether a port with this host_ip is published at all addresses of the host.
func allAddresses(hostIP string) bool {
	a, err := netip.ParseAddr(hostIP)
	return hostIP == "" || err == nil && a.IsUnspecified()
}

// withoutReplaced removes ports that a later file replaces.
func (p *Project) withoutReplaced(all []types.ServicePortConfig) (out []types.ServicePortConfig) {
	for _, port := range all {
		if at := slices.IndexFunc(out, func(q types.ServicePortConfig) bool { return p.replaces(port, q) }); at >= 0 {
			out[at] = port
		} else {
			out = append(out, port)
		}
	}
	return out
}

// hostNetworkPorts returns the ports of containers in their host's network. They are published in
// mode host, so that no two such containers run on one node. They cannot have another number or
// address.
func (c converter) hostNetworkPorts(service string, ports []types.ServicePortConfig) (out []types.ServicePortConfig) {
	for _, p := range ports {
		own := strconv.FormatUint(uint64(p.Target), 10)
		if cmp.Or(p.Published, own) != own || !allAddresses(p.HostIP) {
			at := strings.TrimPrefix(p.HostIP+":"+p.Published, ":")
			c.ignore(service, "ports", fmt.Sprintf("in its hosts' network it answers at port %s of each node that runs it, not at %s", own, at))
			continue
		}
		p.Published, p.Mode = own, string(swarm.PortConfigPublishModeHost)
		out = append(out, p)
	}
	return out
}

// replaces reports whether a port replaces an earlier one. If there are several files, the later
// file wins for the same published port, as in Docker: whatever the targets, and also if only one of the two is
// published at all addresses. With one file, only a port with the same address and target replaces another.
func (p *Project) replaces(port, before types.ServicePortConfig) bool {
	if port.Published != before.Published || cmp.Or(port.Protocol, "tcp") != cmp.Or(before.Protocol, "tcp") {
		return false
	}
	sameAddress := port.HostIP == before.HostIP || p.given > 1 && (allAddresses(port.HostIP) || allAddresses(before.HostIP))
	sameTarget := port.Target == before.Target || p.given > 1 && port.Published != ""
	return sameAddress && sameTarget
}
