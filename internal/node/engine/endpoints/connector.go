// Package endpoints decides which networks a container is in and with which settings, and
// connects it to them. It never changes a network itself: the network manager does, and knows
// nothing of container records. engine calls it.
package endpoints

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/events"
	apinetwork "github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/api/eventbus"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/network"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Networks is the network manager; see network.Manager.
type Networks interface {
	Join(ctx context.Context, req network.SandboxRequest) (*network.Sandbox, error)
	// WriteFiles writes the files that Join writes, for a container without a sandbox.
	WriteFiles(req network.SandboxRequest, onHost bool) error
	Leave(ctx context.Context, containerID string) error
	Adopt(ctx context.Context, running []string) error
	Connect(ctx context.Context, containerID string, ep network.EndpointRequest) (*network.Endpoint, error)
	Disconnect(ctx context.Context, containerID, network string, force bool) error
	// Ports returns the published ports of a running container.
	Ports(containerID string) apinetwork.PortMap
	Rename(ctx context.Context, containerID, name string) error
	Unlink(ctx context.Context, containerID, alias string) error
	// NameOf returns the name of the network that a name, an id or the beginning of an id
	// means, or "".
	NameOf(ref string) string
}

// Connector connects the containers of one daemon to networks. Its fields are set before use.
type Connector struct {
	// Networks may be nil: then there are only the networks none and host.
	Networks Networks
	Default  string // the network of containers that name none; "bridge" if empty
	Records  *record.Store
	Spec     *spec.Daemon
	Events   *eventbus.Bus
}

// Join connects a container that is about to start to its networks, writes its hosts and
// resolv.conf, and notes its addresses and ports in the record.
// It returns the path of the network namespace, or "" if runc creates it or the container has the host's.
func (c *Connector) Join(ctx context.Context, rec *record.Record) (netns string, err error) {
	mode := rec.HostConfig.NetworkMode
	switch {
	case mode.IsContainer():
		other, err := c.Records.FindRunning(mode.ConnectedContainer())
		if err != nil {
			return "", fmt.Errorf("cannot join network namespace of container: %w", err)
		}
		return fmt.Sprintf("/proc/%d/ns/net", other.State.Pid), nil
	case mode.IsHost(), rec.On(apinetwork.NetworkNone) && len(rec.Endpoints) == 1:
		return "", c.writeFiles(c.Request(*rec), mode.IsHost())
	}
	if err := c.Records.CheckLinks(*rec); err != nil {
		return "", err
	}
	req := c.Request(*rec)
	for i, ep := range rec.Endpoints {
		// The network none has no endpoints, and with --bridge=none the default bridge does not exist.
		if ep.Network == apinetwork.NetworkNone || ep.Network == apinetwork.NetworkBridge && c.Networks.NameOf(ep.Network) == "" {
			continue // without other networks, the container has only loopback
		}
		r := endpointRequest(ep)
		if i == 0 { // legacy links (--link) belong to the primary network
			r.Links = append(r.Links, rec.ShortLinks()...)
		}
		req.Endpoints = append(req.Endpoints, r)
	}
	sb, err := c.Networks.Join(ctx, req)
	if err != nil {
		return "", err
	}
	rec.Sandbox = record.Sandbox{NetNS: sb.NetNS, Ports: sb.Ports}
	rec.Endpoints = slices.Clone(rec.Endpoints)
	for i := range rec.Endpoints {
		rec.Endpoints[i].Settings = rec.Endpoints[i].Settings.Copy()
	}
	for _, joined := range sb.Endpoints {
		Fill(rec, joined)
		c.publish(*rec, events.ActionConnect, joined.NetworkID, joined.NetworkName)
	}
	return sb.NetNS, nil
}

// writeFiles writes a container's hosts and resolv.conf, also if there is no network manager.
func (c *Connector) writeFiles(req network.SandboxRequest, onHost bool) error {
	if c.Networks == nil {
		return new(network.Manager).WriteFiles(req, onHost)
	}
	return c.Networks.WriteFiles(req, onHost)
}

// Request returns what a container asks of its sandbox, without endpoints.
func (c *Connector) Request(rec record.Record) network.SandboxRequest {
	hc := rec.HostConfig
	caps, _ := c.Spec.Capabilities(hc, 0) // the bounding set is the same for every uid
	return network.SandboxRequest{
		NoIPv6:      hc.Sysctls["net.ipv6.conf.all.disable_ipv6"] == "1",
		Guarded:     !slices.Contains(caps.Bounding, "CAP_NET_ADMIN"),
		Seal:        rec.Seal,
		NoLinkLocal: rec.NoLinkLocal, Offline: rec.Offline,
		ContainerID: rec.ID, ContainerName: rec.Name, Plain: !rec.Swarm, Hostname: rec.Config.Hostname, Domainname: rec.Config.Domainname, Dir: c.Records.Dir(rec.ID),
		Ports: publishedPorts(rec), Exposed: slices.Collect(maps.Keys(rec.Config.ExposedPorts)), Clients: labels.Parse(rec.Config.Labels).PublishSources, DNS: hc.DNS, DNSSearch: hc.DNSSearch, DNSOptions: hc.DNSOptions, ExtraHosts: hc.ExtraHosts,
	}
}

// Leave disconnects a container that has ended from its networks, and notes it in the record.
func (c *Connector) Leave(ctx context.Context, rec *record.Record) error {
	rec.Sandbox = record.Sandbox{}
	for _, ep := range rec.Endpoints {
		if ep.Settings.EndpointID != "" {
			c.publish(*rec, events.ActionDisconnect, ep.Settings.NetworkID, ep.Network)
		}
	}
	rec.Endpoints = record.Ended(rec.Endpoints)
	if mode := rec.HostConfig.NetworkMode; c.Networks == nil || mode.IsContainer() || mode.IsHost() {
		return nil
	}
	return c.Networks.Leave(ctx, rec.ID)
}

// Connect connects a running container to another network.
func (c *Connector) Connect(ctx context.Context, rec record.Record, ep record.Endpoint) (*network.Endpoint, error) {
	joined, err := c.Networks.Connect(ctx, rec.ID, endpointRequest(ep))
	if err != nil {
		return nil, err
	}
	c.publish(rec, events.ActionConnect, joined.NetworkID, joined.NetworkName)
	return joined, nil
}

// Disconnect disconnects a running container from a network.
func (c *Connector) Disconnect(ctx context.Context, rec record.Record, ep record.Endpoint, force bool) error {
	if c.Networks == nil {
		return nil
	}
	if err := c.Networks.Disconnect(ctx, rec.ID, ep.Network, force); err != nil {
		return err
	}
	c.publish(rec, events.ActionDisconnect, ep.Settings.NetworkID, ep.Network)
	return nil
}

// Ports returns the published ports of a running container.
func (c *Connector) Ports(id string) apinetwork.PortMap {
	if c.Networks == nil {
		return nil
	}
	return c.Networks.Ports(id)
}

// Rename gives a container's endpoints its new name, which other containers resolve.
func (c *Connector) Rename(ctx context.Context, id, name string) error {
	if c.Networks == nil {
		return nil
	}
	return c.Networks.Rename(ctx, id, name)
}

// Unlink closes a container's links with an alias, if it runs.
func (c *Connector) Unlink(ctx context.Context, id, alias string) error {
	if c.Networks == nil {
		return nil
	}
	return c.Networks.Unlink(ctx, id, alias)
}

// Adopt tells the network manager, after a restart of the daemon, which containers run.
func (c *Connector) Adopt(ctx context.Context, running []string) error {
	if c.Networks == nil {
		return nil
	}
	return c.Networks.Adopt(ctx, running)
}

// publish publishes that a container was connected to a network or disconnected from it.
func (c *Connector) publish(rec record.Record, action events.Action, id, name string) {
	c.Events.Publish(events.NetworkEventType, action, events.Actor{ID: id, Attributes: map[string]string{
		"container": rec.ID, "name": name, "type": driverOf(name),
	}})
}

// driverOf returns the type that Docker's events show for a network of which only the name is
// known.
func driverOf(name string) string {
	switch name {
	case apinetwork.NetworkHost:
		return "host"
	case apinetwork.NetworkNone:
		return "null"
	}
	return "bridge"
}

func endpointRequest(ep record.Endpoint) network.EndpointRequest {
	s := ep.Settings
	r := network.EndpointRequest{
		Network: cmp.Or(ep.Pinned, ep.Network), Aliases: s.Aliases, Links: slices.Clone(s.Links), Opts: s.DriverOpts, GwPriority: s.GwPriority,
	}
	if len(ep.MAC) > 0 {
		r.MAC = ep.MAC.String()
	}
	if s.IPAMConfig != nil {
		r.Addr, r.Addr6, r.LinkLocal = s.IPAMConfig.IPv4Address, s.IPAMConfig.IPv6Address, s.IPAMConfig.LinkLocalIPs
	}
	return r
}

// Fill notes in a container's record the addresses that it got in a network.
func Fill(rec *record.Record, joined network.Endpoint) {
	// The record may refer to the network by its name, its id, or a prefix of the id of at least three characters.
	i := slices.IndexFunc(rec.Endpoints, func(ep record.Endpoint) bool {
		return ep.Network == joined.NetworkName || ep.Network == joined.NetworkID ||
			len(ep.Network) >= 3 && strings.HasPrefix(joined.NetworkID, ep.Network)
	})
	if i < 0 {
		return
	}
	s := rec.Endpoints[i].Settings
	rec.Endpoints[i].Network = joined.NetworkName
	s.NetworkID, s.EndpointID = joined.NetworkID, joined.EndpointID
	s.Gateway, s.IPAddress, s.IPPrefixLen = joined.Gateway, joined.Addr.Addr(), max(joined.Addr.Bits(), 0)
	s.IPv6Gateway, s.GlobalIPv6Address, s.GlobalIPv6PrefixLen = joined.Gateway6, joined.Addr6.Addr(), max(joined.Addr6.Bits(), 0)
	s.DNSNames = joined.DNSNames
	var mac apinetwork.HardwareAddr
	if err := mac.UnmarshalText([]byte(joined.MAC)); err == nil {
		s.MacAddress = mac
	}
}

// publishedPorts returns the port bindings that a container asks for. With -P each exposed port
// is among them.
func publishedPorts(rec record.Record) apinetwork.PortMap {
	out := apinetwork.PortMap{}
	for p, b := range rec.HostConfig.PortBindings {
		if len(b) == 0 {
			b = []apinetwork.PortBinding{{}} // any free port of the host
		}
		out[p] = b
	}
	if rec.HostConfig.PublishAllPorts {
		for p := range rec.Config.ExposedPorts {
			if _, ok := out[p]; !ok {
				out[p] = []apinetwork.PortBinding{{}}
			}
		}
	}
	return out
}
