package access

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Guard checks the requests of one daemon. Its fields look up the objects that requests refer to.
type Guard struct {
	Container  func(ctx context.Context, ref string) (container.InspectResponse, error)
	Containers func(ctx context.Context) ([]container.Summary, error)
	// TaskContainer finds the container of a task on any node. It returns errdefs.ErrNotFound if this node is not a manager.
	TaskContainer func(ctx context.Context, ref string) (skepapi.TaskContainer, error)
	ImageID       func(ctx context.Context, ref string) (string, error)
	Volumes       Volumes
	Networks      Networks
	// Pooled reports whether a subnet lies in the host's address pools and overlaps none of its routes.
	Pooled func(netip.Prefix) (bool, error)
	// Swarm returns an error if this node is not a manager.
	Swarm func() (Swarm, error)
	// Clients returns the grants of the swarm and the sockets of this host.
	Clients func(ctx context.Context) ([]Identity, error)
	// ServiceLabels returns the labels of the service of a task on this host, or nil. Workers have no other source for them.
	ServiceLabels func(task string) map[string]string
	// GatewayPorts returns the ports of the gateway, if this node should have one.
	GatewayPorts func() []swarm.PortConfig
	// Seals returns the seals that this node knows. It may be nil.
	Seals func() cluster.Seals
	// Previews returns the previews that this node knows. It may be nil.
	Previews func() cluster.Previews
	// TaskFiles are the directories with files that the swarm gives to tasks.
	TaskFiles []string

	execs execs
}

// Volumes are the volumes of this host.
type Volumes interface {
	Inspect(ctx context.Context, name string) (volume.Volume, error)
	List(ctx context.Context, filters map[string]map[string]bool) (volume.ListResponse, error)
}

// Networks are the networks of this host and of the swarm.
type Networks interface {
	List(ctx context.Context) (all []network.Inspect, missing, err error)
	Find(ctx context.Context, ref, scope string) (network.Inspect, error)
}

// Swarm has the objects of the swarm, by kind.
type Swarm struct {
	Nodes    Nodes
	Services Services
	Tasks    Tasks
	Secrets  Payloads[swarm.Secret]
	Configs  Payloads[swarm.Config]
	Volumes  ClusterVolumes
	// Stacks returns the stacks that may own a volume by its name.
	Stacks func() []string
}

// Nodes lists the nodes of the swarm.
type Nodes interface {
	List(ctx context.Context, f filters.Filters) ([]swarm.Node, error)
}

// Services reads the services of the swarm.
type Services interface {
	List(ctx context.Context, f filters.Filters, status bool) ([]swarm.Service, error)
	BehindHooks(ctx context.Context) ([]swarm.Service, error)
	Get(ctx context.Context, ref string, insertDefaults bool) (swarm.Service, error)
}

// Tasks reads the tasks of the swarm.
type Tasks interface {
	ListJSON(ctx context.Context, f filters.Filters) (json.RawMessage, error)
	Get(ctx context.Context, ref string) (swarm.Task, error)
}

// Payloads reads the secrets or the configs of the swarm.
type Payloads[T any] interface {
	List(ctx context.Context, f filters.Filters) ([]T, error)
	Get(ctx context.Context, ref string) (T, error)
}

// ClusterVolumes reads the cluster volumes of the swarm.
type ClusterVolumes interface {
	Get(ctx context.Context, ref string) (volume.Volume, error)
}

// Request applies the rights of a client to one request.
type Request struct {
	*scope
	origin       confine.Origin
	exactVersion bool
}

// Begin returns the checks for a request to a route. id is nil if the client has all rights.
func (g *Guard) Begin(id *Identity, pattern string) *Request {
	if id.Unrestricted() {
		id = nil
	} else if len(id.Stacks) > 0 {
		id = id.withSeals(g.seals(), g.previews())
	}
	if id.Sealed() {
		id = id.inSeal()
	}
	return &Request{scope: &scope{guard: g, id: id, pattern: pattern}}
}

// seals returns the seals that this node knows.
func (g *Guard) seals() cluster.Seals {
	if g.Seals == nil {
		return nil
	}
	return g.Seals()
}

// previews returns the previews that this node knows.
func (g *Guard) previews() cluster.Previews {
	if g.Previews == nil {
		return cluster.Previews{}
	}
	return g.Previews()
}

// Limited reports whether the client lacks any right.
func (r *Request) Limited() bool { return r.id != nil }

// HidesData reports whether values that may be passwords are left out of answers.
func (r *Request) HidesData() bool { return r.id.HidesData() }

// Refuse returns an error if the client's role is not admin. what names the refused action in the error, such as
// "importing an image".
func (r *Request) Refuse(what string) error { return r.id.Refuse(confine.Named("%s", what)) }

// RefuseElsewhere returns an error if the client's container is on another node. It is for requests that are not forwarded.
func (r *Request) RefuseElsewhere(ctx context.Context, ref string) error {
	c, err := r.container(ctx, ref)
	if err != nil || c.task == nil { // missing, which the handler reports, or on this host
		return nil
	}
	if r.id.Sealed() { // its clients cannot use a socket on a worker
		return errs.Deniedf("%s does not reach the container, which is on the node %s: use the commands for its service", r.pattern, c.task.NodeID)
	}
	return errs.Deniedf("%s needs the role admin for the whole swarm, because the container is on the node %s: %s has the role %s%s. "+
		"Use the commands for its service, or have an admin run `skep access socket` on that node",
		r.pattern, c.task.NodeID, r.id.Name, r.id.Role, r.id.describeScope())
}

// Origin returns what the engine must check of the container that Permit has accepted.
func (r *Request) Origin() confine.Origin {
	o := r.origin
	o.Sealing.Seals = r.guard.seals()
	return o
}

// ExactVersion reports whether the update that Permit has accepted must fail if the service has changed in any way since.
func (r *Request) ExactVersion() bool { return r.exactVersion }

// Authorize returns an error if the client may not use the route, or the object in its path. It replaces a name in the path
// by the id that it has checked. An object that is not the client's gets the error of one that does not exist.
func (r *Request) Authorize(req *http.Request) error {
	if r.id == nil {
		return nil
	}
	if err := cmp.Or(r.id.refuseUnsealed(), r.id.refuseImageSupply(r.pattern)); err != nil {
		return err
	}
	need := RightOf(r.pattern)
	if r.id.Sealed() && !need.Sealed {
		return r.id.refuseInSeal(r.pattern)
	} else if r.id.Sealed() && need.On != NoObject {
		if _, err := r.guard.Swarm(); err != nil {
			return fmt.Errorf("%s is a client of a sealed stack, and must connect to a manager: %w", r.id.Name, err)
		}
	}
	if err := r.id.Check(r.pattern, need.Role, need.On == Whole); err != nil {
		return err
	}
	param := "id"
	if req.PathValue(param) == "" {
		param = "name"
	}
	ref := req.PathValue(param)
	// A client of the whole swarm may see every object. Only routes that need the role operate are checked, since their
	// object may have options that are for admin.
	if ref == "" || !r.id.Scoped() && need.Role != operate {
		return nil
	}
	found, err := r.find(req, need.On, ref)
	if err == nil {
		req.SetPathValue(param, found)
	}
	return err
}

// find checks the object in the path of a request, and returns its id.
func (r *Request) find(req *http.Request, on Target, ref string) (id string, err error) {
	ctx, removes := req.Context(), req.Method == http.MethodDelete
	changes := req.Method != http.MethodGet
	switch on {
	case InsideContainer:
		return containerCheck{r.scope}.checkEnter(ctx, ref)
	case OnContainer:
		return r.findContainer(req, ref)
	case OnExec:
		return ref, r.guard.execs.check(r.id, ref)
	case OnService:
		s, err := r.service(ctx, ref)
		if err == nil && removes {
			err = serviceCheck{r.scope}.remove(ctx, &s)
		}
		return s.ID, err
	case OnTask:
		// For a task that the managers no longer have, the answer only repeats the id and the slot in ref.
		if _, _, former := skepapi.ParseFormerTaskRef(ref); former && r.pattern == "GET /tasks/{id}" {
			return ref, nil
		}
		t, err := r.task(ctx, ref)
		return t.ID, err
	case OnNetwork:
		if !r.id.Scoped() && !removes { // a worker does not know all networks that its containers can join
			return ref, nil
		}
		n, err := r.network(ctx, ref, req.URL.Query().Get("scope"), changes)
		if err == nil && removes && !predefined(n.Name) {
			err = r.id.Refuse(confine.Network(&n.Network))
		}
		return n.ID, err
	case OnVolume:
		return r.findVolume(req, ref)
	case OnSecret:
		s, err := r.secret(ctx, ref)
		if err == nil && changes {
			err = r.id.Refuse(secretOptions(&s.Spec))
		} else if err != nil && !changes && r.givenPayloads(ctx)[s.ID] { // not its own, but one of its services uses it
			err = nil
		}
		return s.ID, err
	case OnConfig:
		c, err := r.config(ctx, ref)
		if err == nil && changes {
			err = r.id.Refuse(confine.Labels(c.Spec.Labels))
		} else if err != nil && !changes && r.givenPayloads(ctx)[c.ID] { // not its own, but one of its services uses it
			err = nil
		}
		return c.ID, err
	case OnImage:
		return ref, r.image(ctx, ref)
	}
	return ref, nil
}

// findContainer checks a request that changes a container from outside, or reads its state.
func (r *Request) findContainer(req *http.Request, ref string) (id string, err error) {
	ctx, alias := req.Context(), ""
	if link, _ := strconv.ParseBool(req.URL.Query().Get("link")); link && req.Method == http.MethodDelete {
		ref, alias, _ = strings.Cut(strings.Trim(ref, "/"), "/") // removing the link PARENT/ALIAS changes the parent
	}
	c, err := r.container(ctx, ref)
	switch {
	case err != nil:
		return "", err
	case strings.HasSuffix(r.pattern, "/rename"):
		err = containerCheck{r.scope}.rename(ctx, &c, req.URL.Query().Get("name"))
	case (strings.HasSuffix(r.pattern, "/start") || strings.HasSuffix(r.pattern, "/restart")) && c.isTask() && c.ended():
		// The container may have mounts or options that have been taken from its service since.
		err = errs.Conflictf("container %s belongs to a task that does not run, and only its node starts it. "+
			"To get new tasks: skep service update --force", c.ID)
	case req.Method == http.MethodDelete:
		err = containerCheck{r.scope}.checkRecreate(ctx, &c.InspectResponse)
	}
	return strings.TrimSuffix(c.ID+"/"+alias, "/"), err
}

// findVolume checks a request about a volume. PUT is for cluster volumes, whatever this host has of the same name.
func (r *Request) findVolume(req *http.Request, name string) (id string, err error) {
	find := r.volume
	if req.Method == http.MethodPut {
		find = r.clusterVolume
	}
	v, err := find(req.Context(), name)
	switch {
	case errdefs.IsNotFound(err) && !r.id.Scoped() && req.Method == http.MethodDelete:
		return name, nil // with force, the handler accepts a missing volume
	case err != nil:
		return "", err
	case req.Method != http.MethodGet:
		adminOnly := confine.Volume(&v, &r.id.ClientRights)
		if v.ClusterVolume == nil && v.Driver != "local" && v.Driver != "" {
			adminOnly = confine.Named("the volume driver %s", v.Driver)
		}
		err = r.id.Refuse(adminOnly)
	}
	if v.ClusterVolume != nil {
		return v.ClusterVolume.ID, err
	}
	return name, err
}

// Filters returns an error if a filter of a list names a service or a container that is not the client's, so that the
// answer does not tell whether it exists.
func (r *Request) Filters(ctx context.Context, f filters.Filters) error {
	if !r.id.Scoped() {
		return nil
	}
	for key, refs := range f {
		for ref := range refs {
			var err error
			switch key {
			case "service":
				_, err = r.service(ctx, ref)
			case "since", "before":
				_, err = r.container(ctx, ref)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// KeptContainers returns the ids of the containers that the client may not prune.
func (r *Request) KeptContainers(ctx context.Context) (ids []string, err error) {
	if r.id == nil {
		return nil, nil
	}
	all, err := r.guard.Containers(ctx)
	for _, listed := range all {
		if c, err := r.guard.Container(ctx, listed.ID); err != nil || (containerCheck{r.scope}).checkRecreate(ctx, &c) != nil {
			ids = append(ids, listed.ID)
		}
	}
	return ids, err
}

// KeptVolumes returns the names of the volumes that the client may not prune.
func (r *Request) KeptVolumes(ctx context.Context) (names []string, err error) {
	if r.id == nil {
		return nil, nil
	}
	all, err := r.guard.Volumes.List(ctx, nil)
	for _, v := range all.Volumes {
		if r.id.Refuse(confine.Volume(&v, &r.id.ClientRights)) != nil {
			names = append(names, v.Name)
		}
	}
	return names, err
}

// KeepsNetwork reports whether the client may not prune a network.
func (r *Request) KeepsNetwork(n *network.Network) bool {
	return r.id.Refuse(confine.Network(n)) != nil
}
