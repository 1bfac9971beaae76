package confine

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// hostPorts are the default ports of SSH, the API and the swarm. A published port waits until its number is free, so it would
// take one of these at the next restart.
var hostPorts = []uint64{22, 2376, 2377, 4789, 4790, 4793, 7946}

// portRange checks the published ports from first to last.
func portRange(first, last uint64) (found Options) {
	for _, p := range hostPorts {
		found.add(first <= p && p <= last, "publishing the port %d", p)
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
