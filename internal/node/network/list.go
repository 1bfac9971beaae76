package network

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/overlay"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// List returns the networks of the host and those of the swarm that it takes part in, by name.
func (m *Manager) List(ctx context.Context) ([]network.Inspect, error) {
	swarm := m.store.swarmNetworks()
	m.store.mu.Lock()
	defer m.store.mu.Unlock()
	var out []network.Inspect
	for _, r := range m.store.networks {
		out = append(out, m.store.inspectLocked(r))
	}
	for i := range swarm {
		out = append(out, m.store.inspectSwarmLocked(&swarm[i]))
	}
	slices.SortFunc(out, func(a, b network.Inspect) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return out, nil
}

// Inspect returns one network by name, id or unique prefix of its id.
func (m *Manager) Inspect(ctx context.Context, ref string) (network.Inspect, error) {
	swarm := m.store.swarmNetwork(ref)
	m.store.mu.Lock()
	defer m.store.mu.Unlock()
	r, err := m.store.findLocked(ref)
	if err == nil {
		out := m.store.inspectLocked(r)
		out.Status = m.store.statusLocked(r)
		return out, nil
	}
	if swarm != nil && !swarm.Removed {
		return m.store.inspectSwarmLocked(swarm), nil
	}
	return network.Inspect{}, err
}

// NameOf returns the name of the network that a name, an id or its prefix means, or "" if this host
// does not know it.
func (m *Manager) NameOf(ref string) string {
	if r := m.store.network(ref); r != nil {
		return r.Name
	}
	if n := m.store.swarmNetwork(ref); n != nil {
		return n.Name
	}
	return ""
}

// inspectLocked returns a network of the host in the form of the API.
func (st *store) inspectLocked(r *hostnet.Network) network.Inspect {
	scope := "local"
	if r.Swarm {
		scope = "swarm"
	}
	return network.Inspect{Containers: st.containersLocked(r.ID), Network: network.Network{
		Name: r.Name, ID: r.ID, Created: r.Created, Scope: scope, Driver: r.Driver, EnableIPv4: !r.NoIPv4, EnableIPv6: r.IPv6,
		ConfigOnly: r.ConfigOnly, ConfigFrom: network.ConfigReference{Network: r.ConfigFrom},
		IPAM: r.IPAM, Internal: r.Internal, Attachable: r.Attachable,
		Options: maps.Clone(r.Options), Labels: maps.Clone(r.Labels),
	}}
}

// statusLocked returns how many addresses of r's subnets are in use.
func (st *store) statusLocked(r *hostnet.Network) *network.Status {
	if len(r.Subnets) == 0 || r.Leased() {
		return nil
	}
	out, taken := network.SubnetStatuses{}, st.takenLocked(r.ID)
	for _, s := range r.Subnets {
		used, free := s.Use(taken)
		out[s.Prefix] = network.SubnetStatus{IPsInUse: used, DynamicIPsAvailable: free}
	}
	return &network.Status{IPAM: network.IPAMStatus{Subnets: out}}
}

// inspectSwarmLocked returns a network of the swarm in the form of the API.
func (st *store) inspectSwarmLocked(n *overlay.Network) network.Inspect {
	options := map[string]string{"com.docker.network.driver.overlay.vxlanid_list": fmt.Sprint(n.VNI)}
	maps.Copy(options, n.Options)
	for option, hosts := range map[string][]netip.Addr{"skep.encrypted.kernel": n.ViaKernel, "skep.encrypted.port": n.ViaPort} {
		if len(hosts) > 0 {
			options[option] = strings.Trim(fmt.Sprint(hosts), "[]")
		}
	}
	out := network.Inspect{Containers: st.containersLocked(n.ID), Network: network.Network{
		Name: n.Name, ID: n.ID, Scope: "swarm", Driver: hostnet.DriverOverlay, EnableIPv4: true,
		EnableIPv6: n.Subnets().IPv6().Is6(), IPAM: network.IPAM{Driver: hostnet.OwnIPAM},
		Internal: n.Internal, Attachable: n.Attachable, Ingress: n.Ingress,
		Options: options, Labels: maps.Clone(n.Labels),
	}}
	for _, sub := range n.Subnets() {
		out.IPAM.Config = append(out.IPAM.Config, network.IPAMConfig{Subnet: sub.Prefix, Gateway: sub.Gateway})
	}
	for _, p := range n.Peers {
		out.Peers = append(out.Peers, network.PeerInfo{Name: p.NodeID[:min(12, len(p.NodeID))], IP: p.DataAddr})
	}
	for i := range n.Services {
		if out.Services == nil {
			out.Services = map[string]network.ServiceInfo{}
		}
		out.Services[n.Services[i].Name] = serviceInfo(&n.Services[i], n.Endpoints)
	}
	return out
}

// serviceInfo returns a service in the form of `network inspect --verbose`, with those of the network's
// endpoints that are its tasks.
func serviceInfo(s *nodeapi.VirtualService, all []nodeapi.Endpoint) network.ServiceInfo {
	info := network.ServiceInfo{VIP: s.VIP, Ports: []string{}, Tasks: []network.Task{}}
	for _, p := range s.Ports {
		info.Ports = append(info.Ports, fmt.Sprintf("Target: %d, Publish: %d", p.TargetPort, p.PublishedPort))
	}
	for _, t := range all {
		if t.ServiceID != s.ServiceID {
			continue
		}
		task := network.Task{EndpointID: t.TaskID, EndpointIP: t.Addr, Info: map[string]string{"Host IP": t.DataAddr.String()}}
		if len(t.Names) > 0 {
			task.Name = t.Names[0]
		}
		info.Tasks = append(info.Tasks, task)
	}
	slices.SortFunc(info.Tasks, func(a, b network.Task) int { return a.EndpointIP.Compare(b.EndpointIP) })
	return info
}

// containersLocked returns the containers of this host that are in a network.
func (st *store) containersLocked(networkID string) map[string]network.EndpointResource {
	out := map[string]network.EndpointResource{}
	for id, s := range st.sandboxes {
		ep := s.in(networkID)
		if ep == nil {
			continue
		}
		res := network.EndpointResource{Name: s.Name, EndpointID: ep.EndpointID}
		res.IPv4Address, res.IPv6Address = ep.Addr, ep.Addr6
		if mac, err := net.ParseMAC(ep.MAC); err == nil {
			res.MacAddress = network.HardwareAddr(mac)
		}
		if ep.Hidden {
			res.Name = "gateway_" + id[:min(12, len(id))]
		}
		out[id] = res
	}
	return out
}
