package confine

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// portRange returns an option for each reserved port from first to last. That such a port is in use is no protection: a
// published port waits until its number is free, and would take it when the program that has it restarts.
func portRange(first, last uint64) (found Options) {
	for _, p := range cluster.ReservedPorts() {
		found.add(first <= uint64(p) && uint64(p) <= last, "publishing the port %d", p)
	}
	return found
}

// ServicePorts returns the published ports of a service that only admin may use. Those of old are left out, as long as the
// same clients reach them at the same addresses.
func ServicePorts(old, spec *swarm.ServiceSpec) (found Options) {
	var alreadyAllowed []swarm.PortConfig
	same := func(label string) bool { return old.Labels[label] == spec.Labels[label] }
	if old.EndpointSpec != nil && same(labels.PublishAddress) && same(labels.PublishSources) {
		alreadyAllowed = old.EndpointSpec.Ports
	}
	if !same(labels.PublishAddress) {
		for _, at := range labels.Parse(spec.Labels).PublishAddress {
			found = append(found, bindAddress(at.Addr)...)
		}
	}
	for _, p := range cmp.Or(spec.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		if !slices.ContainsFunc(alreadyAllowed, func(q swarm.PortConfig) bool {
			return p.PublishedPort == q.PublishedPort && cmp.Or(p.Protocol, network.TCP) == cmp.Or(q.Protocol, network.TCP) &&
				cluster.HostPort(p) == cluster.HostPort(q)
		}) {
			found = append(found, portRange(uint64(p.PublishedPort), uint64(p.PublishedPort))...)
		}
	}
	return found
}

// bindAddress refuses the addresses at which a published port would get packets that are meant for others: those of the
// relays for the PROXY protocol, and multicast addresses. The socket for a multicast address is bound to all addresses,
// even if a program of the host has a socket on the same port.
func bindAddress(a netip.Addr) (found Options) {
	found.add(a.Unmap().IsMulticast() || cluster.RelayNet().Contains(a.Unmap()), "publishing at the address %s", a)
	return found
}

// ContainerPorts returns the published ports of a container that only admin may use. gateway has the ports of the gateway, which
// the leader refuses to services.
func ContainerPorts(all network.PortMap, gateway []swarm.PortConfig) (found Options) {
	for _, b := range slices.Concat(slices.Collect(maps.Values(all))...) {
		from, to, _ := strings.Cut(b.HostPort, "-")
		first, _ := strconv.ParseUint(from, 10, 16) // the engine refuses other texts
		last, _ := strconv.ParseUint(to, 10, 16)
		last = max(first, last)
		found = slices.Concat(found, portRange(first, last), bindAddress(b.HostIP))
		for _, p := range gateway {
			found.add(first <= uint64(p.PublishedPort) && uint64(p.PublishedPort) <= last, "publishing the port %d of the gateway", p.PublishedPort)
		}
	}
	return found
}
