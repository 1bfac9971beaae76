package access

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// scope finds the objects of a client during one request. For an object of another part of the swarm it returns the error
// of one that does not exist. Along with that error it returns the object, for callers that allow more.
type scope struct {
	guard   *Guard
	id      *Identity // nil if the client has all rights
	pattern string    // method and path of the route
	// proposal has the objects that the services of a proposal may refer to before they exist.
	proposal *skepapi.Proposal
	cache
}

// cache has what a request reads once, when it needs it.
type cache struct {
	services []swarm.Service
	owners   map[string]map[string]string // see serviceLabels
	foreign  []string                     // see foreignStacks
	clients  []Identity
}

// allServices returns the services of the swarm. There are none on a node that is not a manager.
func (r *scope) allServices(ctx context.Context) ([]swarm.Service, error) {
	c, unavailable := r.guard.Swarm()
	if r.services != nil || unavailable != nil {
		return r.services, nil
	}
	all, err := c.Services.List(ctx, nil, false)
	if err == nil {
		r.services = append([]swarm.Service{}, all...)
	}
	return r.services, err
}

// serviceLabels returns the labels that say whose each service is, by its id. For the job of a hook they are those of its
// service.
func (r *scope) serviceLabels(ctx context.Context) map[string]map[string]string {
	if r.owners != nil {
		return r.owners
	}
	r.owners = map[string]map[string]string{}
	all, _ := r.allServices(ctx) // after an error the client owns none
	for _, s := range all {
		r.owners[s.ID] = s.Spec.Labels
	}
	for _, s := range all {
		if of := s.Spec.Labels[labels.HookOf]; of != "" {
			r.owners[s.ID] = r.owners[of]
		}
	}
	return r.owners
}

func (r *scope) ownsService(ctx context.Context, s *swarm.Service) bool {
	return r.id.Owns(s.Spec.Labels) || s.Spec.Labels[labels.HookOf] != "" && r.id.Owns(r.serviceLabels(ctx)[s.ID])
}

func (r *scope) service(ctx context.Context, ref string) (s swarm.Service, err error) {
	c, err := r.guard.Swarm()
	if err != nil {
		return s, err
	}
	if s, err = c.Services.Get(ctx, ref, false); err == nil && !r.ownsService(ctx, &s) {
		err = errs.NotFoundf("service %s not found", ref)
	}
	return s, err
}

// ownsTask reports whether a task is the client's. One whose service is gone is nobody's: the labels of its container may
// name a former owner.
func (r *scope) ownsTask(ctx context.Context, t *swarm.Task) bool {
	return !r.id.Scoped() || r.id.Owns(r.serviceLabels(ctx)[t.ServiceID])
}

// ownTasks returns the client's tasks. It includes tasks whose service is gone and whose container has the client's
// labels, but only with their ids and state, which `stack rm` waits for.
func (r *scope) ownTasks(ctx context.Context, all []swarm.Task) []swarm.Task {
	own := []swarm.Task{}
	for _, t := range all {
		if r.ownsTask(ctx, &t) {
			own = append(own, t)
		} else if _, exists := r.serviceLabels(ctx)[t.ServiceID]; !exists && t.Spec.ContainerSpec != nil && r.id.Owns(t.Spec.ContainerSpec.Labels) {
			own = append(own, swarm.Task{
				ID: t.ID, Meta: t.Meta, ServiceID: t.ServiceID, Slot: t.Slot, NodeID: t.NodeID, DesiredState: t.DesiredState,
				Status: swarm.TaskStatus{Timestamp: t.Status.Timestamp, State: t.Status.State},
				Spec:   swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Labels: r.id.Selected(t.Spec.ContainerSpec.Labels)}},
			})
		}
	}
	return own
}

func (r *scope) task(ctx context.Context, ref string) (t swarm.Task, err error) {
	c, err := r.guard.Swarm()
	if err != nil {
		return t, err
	}
	if t, err = c.Tasks.Get(ctx, ref); err == nil && !r.ownsTask(ctx, &t) {
		err = errs.NotFoundf("task %s not found", ref)
	}
	return t, err
}

// foundContainer is a container of this host, or that of a task on another node. For the latter, InspectResponse has
// only the id.
type foundContainer struct {
	container.InspectResponse
	task *swarm.Task // nil for a container of this host
}

func labelsOf(c *container.InspectResponse) map[string]string {
	if c.Config == nil {
		return nil
	}
	return c.Config.Labels
}

// ownsContainer reports whether a container with these labels is the client's, by itself or by its service. The
// labels of the service take precedence, since it may have been given to another client. If a limited client has written
// the service, only its labels count.
func (r *scope) ownsContainer(ctx context.Context, containerLabels map[string]string) bool {
	if id := containerLabels[cluster.LabelServiceID]; id == "" && r.id.Sealed() {
		return false // a sealed stack has only tasks
	} else if id != "" && r.id.Scoped() {
		service, found := r.serviceLabels(ctx)[id]
		if !found && r.guard.ServiceLabels != nil { // a worker knows a service only by its tasks
			service = r.guard.ServiceLabels(containerLabels[cluster.LabelTaskID])
		}
		if _, authored := service[labels.Author]; authored || r.id.Sealed() {
			return r.id.Owns(service)
		}
		containerLabels = merged(containerLabels, service)
	}
	return r.id.Owns(containerLabels)
}

func (r *scope) container(ctx context.Context, ref string) (c foundContainer, err error) {
	absent := errs.NotFoundf("No such container: %s", ref)
	c.InspectResponse, err = r.guard.Container(ctx, ref)
	if !errdefs.IsNotFound(err) {
		if err == nil && !r.ownsContainer(ctx, labelsOf(&c.InspectResponse)) {
			err = absent
		}
		return c, err
	}
	elsewhere, err := r.guard.TaskContainer(ctx, ref)
	if err == nil {
		c.ID, c.task = elsewhere.ID, new(swarm.Task)
		*c.task, err = r.task(ctx, elsewhere.TaskID)
	}
	if errdefs.IsNotFound(err) {
		err = absent
	}
	return c, err
}

// containers returns the client's containers on this host.
func (r *scope) containers(ctx context.Context) []container.Summary {
	all, _ := r.guard.Containers(ctx) // after an error the client has none
	return slices.DeleteFunc(all, func(c container.Summary) bool { return !r.ownsContainer(ctx, c.Labels) })
}

// predefined reports whether a network is one of the three that every host has.
func predefined(name string) bool {
	return name == network.NetworkBridge || name == network.NetworkHost || name == network.NetworkNone
}

// network finds a network of the client or a predefined one. scope is "" for any scope. Unless change is set, which
// means that the request changes or joins the network, one that the client's services or containers are in counts as
// its own.
func (r *scope) network(ctx context.Context, ref, scope string, change bool) (network.Inspect, error) {
	n, err := r.guard.Networks.Find(ctx, ref, scope)
	if err == nil && !r.id.Owns(n.Labels) && !predefined(n.Name) && (change || !r.usedNetworks(ctx)[n.ID]) {
		err = errs.NotFoundf("network %s not found", ref)
	}
	return n, err
}

// usedNetworks returns the ids of the networks that the client's services and containers are in.
func (r *scope) usedNetworks(ctx context.Context) map[string]bool {
	used := map[string]bool{}
	all, _ := r.allServices(ctx)
	for _, s := range all {
		if !r.id.Owns(s.Spec.Labels) {
			continue
		}
		for _, v := range s.Endpoint.VirtualIPs {
			used[v.NetworkID] = true
		}
		for _, n := range s.Spec.TaskTemplate.Networks {
			used[n.Target] = true
		}
	}
	for _, c := range r.containers(ctx) {
		if c.NetworkSettings == nil {
			continue
		}
		for _, ep := range c.NetworkSettings.Networks {
			if ep != nil && ep.EndpointID != "" { // without an endpoint, NetworkID may be what the client has sent
				used[ep.NetworkID] = true
			}
		}
	}
	return used
}

func noVolume(name string) error { return errs.NotFoundf("get %s: no such volume", name) }

// volume finds a volume of this host or, if there is none, of the swarm.
func (r *scope) volume(ctx context.Context, name string) (volume.Volume, error) {
	v, err := r.guard.Volumes.Inspect(ctx, name)
	if errdefs.IsNotFound(err) {
		return r.clusterVolume(ctx, name)
	}
	if err == nil && !r.ownsVolume(&v) {
		err = noVolume(name)
	}
	return v, err
}

// ownsVolume reports whether a volume of this host is the client's, by a seal or else by its labels.
func (r *scope) ownsVolume(v *volume.Volume) bool {
	if owner := confine.SealOfVolume(r.guard.seals(), v.Name, v.Labels); owner != "" && r.id.Scoped() {
		return slices.Contains(r.id.Stacks, owner)
	}
	return r.id.Owns(v.Labels)
}

func (r *scope) clusterVolume(ctx context.Context, name string) (volume.Volume, error) {
	v, err := r.anyClusterVolume(ctx, name)
	if err == nil && !r.id.Owns(v.Labels) {
		err = noVolume(name)
	}
	return v, err
}

// anyClusterVolume finds a cluster volume of any client.
func (r *scope) anyClusterVolume(ctx context.Context, name string) (v volume.Volume, err error) {
	c, unavailable := r.guard.Swarm()
	if unavailable != nil {
		return v, noVolume(name)
	}
	if v, err = c.Volumes.Get(ctx, name); errdefs.IsNotFound(err) {
		err = noVolume(name)
	}
	return v, err
}

func (r *scope) secret(ctx context.Context, ref string) (s swarm.Secret, err error) {
	c, err := r.guard.Swarm()
	if err != nil {
		return s, err
	}
	if s, err = c.Secrets.Get(ctx, ref); err == nil && !r.id.Owns(s.Spec.Labels) {
		err = errs.NotFoundf("secret %s not found", ref)
	}
	return s, err
}

func (r *scope) config(ctx context.Context, ref string) (x swarm.Config, err error) {
	c, err := r.guard.Swarm()
	if err != nil {
		return x, err
	}
	if x, err = c.Configs.Get(ctx, ref); err == nil && !r.id.Owns(x.Spec.Labels) {
		err = errs.NotFoundf("config %s not found", ref)
	}
	return x, err
}

// givenPayloads returns the ids of the secrets and configs that the client's services use. The client sees these even
// if they belong to others, without their data, since a deploy looks them up.
func (r *scope) givenPayloads(ctx context.Context) map[string]bool {
	ids := map[string]bool{}
	if !r.id.Scoped() {
		return ids
	}
	all, _ := r.allServices(ctx) // after an error there are none
	for i := range all {
		if r.id.Owns(all[i].Spec.Labels) {
			secrets, configs := payloadsOf(&all[i].Spec)
			for _, id := range append(secrets, configs...) {
				ids[id] = true
			}
		}
	}
	return ids
}

// image returns an error unless one of the client's containers on this host was created from the image ref.
func (r *scope) image(ctx context.Context, ref string) error {
	id, err := r.guard.ImageID(ctx, ref)
	if err == nil && !slices.ContainsFunc(r.containers(ctx), func(c container.Summary) bool { return c.ImageID == id }) {
		err = errs.NotFoundf("No such image: %s", ref)
	}
	return err
}
