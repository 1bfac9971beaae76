package allocate

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// published returns the ports of a service. Ports without a published port keep the current one,
// or get the next free one.
func (p *planner) published(s *cluster.Service) ([]swarm.PortConfig, error) {
	if s.Spec.EndpointSpec == nil {
		return nil, nil
	}
	ports := slices.Clone(s.Spec.EndpointSpec.Ports)
	ownPorts := map[port]bool{}
	for i, pc := range ports {
		if pc.Protocol == "" {
			ports[i].Protocol = network.TCP
		}
		if pc.PublishMode == "" {
			ports[i].PublishMode = swarm.PortConfigPublishModeIngress
		}
		if cluster.HostPort(pc) || pc.PublishedPort == 0 {
			continue
		}
		if owner := p.holder(portOf(pc), s.Publishing.Where(ports[i]), s.ID); owner != "" {
			return nil, fmt.Errorf("port '%d' is already in use by service '%s' (%s) as an ingress port",
				pc.PublishedPort, p.nameOf(owner), owner)
		}
		ownPorts[portOf(pc)] = true
	}
	for i := range ports {
		if cluster.HostPort(ports[i]) || ports[i].PublishedPort != 0 {
			continue
		}
		if err := p.assignDynamicPort(s, &ports[i], ownPorts); err != nil {
			return nil, err
		}
		ownPorts[portOf(ports[i])] = true
	}
	return ports, nil
}

func (p *planner) nameOf(serviceID string) string {
	if s := p.v.Service(serviceID); s != nil {
		return s.Spec.Name
	}
	return serviceID
}

// assignDynamicPort chooses the published port of pc: the one that the service has, or else the lowest free one. ownPorts are the
// ports that other entries of the spec have taken.
func (p *planner) assignDynamicPort(s *cluster.Service, pc *swarm.PortConfig, ownPorts map[port]bool) error {
	for _, old := range s.Ports { // keep the current port
		same := old.TargetPort == pc.TargetPort && old.Protocol == pc.Protocol && !cluster.HostPort(old)
		free := !ownPorts[portOf(old)] && p.holder(portOf(old), s.Publishing.Where(old), s.ID) == "" // the port may now be published at other addresses
		if same && free && old.PublishedPort >= firstPort && old.PublishedPort <= lastPort {
			pc.PublishedPort = old.PublishedPort
			return nil
		}
	}
	for n := uint32(firstPort); n <= lastPort; n++ {
		k := port{pc.Protocol, n}
		if len(p.ports[k]) == 0 && !ownPorts[k] && !p.hostPorts()[k] {
			pc.PublishedPort = n
			return nil
		}
	}
	return fmt.Errorf("no port between %d and %d is free", firstPort, lastPort)
}

// hostPorts returns the ports that services publish in host mode.
func (p *planner) hostPorts() map[port]bool {
	if p.onHosts != nil {
		return p.onHosts
	}
	p.onHosts = map[port]bool{}
	for _, s := range p.v.Services() {
		for _, spec := range s.Specs() {
			if spec.EndpointSpec == nil {
				continue
			}
			for _, pc := range spec.EndpointSpec.Ports {
				if cluster.HostPort(pc) {
					p.onHosts[portOf(pc)] = true
				}
			}
		}
	}
	return p.onHosts
}
