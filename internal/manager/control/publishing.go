package control

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// checkPublishing checks the labels for published ports against the ports.
func (d *draft) checkPublishing() {
	p, err := cluster.PublishingOf(d.spec.Labels)
	if err != nil || p == nil { // another rule reports invalid labels
		return
	}
	ports := portsOf(d.spec)
	if len(ports) == 0 {
		d.add(invalid("the service publishes no port for the labels %s and %s", labels.PublishAddress, labels.PublishSources))
		return
	}
	for _, at := range p.At {
		named := func(pc swarm.PortConfig) bool { return pc.PublishedPort == at.Port && pc.Protocol == at.Protocol }
		if at.Port != 0 && !slices.ContainsFunc(ports, named) {
			d.add(invalid("the label %s has %s, but the service does not publish port %d/%s", labels.PublishAddress, at, at.Port, at.Protocol))
		}
	}
	for _, pc := range ports {
		d.checkPublished(p, pc)
	}
}

// checkPublished checks the labels for one published port.
func (d *draft) checkPublished(p *cluster.Publishing, pc swarm.PortConfig) {
	if !cluster.HostPort(pc) {
		if at := p.Where(pc); slices.ContainsFunc(at, netip.Addr.Is6) && !ingressHasIPv6(d.v) {
			d.addConflict(invalid("port %d cannot be published at an IPv6 address, because the ingress network has no IPv6: create it again with IPv6 (network rm ingress; network create -d overlay --ingress --ipv6 ingress)", pc.PublishedPort))
		}
		return
	}
	if len(p.Floats) > 0 {
		d.add(invalid("port %d is published in host mode, where its task is: %s is for ports that answer on every node", pc.TargetPort, labels.PublishFloat))
	}
	if p.Proxy != 0 {
		d.add(invalid("port %d is published in host mode, where its task sees the address of the client: %s is for ports that answer on every node", pc.TargetPort, labels.PublishProxy))
	}
}

// checkIngress returns an error if the service publishes ports in the routing mesh and there is no
// ingress network.
func (d *draft) checkIngress() {
	isIngress := func(n *cluster.Network) bool { return n.Spec.Ingress && !n.PendingDelete }
	if cluster.IngressPorts(d.spec) && !slices.ContainsFunc(d.v.Networks(), isIngress) {
		d.addConflict(precondition("service needs ingress network, but no ingress network is present (network create -d overlay --ingress ingress makes one)"))
	}
}

func ingressHasIPv6(v store.View) bool {
	return slices.ContainsFunc(v.Networks(), func(n *cluster.Network) bool {
		return n.Spec.Ingress && !n.PendingDelete && n.Spec.IPv6Enabled
	})
}

// checkRequestedIPs checks requested virtual IPs. Package allocate reports an address that is in use.
func (d *draft) checkRequestedIPs() {
	addrs := d.options().IP
	if len(addrs) > 0 && cluster.DNSRR(d.spec) {
		d.checkInheritedIP()
	}
	byNetwork := map[string]netip.Addr{}
	for _, a := range addrs {
		i := slices.IndexFunc(d.spec.TaskTemplate.Networks, func(at swarm.NetworkAttachmentConfig) bool {
			n := d.v.Network(at.Target)
			return n != nil && n.Subnets().Contains(a)
		})
		if i < 0 {
			d.add(invalid("the label %s has %s, which is in none of the service's networks: give these a subnet (network create --subnet) and take one of its addresses", labels.IP, a))
			continue
		}
		if other, duplicate := byNetwork[d.spec.TaskTemplate.Networks[i].Target]; duplicate {
			d.add(invalid("the label %s has %s and %s, which are in one network: a service has one virtual address there", labels.IP, other, a))
		}
		byNetwork[d.spec.TaskTemplate.Networks[i].Target] = a
	}
}

// checkInheritedIP checks an address for the only task of a service without a virtual IP. Each task
// gets it from the one before, so two tasks can never run at the same time.
func (d *draft) checkInheritedIP() {
	if r := d.spec.Mode.Replicated; r == nil || r.Replicas != nil && *r.Replicas > 1 {
		d.add(invalid("without a virtual address (--endpoint-mode dnsrr) the label %s is for the service's one task: it can have one replica", labels.IP))
	}
	for _, c := range []*swarm.UpdateConfig{d.spec.UpdateConfig, d.spec.RollbackConfig} {
		if c != nil && c.Order == swarm.UpdateOrderStartFirst {
			d.add(invalid("a task that has its address from the one before it (%s with --endpoint-mode dnsrr) cannot start first", labels.IP))
		}
	}
}

// checkSharing checks the label skep.weight, with which a service takes a part of another service's connections.
func (d *draft) checkSharing() {
	share := d.options().Weight
	switch {
	case share == nil:
		return
	case share.Of == d.spec.Name:
		d.add(invalid("the label %s names the service itself: it names the one whose connections are shared", labels.Weight))
		return
	}
	// The other service may be created later, as in a stack.
	if target := d.v.ServiceByName(share.Of); target != nil && (cluster.DNSRR(target.Spec) || cluster.Shares(target.Spec)) {
		d.addConflict(invalid("the connections of service %s cannot be shared: it has no virtual address, or takes a part of another's itself", share.Of))
	}
}
