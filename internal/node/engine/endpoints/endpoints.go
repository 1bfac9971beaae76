package endpoints

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/network"
)

// Set decides the networks of a new container from its network mode and the endpoints that the
// request has, and puts them into the record, the primary one first.
func (c *Connector) Set(rec *record.Record, nc *apinetwork.NetworkingConfig) error {
	hc := rec.HostConfig
	if rec.Config.NetworkDisabled {
		hc.NetworkMode = apinetwork.NetworkNone
	}
	if hc.NetworkMode == "" || hc.NetworkMode.IsDefault() {
		hc.NetworkMode = container.NetworkMode(c.defaultNetwork())
	}
	if hc.NetworkMode.IsContainer() {
		return c.checkShared(rec)
	}
	requests := c.requested(rec, nc)
	mode := c.networkName(rec, string(hc.NetworkMode))
	if m := container.NetworkMode(mode); m.IsHost() || m.IsNone() || m.IsBridge() {
		hc.NetworkMode = m // the request may have named the network by its id
	}
	primary := requests[mode]
	if primary == nil && len(requests) > 0 && !hc.NetworkMode.IsHost() && !hc.NetworkMode.IsNone() {
		// The request has endpoints, but none in the mode's network: the first by name becomes the primary one.
		mode = slices.Min(slices.Collect(maps.Keys(requests)))
		if primary = requests[mode]; rec.Swarm {
			hc.NetworkMode = container.NetworkMode(mode)
		}
	}
	if primary == nil {
		primary = &apinetwork.EndpointSettings{}
	}
	delete(requests, mode)
	rec.Endpoints = []record.Endpoint{{Network: mode, Settings: primary, MAC: primary.MacAddress}}
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		rec.Endpoints = append(rec.Endpoints, record.Endpoint{Network: name, Settings: requests[name], MAC: requests[name].MacAddress})
	}
	for _, ep := range rec.Endpoints {
		if err := checkEndpoint(ep.Network, ep.Settings); err != nil && !rec.Swarm { // the managers have validated tasks
			return err
		}
	}
	if c.Networks == nil && mode != apinetwork.NetworkNone && mode != apinetwork.NetworkHost {
		return errs.Unavailablef("network %s: this engine has no networks", mode)
	}
	return c.Records.ResolveLinks(hc)
}

// PinToChecked binds the endpoints of a new container to the networks that were checked for its client, so that no other network
// takes their place later. checked has their ids by name. If it is nil, the client may join all networks.
func (c *Connector) PinToChecked(rec *record.Record, checked map[string]string) error {
	for i, ep := range rec.Endpoints {
		// The default network, bridge and none need no check.
		if checked == nil || ep.Network == c.defaultNetwork() || ep.Network == apinetwork.NetworkBridge || ep.Network == apinetwork.NetworkNone {
			continue
		}
		if rec.Endpoints[i].Pinned = checked[ep.Network]; checked[ep.Network] == "" {
			return errs.NotFoundf("network %s not found", ep.Network)
		}
	}
	return nil
}

// checkEndpoint validates the settings of an endpoint in the network of that name.
func checkEndpoint(name string, s *apinetwork.EndpointSettings) error {
	if _, err := cluster.ReadEndpointOptions(s.DriverOpts); err != nil {
		return err
	}
	if container.NetworkMode(name).IsUserDefined() {
		return nil
	}
	if ip := s.IPAMConfig; ip != nil && (ip.IPv4Address.IsValid() || ip.IPv6Address.IsValid()) {
		return errs.Invalidf("user specified IP address is supported on user defined networks only")
	}
	if len(s.Aliases) > 0 {
		return errs.Invalidf("network-scoped aliases are only supported for user-defined networks")
	}
	return nil
}

// CheckPorts validates the host's ports of port bindings.
func CheckPorts(ports apinetwork.PortMap) error {
	for _, bindings := range ports {
		for _, b := range bindings {
			if _, _, err := network.ParseHostPort(b.HostPort); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkShared validates a container that joins the network of another.
func (c *Connector) checkShared(rec *record.Record) error {
	hc := rec.HostConfig
	switch {
	case rec.Config.Hostname != "":
		return errs.Invalidf("conflicting options: hostname and the network mode")
	case len(hc.PortBindings) > 0 || hc.PublishAllPorts:
		return errs.Invalidf("conflicting options: port publishing and the container type network mode")
	case len(hc.Links) > 0:
		return errs.Invalidf("conflicting options: container type network can't be used with links. This would result in undefined behavior")
	case len(hc.DNS) > 0:
		return errs.Invalidf("conflicting options: dns and the network mode")
	case len(hc.ExtraHosts) > 0:
		return errs.Invalidf("conflicting options: custom host-to-IP mapping and the network mode")
	}
	_, err := c.Records.FindReferenced(hc.NetworkMode.ConnectedContainer())
	return err
}

// requested returns the endpoints of a request by the names of their networks. The request may
// have one network twice, by its name and by its id.
func (c *Connector) requested(rec *record.Record, nc *apinetwork.NetworkingConfig) map[string]*apinetwork.EndpointSettings {
	requests := map[string]*apinetwork.EndpointSettings{}
	if nc == nil {
		return requests
	}
	for _, ref := range slices.Sorted(maps.Keys(nc.EndpointsConfig)) {
		s := nc.EndpointsConfig[ref]
		if s == nil {
			s = &apinetwork.EndpointSettings{}
		}
		name := c.networkName(rec, ref)
		if earlier := requests[name]; earlier != nil {
			s = mergeEndpoint(earlier, s)
		}
		requests[name] = s.Copy()
	}
	return requests
}

func (c *Connector) defaultNetwork() string {
	return cmp.Or(c.Default, apinetwork.NetworkBridge)
}

// networkName returns the name of the network that ref means, or ref if the network is unknown.
// A task's references are names already.
func (c *Connector) networkName(rec *record.Record, ref string) string {
	if ref == apinetwork.NetworkDefault {
		return c.defaultNetwork()
	}
	if rec.Swarm || c.Networks == nil {
		return ref
	}
	return cmp.Or(c.Networks.NameOf(ref), ref)
}

// Find returns a container's endpoint in the network that ref means. A name wins over the
// beginning of another network's id.
func (c *Connector) Find(rec record.Record, ref string) (record.Endpoint, error) {
	ref = c.networkName(&rec, ref)
	byID := c.Networks == nil || c.Networks.NameOf(ref) != ref // no network has ref as its name
	i := slices.IndexFunc(rec.Endpoints, func(ep record.Endpoint) bool {
		return ep.Network == ref || byID && ep.Settings.NetworkID != "" && strings.HasPrefix(ep.Settings.NetworkID, ref)
	})
	if i < 0 {
		return record.Endpoint{}, errs.Deniedf("container %s is not connected to network %s", rec.ID, ref)
	}
	return rec.Endpoints[i], nil
}

// New returns the endpoint that a container gets in another network. If the container does not
// run and has an endpoint there already, the result has the settings of both. If the settings have
// ref as their NetworkID, the endpoint is pinned to that network.
func (c *Connector) New(rec record.Record, ref string, settings *apinetwork.EndpointSettings) (record.Endpoint, error) {
	none := record.Endpoint{}
	if mode := rec.HostConfig.NetworkMode; mode.IsHost() || mode.IsContainer() {
		return none, errs.Deniedf("container sharing network namespace with another container or host cannot be connected to any other network")
	}
	if c.Networks == nil {
		return none, errs.Unavailablef("network %s: this engine has no networks", ref)
	}
	if settings == nil {
		settings = &apinetwork.EndpointSettings{}
	}
	name, pinned := c.networkName(&rec, ref), ""
	if settings.NetworkID == ref && container.NetworkMode(name).IsUserDefined() {
		pinned = ref
	}
	if err := checkEndpoint(name, settings); err != nil {
		return none, err
	}
	if i := slices.IndexFunc(rec.Endpoints, func(ep record.Endpoint) bool { return ep.Network == name }); i >= 0 {
		if rec.State.Running() {
			return none, errs.Deniedf("endpoint with name %s already exists in network %s", rec.Name, name)
		}
		merged := mergeEndpoint(rec.Endpoints[i].Settings, settings)
		return record.Endpoint{Network: name, Settings: merged, MAC: merged.MacAddress, Pinned: pinned}, nil
	}
	isNone := func(ep record.Endpoint) bool { return ep.Network == apinetwork.NetworkNone }
	if slices.ContainsFunc(rec.Endpoints, isNone) || name == apinetwork.NetworkNone && len(rec.Endpoints) > 0 {
		return none, errs.Deniedf("container cannot be connected to multiple networks with one of the networks in private (none) mode")
	}
	return record.Endpoint{Network: name, Settings: settings.Copy(), MAC: settings.MacAddress, Pinned: pinned}, nil
}

// Put returns a container's endpoints with one that New returned, in place of an earlier one in
// the same network.
func Put(all []record.Endpoint, ep record.Endpoint) []record.Endpoint {
	all = slices.Clone(all)
	if i := slices.IndexFunc(all, func(o record.Endpoint) bool { return o.Network == ep.Network }); i >= 0 {
		all[i] = ep
		return all
	}
	return append(all, ep)
}

// mergeEndpoint returns the settings of a, changed by those that b has.
func mergeEndpoint(a, b *apinetwork.EndpointSettings) *apinetwork.EndpointSettings {
	all := a.Copy()
	if b.IPAMConfig != nil {
		all.IPAMConfig = b.IPAMConfig
	}
	if len(b.MacAddress) > 0 {
		all.MacAddress = b.MacAddress
	}
	all.GwPriority = cmp.Or(b.GwPriority, a.GwPriority)
	all.Links, all.Aliases = union(a.Links, b.Links), union(a.Aliases, b.Aliases)
	if all.DriverOpts == nil {
		all.DriverOpts = b.DriverOpts
	} else {
		all.DriverOpts = maps.Clone(all.DriverOpts)
		maps.Copy(all.DriverOpts, b.DriverOpts)
	}
	return all
}

func union(a, b []string) []string {
	all := slices.Clone(a)
	for _, s := range b {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all
}
