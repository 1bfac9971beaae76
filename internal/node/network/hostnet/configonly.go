package hostnet

import (
	"maps"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
)

// A config-only network holds settings for networks that are created with --config-from. It has no
// containers and no interface.

// checkConfig refuses settings that a config-only network, or one created from it, cannot have.
func checkConfig(req network.CreateRequest) error {
	hasConfigFrom := req.ConfigFrom != nil && req.ConfigFrom.Network != ""
	hasOwnSettings := req.IPAM != nil && (len(req.IPAM.Config) > 0 || len(req.IPAM.Options) > 0 || req.IPAM.Driver != "" && req.IPAM.Driver != OwnIPAM) ||
		req.EnableIPv4 != nil && !*req.EnableIPv4 || req.EnableIPv6 != nil && *req.EnableIPv6 || len(req.Labels) > 0
	switch {
	case req.ConfigOnly && (req.Ingress || req.Internal || req.Attachable || req.Scope != ""):
		return errs.Deniedf("configuration network can only contain network specific fields. Network operator fields like [ ingress | internal | attachable | scope ] are not supported.")
	case req.ConfigOnly && hasConfigFrom:
		return errs.Deniedf("a configuration network cannot depend on another configuration network")
	case hasConfigFrom && hasOwnSettings:
		return errs.Deniedf("user specified configurations are not supported if the network depends on a configuration network")
	case hasConfigFrom && len(req.Options) > 0:
		return errs.Deniedf("network driver options are not supported if the network depends on a configuration network")
	}
	return nil
}

// NewConfigOnly returns the record of a config-only network. Its settings are checked when a network is
// created from it.
func NewConfigOnly(req network.CreateRequest) *Network {
	r := &Network{ID: ident.Hex(), Name: req.Name, Driver: DriverNull, Created: time.Now().UTC(), ConfigOnly: true,
		NoIPv4: req.EnableIPv4 != nil && !*req.EnableIPv4, IPv6: req.EnableIPv6 != nil && *req.EnableIPv6,
		Options: maps.Clone(req.Options), Labels: maps.Clone(req.Labels), IPAM: network.IPAM{Driver: OwnIPAM}}
	if req.IPAM != nil {
		r.IPAM = *req.IPAM
	}
	return r
}

// Configure returns a request with the settings of the config-only network r.
func (r *Network) Configure(req network.CreateRequest) network.CreateRequest {
	ipv4 := !r.NoIPv4
	req.EnableIPv4, req.IPAM, req.Options, req.Labels = &ipv4, &r.IPAM, r.Options, r.Labels
	if r.IPv6 {
		req.EnableIPv6 = &r.IPv6
	}
	return req
}
