package cluster

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// AwaitConstraint begins a placement constraint that no node meets, and is followed by the name of a service. A gateway with
// it waits for the ports of that service, while the other services already join the ingress network.
const AwaitConstraint = "node.id==waits-for-"

// AwaitedService returns the name of the service whose ports a gateway waits for, or "".
func AwaitedService(gateway *swarm.ServiceSpec) string {
	for _, constraint := range ConstraintsOf(gateway) {
		if name, is := strings.CutPrefix(constraint, AwaitConstraint); is {
			return name
		}
	}
	return ""
}

// Needs reports whether a published port is one of the gateway's.
func (s GatewaySettings) Needs(published swarm.PortConfig) bool {
	return slices.ContainsFunc(s.Ports(), func(p swarm.PortConfig) bool {
		return p.PublishedPort == published.PublishedPort && p.Protocol == cmp.Or(published.Protocol, network.TCP)
	})
}

// RunsTraefik reports whether a service runs Traefik.
func RunsTraefik(spec *swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return false
	}
	image, _, _ := strings.Cut(c.Image, "@")
	image, _, _ = strings.Cut(path.Base(image), ":")
	return image == "traefik" || len(c.Command) > 0 && path.Base(c.Command[0]) == "traefik" || slices.ContainsFunc(c.Args, func(arg string) bool {
		arg = strings.ToLower(arg)
		return strings.HasPrefix(arg, "--providers.swarm") || strings.HasPrefix(arg, "--providers.docker")
	})
}
