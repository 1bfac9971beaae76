package confine

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// portRange checks the published ports from first to last. A published port waits until its number is free, so it would take
// a reserved one at the next restart.
func portRange(first, last uint64) (found Options) {
	for _, p := range cluster.ReservedPorts() {
		found.add(first <= uint64(p) && uint64(p) <= last, "publishing the port %d", p)
	}
	return found
}

// ServicePorts returns the published ports of a service that only admin may use.
func ServicePorts(e *swarm.EndpointSpec) (found Options) {
	if e == nil {
		return nil
	}
	for _, p := range e.Ports {
		found = append(found, portRange(uint64(p.PublishedPort), uint64(p.PublishedPort))...)
	}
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
		found = append(found, portRange(first, last)...)
		for _, p := range gateway {
			found.add(first <= uint64(p.PublishedPort) && uint64(p.PublishedPort) <= last, "publishing the port %d of the gateway", p.PublishedPort)
		}
	}
	return found
}
