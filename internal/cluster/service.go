package cluster

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// ConstraintsOf returns the placement constraints of a service.
func ConstraintsOf(spec *swarm.ServiceSpec) []string {
	if spec == nil || spec.TaskTemplate.Placement == nil {
		return nil
	}
	return spec.TaskTemplate.Placement.Constraints
}

// ReservationsOf returns the resources that each task reserves.
func ReservationsOf(spec *swarm.ServiceSpec) swarm.Resources {
	if spec == nil || spec.TaskTemplate.Resources == nil || spec.TaskTemplate.Resources.Reservations == nil {
		return swarm.Resources{}
	}
	return *spec.TaskTemplate.Resources.Reservations
}

// IngressPorts reports whether a service publishes ports in the routing mesh.
func IngressPorts(spec *swarm.ServiceSpec) bool {
	if spec == nil || spec.EndpointSpec == nil {
		return false
	}
	return slices.ContainsFunc(spec.EndpointSpec.Ports, func(p swarm.PortConfig) bool { return !HostPort(p) })
}

// HostPorts reports whether a service publishes ports in host mode.
func HostPorts(spec *swarm.ServiceSpec) bool {
	return spec.EndpointSpec != nil && slices.ContainsFunc(spec.EndpointSpec.Ports, HostPort)
}

// HostPort reports whether a port is published in host mode.
func HostPort(p swarm.PortConfig) bool { return p.PublishMode == swarm.PortConfigPublishModeHost }

// DNSRR reports whether a service has no virtual IP (--endpoint-mode dnsrr).
func DNSRR(spec *swarm.ServiceSpec) bool {
	return spec != nil && spec.EndpointSpec != nil && spec.EndpointSpec.Mode == swarm.ResolutionModeDNSRR
}

// Job reports whether a service is a job, whose tasks end when they are done.
func Job(spec *swarm.ServiceSpec) bool {
	return spec != nil && (spec.Mode.ReplicatedJob != nil || spec.Mode.GlobalJob != nil)
}

// ImageName returns the image of a spec without its tag and digest.
func ImageName(spec *swarm.ServiceSpec) string {
	if spec.TaskTemplate.ContainerSpec == nil {
		return ""
	}
	name, _, _ := strings.Cut(spec.TaskTemplate.ContainerSpec.Image, "@")
	if at := strings.LastIndexAny(name, ":/"); at >= 0 && name[at] == ':' {
		return name[:at]
	}
	return name
}
