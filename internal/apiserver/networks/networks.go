// Package networks presents the networks of this host and those of its swarm as one set. It finds, lists,
// creates and removes each in its own scope, and keeps no state. httpapi calls it; daemon provides both
// scopes.
package networks

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// Host manages this host's networks, including its local part of the swarm's. *network.Manager implements it.
// An unknown network is errdefs.ErrNotFound.
type Host interface {
	Create(ctx context.Context, req network.CreateRequest) (network.CreateResponse, error)
	Remove(ctx context.Context, ref string) error
	List(ctx context.Context) ([]network.Inspect, error)
	Inspect(ctx context.Context, ref string) (network.Inspect, error)
}

// Swarm manages the swarm-scoped networks, on a manager.
type Swarm interface {
	List(ctx context.Context) ([]network.Inspect, error)
	Get(ctx context.Context, ref string) (network.Inspect, error)
	Create(ctx context.Context, req network.CreateRequest) (id string, err error)
	Remove(ctx context.Context, ref string) error
}

// Networks combines the networks of this host and of the swarm.
type Networks struct {
	Host Host
	// Swarm returns the networks of the swarm, or errdefs.ErrUnavailable if this node is not a manager.
	Swarm func() (Swarm, error)
	// SwarmInfo returns this node's state in the swarm.
	SwarmInfo func(ctx context.Context) swarm.Info
}

// overlay is the driver of networks that span hosts.
const overlay = "overlay"

// inSwarm is the scope of the networks that span hosts.
const inSwarm = "swarm"

// Predefined reports whether a network is one of the three that every host has.
func Predefined(name string) bool {
	return name == network.NetworkBridge || name == network.NetworkHost || name == network.NetworkNone
}

// gateway is the name of the bridge network that is created on demand for the swarm's tasks, not by users.
const gateway = "docker_gwbridge"

// List returns every network once. The swarm's data takes precedence, but the attached containers come from
// the host. If a starting manager cannot list the swarm's networks yet, only the host's are listed, and
// swarmErr says why.
func (n *Networks) List(ctx context.Context) (all []network.Inspect, swarmErr, err error) {
	local, err := n.Host.List(ctx)
	if err != nil {
		return nil, nil, err
	}
	global, err := n.listSwarm(ctx)
	switch {
	case errdefs.IsUnavailable(err) && n.starting(ctx):
		swarmErr = err
	case err != nil && !errdefs.IsUnavailable(err):
		return nil, nil, err
	}
	byID := make(map[string]network.Inspect, len(global))
	for _, w := range global {
		byID[w.ID] = w
	}
	if len(global) > 0 { // hide removed swarm networks whose last tasks are still stopping here
		local = slices.DeleteFunc(local, func(l network.Inspect) bool {
			_, exists := byID[l.ID]
			return l.Scope == inSwarm && !exists
		})
	}
	for i, l := range local {
		if w, ok := byID[l.ID]; ok {
			local[i] = merge(w, l)
			delete(byID, l.ID)
		}
	}
	for _, w := range global {
		if _, swarmOnly := byID[w.ID]; swarmOnly {
			local = append(local, w)
		}
	}
	return local, swarmErr, nil
}

// starting reports whether this node is a manager, or is pending and may become one. Callers ask after the swarm was
// unavailable, which on such a node means that it is still starting and will know the swarm's networks soon.
func (n *Networks) starting(ctx context.Context) bool {
	m := n.SwarmInfo(ctx)
	return m.LocalNodeState == swarm.LocalNodeStatePending || m.LocalNodeState == swarm.LocalNodeStateActive && m.ControlAvailable
}

// listSwarm lists the swarm's networks.
func (n *Networks) listSwarm(ctx context.Context) ([]network.Inspect, error) {
	s, err := n.Swarm()
	if err != nil {
		return nil, err
	}
	return s.List(ctx)
}

// merge adds this host's data on a swarm network to the swarm's.
func merge(global, local network.Inspect) network.Inspect {
	global.Containers, global.Peers = local.Containers, local.Peers
	if global.Driver != overlay { // such networks have their own settings on each host
		global.IPAM, global.Status = local.IPAM, local.Status
	}
	options := maps.Clone(local.Options) // including this host's own options
	if options == nil {
		options = map[string]string{}
	}
	maps.Copy(options, global.Options)
	global.Options = options
	if global.Services == nil {
		global.Services = local.Services
	}
	return global
}

// Find returns the network with the ID, name or unique ID prefix ref. It searches the host first and then the
// swarm, or only one of them if a scope is given.
func (n *Networks) Find(ctx context.Context, ref, scope string) (network.Inspect, error) {
	find := n.find
	if scope == inSwarm {
		find = n.findInSwarm
	}
	found, err := find(ctx, ref)
	if err == nil && scope != "" && found.Scope != scope {
		return found, errs.NotFoundf("network %s not found", ref)
	}
	return found, err
}

// find is Find without a scope. If the swarm is unavailable, the host's answer counts, except on a starting manager.
func (n *Networks) find(ctx context.Context, ref string) (network.Inspect, error) {
	local, err := n.Host.Inspect(ctx, ref)
	if err != nil && !errdefs.IsNotFound(err) {
		return local, err
	}
	if err == nil && local.Name != ref && local.ID != ref { // ref is only an ID prefix here; a swarm network of that name wins
		if named, err := n.inspectSwarm(ctx, ref); err == nil && named.Name == ref {
			return n.findInSwarm(ctx, named.ID)
		}
	}
	if err == nil && local.Scope != inSwarm {
		return local, nil
	}
	if err == nil {
		ref = local.ID
	}
	global, swarmErr := n.inspectSwarm(ctx, ref)
	switch {
	case swarmErr == nil && err == nil:
		return merge(global, local), nil
	case swarmErr == nil:
		return global, nil
	case errdefs.IsUnavailable(swarmErr) && err != nil && n.starting(ctx):
		return global, swarmErr // after "not found", a client would create it again
	case errdefs.IsUnavailable(swarmErr) || err != nil && errdefs.IsNotFound(swarmErr):
		return local, err
	}
	return global, swarmErr
}

// findInSwarm finds a network of the swarm, even if a network of this host has the same name. Services refer to
// the predefined networks host and bridge in this way.
func (n *Networks) findInSwarm(ctx context.Context, ref string) (network.Inspect, error) {
	global, err := n.inspectSwarm(ctx, ref)
	if errdefs.IsUnavailable(err) {
		return n.find(ctx, ref) // a worker knows the networks of its containers
	}
	if err != nil {
		return global, err
	}
	if local, err := n.Host.Inspect(ctx, global.ID); err == nil {
		return merge(global, local), nil
	}
	return global, nil
}

func (n *Networks) inspectSwarm(ctx context.Context, ref string) (network.Inspect, error) {
	s, err := n.Swarm()
	if err != nil {
		return network.Inspect{}, err
	}
	return s.Get(ctx, ref)
}

// Create creates a network on this host, or in the swarm if its driver spans hosts.
func (n *Networks) Create(ctx context.Context, req network.CreateRequest) (network.CreateResponse, error) {
	var none network.CreateResponse
	if Predefined(req.Name) {
		return none, errs.Deniedf("operation is not permitted on predefined %s network", req.Name)
	}
	swarmScope := !req.ConfigOnly && (req.Driver == overlay || req.Scope == inSwarm) // config-only networks belong to one host
	if taken, err := n.nameTaken(ctx, req.Name, swarmScope); err != nil {
		return none, err
	} else if taken {
		return none, errs.Conflictf("network with name %s already exists", req.Name)
	}
	if !swarmScope {
		return n.Host.Create(ctx, req)
	}
	if m := n.SwarmInfo(ctx); m.LocalNodeState == swarm.LocalNodeStateActive && !m.ControlAvailable {
		return none, errs.Deniedf("Cannot create a multi-host network from a worker node. Please create the network from a manager node.")
	}
	s, err := n.Swarm()
	if err == nil && req.ConfigFrom != nil && req.ConfigFrom.Network != "" && cmp.Or(req.Driver, overlay) == overlay {
		err = n.applyConfigFrom(ctx, &req)
	}
	if err != nil {
		return none, err
	}
	id, err := s.Create(ctx, req)
	return network.CreateResponse{ID: id, Warning: optionWarning(&req)}, err
}

const optionMTU = "com.docker.network.driver.mtu"

// overlayOptions are the options that have an effect on an overlay network.
var overlayOptions = []string{"encrypted", optionMTU, "com.docker.network.enable_ipv6"}

// optionWarning names the options of an overlay network that have no effect, or returns "". Docker accepts any option.
func optionWarning(req *network.CreateRequest) string {
	if cmp.Or(req.Driver, overlay) != overlay {
		return ""
	}
	var unknown, reasons []string
	for _, key := range slices.Sorted(maps.Keys(req.Options)) {
		if !slices.Contains(overlayOptions, key) {
			unknown = append(unknown, strconv.Quote(key))
		}
	}
	if len(unknown) > 0 {
		reasons = append(reasons, fmt.Sprintf("network %s ignores %s: the options of an overlay network are %s",
			req.Name, strings.Join(unknown, ", "), strings.Join(overlayOptions, ", ")))
	}
	if text, given := req.Options[optionMTU]; given {
		if mtu, err := strconv.Atoi(text); err != nil || mtu < 0 { // 0 asks for the default
			reasons = append(reasons, fmt.Sprintf("network %s ignores %s: %q is not a number of bytes", req.Name, optionMTU, text))
		}
	}
	return strings.Join(reasons, "; ")
}

// applyConfigFrom copies the settings of the config-only network that req.ConfigFrom names into req, a request
// for a swarm network.
func (n *Networks) applyConfigFrom(ctx context.Context, req *network.CreateRequest) error {
	config, err := n.Host.Inspect(ctx, req.ConfigFrom.Network)
	switch {
	case errdefs.IsNotFound(err) || err == nil && !config.ConfigOnly:
		return errs.NotFoundf("configuration network %q does not exist", req.ConfigFrom.Network)
	case err != nil:
		return err
	case req.IPAM != nil && len(req.IPAM.Config)+len(req.IPAM.Options) > 0 || len(req.Labels)+len(req.Options) > 0 || req.EnableIPv6 != nil && *req.EnableIPv6:
		return errs.Deniedf("user specified configurations are not supported if the network depends on a configuration network")
	}
	req.ConfigFrom = &network.ConfigReference{Network: config.Name}
	req.EnableIPv4, req.IPAM, req.Options, req.Labels = &config.EnableIPv4, &config.IPAM, config.Options, config.Labels
	if config.EnableIPv6 {
		req.EnableIPv6 = &config.EnableIPv6
	}
	return nil
}

// nameTaken reports whether the name is used in the other scope: on the host for a swarm network, and in the swarm for
// a host's network. Creating the network checks its own scope.
func (n *Networks) nameTaken(ctx context.Context, name string, swarmScope bool) (bool, error) {
	others := n.listSwarm
	if swarmScope {
		others = n.Host.List
	}
	list, err := others(ctx)
	if errdefs.IsUnavailable(err) { // a host can create its own networks even if no swarm is reachable
		err = nil
	}
	return slices.ContainsFunc(list, func(o network.Inspect) bool {
		return o.Name == name && (o.Scope == inSwarm) != swarmScope
	}), err
}

// Remove removes the network that ref refers to.
func (n *Networks) Remove(ctx context.Context, ref string) error {
	found, err := n.find(ctx, ref)
	if err != nil {
		return err
	}
	return n.remove(ctx, found)
}

func (n *Networks) remove(ctx context.Context, found network.Inspect) error {
	if found.Scope != inSwarm {
		return n.Host.Remove(ctx, found.ID)
	}
	s, err := n.Swarm()
	if err != nil {
		return err
	}
	return s.Remove(ctx, found.ID)
}

// firstUseTime is how long a new network may wait for its first container before a prune removes it.
const firstUseTime = 3 * time.Second

// Prune removes the unused user-defined networks for which match returns true, and returns their names. It waits for a
// new network to be used instead of skipping it, since clients also expect a prune to remove what they have just created.
func (n *Networks) Prune(ctx context.Context, match func(network.Inspect) bool) (removed []string, err error) {
	list, _, err := n.List(ctx)
	if err != nil {
		return nil, err
	}
	listed := time.Now()
	for _, one := range list {
		if Predefined(one.Name) || one.Name == gateway || one.Ingress || one.ConfigOnly || len(one.Containers) > 0 || !match(one) {
			continue
		}
		age := max(listed.Sub(one.Created), 0) // the leader's clock may be ahead
		if poll.Sleep(ctx, time.Until(listed.Add(firstUseTime-age))) != nil {
			return removed, ctx.Err()
		}
		err := n.remove(ctx, one)
		switch {
		case err == nil:
			removed = append(removed, one.Name)
		case errdefs.IsConflict(err), errdefs.IsNotFound(err), errdefs.IsPermissionDenied(err),
			errdefs.IsFailedPrecondition(err), errdefs.IsUnavailable(err): // in use, gone, or not removable from here: skip it
		default:
			return removed, err
		}
	}
	return removed, nil
}
