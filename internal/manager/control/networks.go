package control

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Networks implements the calls about networks. They cannot be updated.
type Networks struct {
	calls *calls.Table
	store *store.Store
}

// swarmNetwork returns a default network of every swarm: the ingress network, or one that
// represents a predefined network of the hosts.
func swarmNetwork(name, driver string, ingress bool) *cluster.Network {
	spec := &swarm.NetworkSpec{
		Annotations:         swarm.Annotations{Name: name, Labels: map[string]string{}},
		DriverConfiguration: &swarm.Driver{Name: driver}, Ingress: ingress, Scope: "swarm",
	}
	if !ingress {
		spec.Labels[predefined] = "true"
	}
	return &cluster.Network{ID: ident.New(), Spec: spec}
}

func isPredefined(n *cluster.Network) bool { return n.Spec.Labels[predefined] != "" }

// List lists the networks with the scope swarm. Predefined networks are left out.
func (a *Networks) List(ctx context.Context) ([]network.Inspect, error) {
	return calls.Ask(ctx, a.calls, "networks", none{}, a.list)
}

func (a *Networks) list(context.Context, none) ([]network.Inspect, error) {
	var out []network.Inspect
	for _, n := range a.store.View().Networks() {
		if !n.PendingDelete && !isPredefined(n) {
			out = append(out, networkAPI(n))
		}
	}
	return out, nil
}

// Get returns a network with the scope swarm. It also returns predefined ones, because
// services refer to them by id.
func (a *Networks) Get(ctx context.Context, ref string) (network.Inspect, error) {
	return calls.Ask(ctx, a.calls, "network", refReq{ref}, a.get)
}

func (a *Networks) get(_ context.Context, r refReq) (network.Inspect, error) {
	v := a.store.View()
	n, err := findNetwork(v, r.Ref)
	if err != nil {
		return network.Inspect{}, err
	}
	out := networkAPI(n)
	out.Status = inUse(v, n)
	return out, nil
}

// Create creates a network and returns its id.
func (a *Networks) Create(ctx context.Context, req network.CreateRequest) (string, error) {
	return calls.Ask(ctx, a.calls, "network.create", req, a.create)
}

func (a *Networks) create(ctx context.Context, r network.CreateRequest) (string, error) {
	if err := checkName(r.Name); err != nil {
		return "", err
	}
	if err := checkLabels(r.Labels); err != nil {
		return "", err
	}
	if err := labels.Check(labels.Network, r.Labels, nil); err != nil {
		return "", err
	}
	if err := checkLabels(r.Options); err != nil {
		return "", err
	}
	v := a.store.View()
	if v.NetworkByName(r.Name) != nil {
		return "", errs.Conflictf("network with name %s already exists", r.Name)
	}
	for _, n := range v.Networks() {
		if r.Ingress && n.Spec.Ingress && !n.PendingDelete {
			return "", alreadyExists("ingress network (%s) is already present", n.ID)
		}
	}
	if r.Ingress && r.Attachable {
		return "", invalid("the ingress network cannot be attachable")
	}
	if r.EnableIPv4 != nil && !*r.EnableIPv4 {
		return "", errs.Invalidf("IPv4 cannot be disabled in a Swarm scoped network")
	}
	if err := checkDriver(&r); err != nil {
		return "", err
	}
	ipam, err := ipamOf(&r)
	if err != nil {
		return "", err
	}
	sizes, err := takeSizes(ipam, v.Cluster())
	if err != nil {
		return "", err
	}
	n := &cluster.Network{ID: ident.New(), Reserved: reserved(r.IPAM), Sizes: sizes, Spec: &swarm.NetworkSpec{
		Annotations:         swarm.Annotations{Name: r.Name, Labels: r.Labels},
		DriverConfiguration: &swarm.Driver{Name: cmp.Or(r.Driver, "overlay"), Options: r.Options},
		Internal:            r.Internal, Attachable: r.Attachable, Ingress: r.Ingress, IPAMOptions: ipam, Scope: "swarm",
		IPv6Enabled: wantsIPv6(&r), ConfigFrom: r.ConfigFrom,
	}}
	err = a.calls.Propose(ctx, store.Networks.Create(n))
	if errdefs.IsAlreadyExists(err) {
		return "", errs.Conflictf("network with name %s already exists", r.Name)
	}
	if err == nil && n.Overlay() {
		a.awaitSubnet(ctx, n.ID)
		err = a.removeIfRefused(ctx, n.ID)
	}
	return n.ID, err
}

// removeIfRefused removes a new network and returns the error if its IPAM plugin has already
// refused it.
func (a *Networks) removeIfRefused(ctx context.Context, id string) error {
	n := a.store.View().Network(id)
	if n == nil || n.Plugin() == "" || n.Subnet.IsValid() || n.AllocErr == "" {
		return nil
	}
	if _, err := a.remove(ctx, refReq{id}); err != nil {
		return err
	}
	return errs.Invalidf("%s", n.AllocErr)
}

// checkDriver checks whether a network with this driver can have the scope swarm. Each host
// creates networks with a driver other than overlay itself: a bridge without further settings, and
// others from a config-only network.
func checkDriver(r *network.CreateRequest) error {
	hasConfigFrom := r.ConfigFrom != nil && r.ConfigFrom.Network != ""
	hasIPAM := r.IPAM != nil && (len(r.IPAM.Config) > 0 || cmp.Or(r.IPAM.Driver, ownIPAM) != ownIPAM)
	switch r.Driver {
	case "", "overlay":
		return checkMTU(r)
	case "host", "null":
		return errs.Deniedf("only one instance of %q network is allowed", r.Driver)
	case "bridge":
		if hasIPAM || hasConfigFrom && len(r.Options) > 0 {
			return invalid("each node makes a swarm's network of driver bridge itself, with a subnet of its own: make a network with --config-only there that says more, and name it with --config-from")
		}
	case "macvlan", "ipvlan":
		if !hasConfigFrom || hasIPAM || len(r.Options) > 0 {
			return invalid("each node makes a swarm's network of driver %s itself, of a network that was made there with --config-only: say which with --config-from, and nothing else of it", r.Driver)
		}
	default:
		return errs.NotFoundf("could not find plugin %s in v1 plugin registry: plugin not found", r.Driver)
	}
	if r.Ingress {
		return errs.Deniedf("Ingress network can only be global scope network")
	}
	return nil
}

// checkMTU returns an error for an MTU that no interface can have. Nodes ignore one that is not a positive number.
func checkMTU(r *network.CreateRequest) error {
	const option, least, leastForIPv6, most = "com.docker.network.driver.mtu", 68, 1280, 65535
	switch mtu, _ := strconv.Atoi(r.Options[option]); {
	case mtu <= 0:
	case mtu < least || mtu > most:
		return invalid("%s must be between %d and %d, not %s", option, least, most, r.Options[option])
	case mtu < leastForIPv6 && wantsIPv6(r):
		return invalid("%s must be at least %d with IPv6, not %d", option, leastForIPv6, mtu)
	}
	return nil
}

// subnetWait limits how long Create waits for the subnet, which takes some milliseconds.
// The next request of the client can then see it.
const subnetWait = 500 * time.Millisecond

// awaitSubnet waits up to subnetWait until a network has a subnet or an allocation error, or is removed.
func (a *Networks) awaitSubnet(ctx context.Context, id string) {
	wake, stop := a.store.Watch(store.KindNetwork)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, subnetWait)
	defer cancel()
	for {
		if n := a.store.View().Network(id); n == nil || n.Subnet.IsValid() || n.AllocErr != "" {
			return
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return
		}
	}
}

// Remove removes a network that no service uses. It is deleted when the last task of a
// removed service has left it.
func (a *Networks) Remove(ctx context.Context, ref string) error {
	_, err := calls.Ask(ctx, a.calls, "network.remove", refReq{ref}, a.remove)
	return err
}

func (a *Networks) remove(ctx context.Context, r refReq) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) { return networkRemoval(v, r.Ref) })
}

// networkRemoval returns the changes that remove a network.
func networkRemoval(v store.View, ref string) ([]store.Change, error) {
	n, err := findNetwork(v, ref)
	if err != nil {
		return nil, err
	}
	if isPredefined(n) {
		return nil, errs.Deniedf("rpc error: code = PermissionDenied desc = %s is a pre-defined network and cannot be removed", n.Spec.Name)
	}
	for _, s := range v.Services() {
		if n.Spec.Ingress && (cluster.IngressPorts(s.Spec) || cluster.IsGateway(s.Spec)) {
			return nil, precondition("ingress network cannot be removed because service %s depends on it", s.ID)
		}
		latestSpec, _ := s.Written()
		for _, at := range slices.Concat(s.Spec.TaskTemplate.Networks, latestSpec.TaskTemplate.Networks) {
			if at.Target == n.ID {
				return nil, precondition("network %s is in use by service %s", n.ID, s.ID)
			}
		}
	}
	mustWait := n.Leased != nil // the plugin must release the addresses first
	for _, t := range v.TasksIn(n.ID) {
		orphan := t.Attach == nil && v.Service(t.ServiceID) == nil // a task of a removed service, which is about to end
		if t.Active() && !orphan && !store.IsGuest(v, t, n) {
			return nil, precondition("network %s is in use by task %s", n.ID, t.ID)
		}
		mustWait = mustWait || !t.Status.State.Terminal()
	}
	if !mustWait {
		return []store.Change{store.Networks.Delete(n)}, nil
	}
	tombstone := *n
	tombstone.PendingDelete = true
	return []store.Change{store.Networks.Update(&tombstone)}, nil
}
