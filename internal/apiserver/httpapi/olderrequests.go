package httpapi

import (
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
)

// The functions below convert requests of clients of older API versions.

// createRequest is a container.CreateRequest with the fields that only older clients send.
type createRequest struct {
	container.CreateRequest
	MacAddress string // of the main network; newer clients set it for each endpoint
}

// UnmarshalJSON decodes the two parts separately, so that errors name the type of the API.
func (c *createRequest) UnmarshalJSON(data []byte) error {
	if err := json.Unmarshal(data, &c.CreateRequest); err != nil {
		return err
	}
	var old struct{ MacAddress string }
	err := json.Unmarshal(data, &old)
	c.MacAddress = old.MacAddress
	return err
}

// upgrade sets the defaults of the client's version and moves fields to where the newest version has
// them. unified is set on a host that has only cgroup v2.
func (c *createRequest) upgrade(r *http.Request, unified bool) (warnings []string, err error) {
	hc := c.HostConfig
	if apiBefore(r, "1.40") && hc.IpcMode.IsEmpty() {
		hc.IpcMode = container.IPCModeShareable
	}
	// A limited client must not get more of the host by naming an old version.
	if apiBefore(r, "1.41") && hc.CgroupnsMode.IsEmpty() && !unified && !rightsOf(r).Limited() {
		hc.CgroupnsMode = container.CgroupnsModeHost
	}
	for port, bindings := range hc.PortBindings {
		if len(bindings) == 0 && apiBefore(r, "1.53") {
			hc.PortBindings[port] = []network.PortBinding{{}} // an empty list meant any free port of the host
		}
	}
	if apiBefore(r, "1.44") {
		c.Healthcheck = withoutStartInterval(c.Healthcheck)
		// Read-only mounts were not recursive, except those of -v.
		for i, m := range hc.Mounts {
			if m.Type == mount.TypeBind {
				o := mount.BindOptions{}
				if m.BindOptions != nil {
					o = *m.BindOptions
				}
				o.ReadOnlyNonRecursive = true
				hc.Mounts[i].BindOptions = &o
			}
		}
		if nc := c.NetworkingConfig; nc != nil && len(nc.EndpointsConfig) > 1 {
			names := slices.Sorted(maps.Keys(nc.EndpointsConfig))
			return nil, errs.Invalidf("Container cannot be connected to network endpoints: %s", strings.Join(names, ", "))
		}
	}
	if c.MacAddress == "" {
		return nil, nil
	}
	if !apiBefore(r, "1.44") {
		warnings = append(warnings, "The container-wide MacAddress field is now deprecated. It should be specified in EndpointsConfig instead.")
	}
	return warnings, c.placeMAC()
}

func withoutStartInterval(h *container.HealthConfig) *container.HealthConfig {
	if h == nil {
		return nil
	}
	old := *h
	old.StartInterval = 0
	return &old
}

// placeMAC moves the container's MAC address to the endpoint in its main network.
func (c *createRequest) placeMAC() error {
	mode := c.HostConfig.NetworkMode
	if mode.IsHost() || mode.IsContainer() {
		return errs.Invalidf("conflicting options: mac-address and the network mode")
	}
	var mac network.HardwareAddr
	if err := mac.UnmarshalText([]byte(c.MacAddress)); err != nil {
		return errs.Invalidf("invalid MAC address: %s", c.MacAddress)
	}
	if c.NetworkingConfig == nil {
		c.NetworkingConfig = &network.NetworkingConfig{}
	}
	all := maps.Clone(c.NetworkingConfig.EndpointsConfig)
	if all == nil {
		all = map[string]*network.EndpointSettings{}
	}
	ep := &network.EndpointSettings{}
	if existing := all[string(mode)]; existing != nil {
		ep = existing.Copy()
	}
	if len(ep.MacAddress) > 0 && ep.MacAddress.String() != mac.String() {
		return errs.Invalidf("the container-wide MAC address must match the endpoint-specific MAC address for the main network, or be left empty")
	}
	ep.MacAddress = mac
	all[string(mode)] = ep
	c.NetworkingConfig.EndpointsConfig = all
	return nil
}
