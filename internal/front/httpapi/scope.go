package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/front/access"
	"github.com/skep-dev/skep/internal/front/networks"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/engine"
	imagestore "github.com/skep-dev/skep/internal/node/image"
)

// scope applies the rights of a client to one request. Clients with all rights have none.
type scope struct {
	server  *Server
	id      *access.Identity
	request string // method and pattern
	// stacks are the labels of all services by id. They are read when they are needed first.
	stacks map[string]map[string]string
}

// authorize returns an error if the client of a request may not send it. An object that is not the client's
// gets the error of one that does not exist.
func (s *Server) authorize(need right, r *http.Request) error {
	id := access.Of(r.Context())
	if id.Unrestricted() {
		return nil
	}
	e := exchangeOf(r)
	if err := id.Check(e.pattern, need.role, need.on == theWhole); err != nil {
		return err
	}
	sc := &scope{server: s, id: id, request: e.pattern}
	e.scope = sc
	return sc.find(need.on, r)
}

// find checks the object in the path of a request. It replaces a name by the id, so that the handler uses the
// object that was checked.
func (s *scope) find(on target, r *http.Request) (err error) {
	if !s.id.Scoped() && on != insideContainer && on != onExec {
		return nil
	}
	ctx, param := r.Context(), "id"
	if r.PathValue(param) == "" {
		param = "name"
	}
	ref := r.PathValue(param)
	found := ref
	switch on {
	case onContainer, insideContainer:
		found, err = s.container(ctx, ref, on == insideContainer)
	case onExec:
		var exec container.ExecInspectResponse
		if exec, err = s.server.Engine.ExecInspect(ctx, ref); err == nil {
			_, err = s.container(ctx, exec.ContainerID, true)
		} else if s.server.execs.node(ref) != "" { // its random id is known to the client that may enter the container
			err = nil
		}
	case onService:
		found, err = s.service(ctx, ref)
	case onTask:
		found, err = s.task(ctx, ref)
	case onNetwork:
		found, err = s.network(ctx, ref, r.URL.Query().Get("scope"), r.Method != http.MethodGet)
	case onVolume:
		err = s.volume(ctx, ref)
	case onSecret:
		found, err = s.secret(ctx, ref)
	case onConfig:
		found, err = s.config(ctx, ref)
	case onImage:
		err = s.image(ctx, ref)
	default: // no object in the path
		return nil
	}
	if err == nil && (r.Method != http.MethodDelete || !strings.Contains(ref, "/")) { // DELETE takes the name of a link, PARENT/ALIAS
		r.SetPathValue(param, found)
	}
	return err
}

func (s *scope) container(ctx context.Context, ref string, inside bool) (id string, err error) {
	c, err := s.server.Engine.Inspect(ctx, ref, false)
	if errdefs.IsNotFound(err) && s.server.TaskNodes != nil {
		return s.containerOfTask(ctx, ref, inside)
	}
	if err != nil {
		return "", err
	}
	var labels map[string]string
	if c.Config != nil {
		labels = c.Config.Labels
	}
	if !s.ownsContainer(ctx, labels) {
		return "", errs.NotFoundf("No such container: %s", ref)
	}
	if inside && c.HostConfig != nil {
		return c.ID, s.enter(ctx, &c, labels)
	}
	return c.ID, nil
}

// enter returns an error if the processes of a container can reach more than the client may, by its own options or by
// those of containers whose mounts or namespaces it shares.
func (s *scope) enter(ctx context.Context, c *container.InspectResponse, labels map[string]string) error {
	hc := *c.HostConfig
	if len(hc.VolumesFrom) > 0 { // inherited mounts are not in its own options
		hc.Mounts = slices.Clone(hc.Mounts)
		for _, m := range c.Mounts {
			if m.Type == mount.TypeBind {
				hc.Mounts = append(hc.Mounts, mount.Mount{Type: m.Type, Source: m.Source})
			}
		}
	}
	if err := s.id.Refuse(access.Inside(&hc, func(path string) bool { return s.mayReach(labels, path) })); err != nil {
		return err
	}
	for _, mode := range []string{string(hc.NetworkMode), string(hc.PidMode), string(hc.IpcMode)} { // the engine stores ids, so this ends
		if other, joins := strings.CutPrefix(mode, "container:"); joins {
			if _, err := s.container(ctx, other, true); err != nil {
				return err
			}
		}
	}
	return nil
}

// containerOfTask finds the container of a task on another node. What its processes can reach follows from the spec
// of the task.
func (s *scope) containerOfTask(ctx context.Context, ref string, inside bool) (id string, err error) {
	found, err := s.server.TaskNodes.Find(ctx, ref)
	if err != nil {
		return "", err
	}
	c, err := s.server.Control()
	if err != nil {
		return "", err
	}
	t, err := c.Task(ctx, found.TaskID)
	if err != nil {
		return "", err
	}
	if !s.ownsTask(ctx, &t) {
		return "", errs.NotFoundf("No such container: %s", ref)
	}
	if !inside {
		return found.ID, nil
	}
	refused := access.Tasks(t.Spec.ContainerSpec, s.id.MayMount)
	for _, at := range t.Spec.Networks {
		if n, err := s.server.Networks.Find(ctx, at.Target, "swarm"); err == nil && n.Driver == network.NetworkHost {
			refused = append(refused, "the host's network")
		}
	}
	return found.ID, s.id.Refuse(refused)
}

// mayReach reports whether a client may use a container that has a path of the host: one that its access
// names, or a file that the swarm has given to a task, such as a secret.
func (s *scope) mayReach(labels map[string]string, path string) bool {
	return s.id.MayMount(path) || labels[cluster.LabelTaskID] != "" &&
		slices.ContainsFunc(s.server.TaskFiles, func(dir string) bool { return strings.HasPrefix(path, dir+"/") })
}

// ownsContainer reports whether a container with these labels is the client's, by itself or by its service.
func (s *scope) ownsContainer(ctx context.Context, labels map[string]string) bool {
	if s.id.Owns(labels) {
		return true
	}
	service := labels[cluster.LabelServiceID]
	return service != "" && s.id.Owns(s.services(ctx)[service])
}

// services returns the labels of all services by id. There are none on a node that is not a manager.
func (s *scope) services(ctx context.Context) map[string]map[string]string {
	if s.stacks != nil {
		return s.stacks
	}
	s.stacks = map[string]map[string]string{}
	c, err := s.server.Control()
	if err != nil {
		return s.stacks
	}
	all, err := c.Services(ctx, nil, false)
	if err != nil {
		return s.stacks
	}
	for _, svc := range all {
		s.stacks[svc.ID] = svc.Spec.Labels
	}
	return s.stacks
}

func (s *scope) service(ctx context.Context, ref string) (id string, err error) {
	c, err := s.server.Control()
	if err != nil {
		return "", err
	}
	svc, err := c.Service(ctx, ref, false)
	if err == nil && !s.id.Owns(svc.Spec.Labels) {
		err = errs.NotFoundf("service %s not found", ref)
	}
	return svc.ID, err
}

func (s *scope) task(ctx context.Context, ref string) (id string, err error) {
	c, err := s.server.Control()
	if err != nil {
		return "", err
	}
	t, err := c.Task(ctx, ref)
	if err == nil && !s.ownsTask(ctx, &t) {
		err = errs.NotFoundf("task %s not found", ref)
	}
	return t.ID, err
}

// ownsTask reports whether a task is the client's. One whose service is gone has the labels of its container.
func (s *scope) ownsTask(ctx context.Context, t *swarm.Task) bool {
	if labels, found := s.services(ctx)[t.ServiceID]; found {
		return s.id.Owns(labels)
	}
	return t.Spec.ContainerSpec != nil && s.id.Owns(t.Spec.ContainerSpec.Labels)
}

// network finds a network of the client. Networks that its containers use can be read as well.
func (s *scope) network(ctx context.Context, ref, within string, change bool) (id string, err error) {
	n, err := s.server.Networks.Find(ctx, ref, within)
	if err != nil {
		return "", err
	}
	if !s.id.Owns(n.Labels) && !networks.Predefined(n.Name) && (change || !s.uses(ctx)[n.ID]) {
		return "", errs.NotFoundf("network %s not found", ref)
	}
	return n.ID, nil
}

// uses returns the ids of the networks that the client's services and containers are in.
func (s *scope) uses(ctx context.Context) map[string]bool {
	used := map[string]bool{}
	if c, err := s.server.Control(); err == nil {
		if all, err := c.Services(ctx, nil, false); err == nil {
			for _, svc := range all {
				if s.id.Owns(svc.Spec.Labels) {
					for _, v := range svc.Endpoint.VirtualIPs {
						used[v.NetworkID] = true
					}
					for _, n := range svc.Spec.TaskTemplate.Networks {
						used[n.Target] = true
					}
				}
			}
		}
	}
	for _, c := range s.containers(ctx) {
		if c.NetworkSettings != nil {
			for _, ep := range c.NetworkSettings.Networks {
				if ep != nil {
					used[ep.NetworkID] = true
				}
			}
		}
	}
	return used
}

// containers returns the client's containers on this host.
func (s *scope) containers(ctx context.Context) []container.Summary {
	all, err := s.server.Engine.List(ctx, engine.ListOptions{All: true})
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(all, func(c container.Summary) bool { return !s.ownsContainer(ctx, c.Labels) })
}

func (s *scope) volume(ctx context.Context, name string) error {
	labels, err := s.volumeLabels(ctx, name)
	if err == nil && !s.id.Owns(labels) {
		err = errs.NotFoundf("get %s: no such volume", name)
	}
	return err
}

// volumeLabels returns the labels of a volume of this host or of the swarm.
func (s *scope) volumeLabels(ctx context.Context, name string) (map[string]string, error) {
	v, err := s.server.Volumes.Inspect(ctx, name)
	if !errdefs.IsNotFound(err) {
		return v.Labels, err
	}
	if c, unavailable := s.server.Control(); unavailable == nil {
		if shared, failed := c.Volume(ctx, name); !errdefs.IsNotFound(failed) {
			return shared.Labels, failed
		}
	}
	return nil, err
}

func (s *scope) secret(ctx context.Context, ref string) (id string, err error) {
	c, err := s.server.Control()
	if err != nil {
		return "", err
	}
	x, err := c.Secret(ctx, ref)
	if err == nil && !s.id.Owns(x.Spec.Labels) {
		err = errs.NotFoundf("secret %s not found", ref)
	}
	return x.ID, err
}

func (s *scope) config(ctx context.Context, ref string) (id string, err error) {
	c, err := s.server.Control()
	if err != nil {
		return "", err
	}
	x, err := c.Config(ctx, ref)
	if err == nil && !s.id.Owns(x.Spec.Labels) {
		err = errs.NotFoundf("config %s not found", ref)
	}
	return x.ID, err
}

func (s *scope) image(ctx context.Context, ref string) error {
	img, err := s.server.Images.Inspect(ctx, ref, imagestore.InspectOptions{})
	if err == nil && !s.usesImage(ctx, img.ID) {
		err = errs.NotFoundf("No such image: %s", ref)
	}
	return err
}

func (s *scope) usesImage(ctx context.Context, id string) bool {
	return slices.ContainsFunc(s.containers(ctx), func(c container.Summary) bool { return c.ImageID == id })
}

// shown returns the part of an answer that the client of a request may see.
func shown[T any](r *http.Request, v T) T {
	e := exchangeOf(r)
	if e == nil || e.scope == nil {
		return v
	}
	return e.scope.show(r.Context(), v).(T)
}

// show removes what is not the client's from a list, and what its role hides from each object. It changes
// copies, because the state of the swarm is shared.
func (s *scope) show(ctx context.Context, v any) any {
	switch v := v.(type) {
	case []container.Summary:
		return only(v, func(c *container.Summary) bool { return s.ownsContainer(ctx, c.Labels) })
	case container.InspectResponse:
		if s.id.HidesData() && v.Config != nil {
			cfg := *v.Config
			cfg.Env, v.Config = access.WithoutValues(cfg.Env), &cfg
		}
		return v
	case []swarm.Service:
		mine := only(v, func(svc *swarm.Service) bool { return s.id.Owns(svc.Spec.Labels) })
		for i := range mine {
			mine[i] = s.showService(mine[i])
		}
		return mine
	case swarm.Service:
		return s.showService(v)
	case []swarm.Task:
		mine := only(v, func(t *swarm.Task) bool { return s.ownsTask(ctx, t) })
		for i := range mine {
			mine[i].Spec = s.showTasks(mine[i].Spec)
		}
		return mine
	case swarm.Task:
		v.Spec = s.showTasks(v.Spec)
		return v
	case []control.Job:
		return only(v, func(j *control.Job) bool { return s.id.Owns(s.services(ctx)[j.ID]) })
	case cluster.GatewayStatus:
		all := s.services(ctx)
		v.Services = only(v.Services, func(r *cluster.RoutedService) bool { return s.id.Owns(all[r.ID]) })
		return v
	case []swarm.Secret:
		return only(v, func(x *swarm.Secret) bool { return s.id.Owns(x.Spec.Labels) })
	case []swarm.Config:
		mine := only(v, func(x *swarm.Config) bool { return s.id.Owns(x.Spec.Labels) })
		for i := range mine {
			mine[i] = s.showConfig(mine[i])
		}
		return mine
	case swarm.Config:
		return s.showConfig(v)
	case swarm.Swarm:
		v.JoinTokens = swarm.JoinTokens{}
		return v
	case []network.Inspect:
		return s.showNetworks(ctx, v)
	case network.Inspect:
		return s.showNetwork(v)
	case []volume.Volume:
		return only(v, func(x *volume.Volume) bool { return s.id.Owns(x.Labels) })
	case []image.Summary:
		if !s.id.Scoped() {
			return v
		}
		used := map[string]bool{}
		for _, c := range s.containers(ctx) {
			used[c.ImageID] = true
		}
		return only(v, func(i *image.Summary) bool { return used[i.ID] })
	}
	return v
}

// only returns a new list with the objects that are the client's.
func only[T any](list []T, mine func(*T) bool) []T {
	out := make([]T, 0, len(list))
	for i := range list {
		if mine(&list[i]) {
			out = append(out, list[i])
		}
	}
	return out
}

func (s *scope) showService(svc swarm.Service) swarm.Service {
	svc.Spec.TaskTemplate = s.showTasks(svc.Spec.TaskTemplate)
	if svc.PreviousSpec != nil {
		old := *svc.PreviousSpec
		old.TaskTemplate = s.showTasks(old.TaskTemplate)
		svc.PreviousSpec = &old
	}
	if svc.UpdateStatus != nil && !s.id.Role.Includes(cluster.RoleLogs) {
		status := *svc.UpdateStatus
		status.Message, _, _ = strings.Cut(status.Message, "\n") // see cluster.Hook
		svc.UpdateStatus = &status
	}
	return svc
}

func (s *scope) showTasks(t swarm.TaskSpec) swarm.TaskSpec {
	if s.id.HidesData() && t.ContainerSpec != nil {
		cs := *t.ContainerSpec
		cs.Env, t.ContainerSpec = access.WithoutValues(cs.Env), &cs
	}
	return t
}

func (s *scope) showConfig(c swarm.Config) swarm.Config {
	if s.id.HidesData() {
		c.Spec.Data = nil
	}
	return c
}

func (s *scope) showNetworks(ctx context.Context, all []network.Inspect) []network.Inspect {
	if !s.id.Scoped() {
		return all
	}
	used := s.uses(ctx)
	mine := only(all, func(n *network.Inspect) bool {
		return s.id.Owns(n.Labels) || networks.Predefined(n.Name) || used[n.ID]
	})
	for i := range mine {
		mine[i] = s.showNetwork(mine[i])
	}
	return mine
}

// showNetwork hides the other members of a network that is not the client's.
func (s *scope) showNetwork(n network.Inspect) network.Inspect {
	if !s.id.Owns(n.Labels) {
		n.Containers, n.Services, n.Peers = nil, nil, nil
	}
	return n
}
