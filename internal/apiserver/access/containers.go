package access

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
)

// containerCheck checks new containers, and what a client does to those that exist.
type containerCheck struct{ *scope }

// checkRecreate returns an error if the client may not remove or rename a container, because only admin could create it again.
// Containers of tasks are exempt, since the swarm replaces them.
func (r containerCheck) checkRecreate(ctx context.Context, c *container.InspectResponse) error {
	if labelsOf(c)[cluster.LabelTaskID] != "" {
		return nil
	}
	found, err := r.containerOptions(ctx, c)
	if err != nil {
		return err
	}
	return r.id.Refuse(found)
}

// rename checks a new name for a container. Only admin may rename the container of a task, since the swarm would lose
// track of it. In a network of another part of the swarm the name is checked as an alias, since others look names up there.
func (r containerCheck) rename(ctx context.Context, c *foundContainer, name string) error {
	if c.isTask() {
		if err := r.id.Refuse(confine.Named("renaming the container of a task")); err != nil {
			return err
		}
	}
	if err := cmp.Or(r.checkName(ctx, kindContainer, name), r.checkRecreate(ctx, &c.InspectResponse)); err != nil || !r.id.Scoped() {
		return err
	}
	for ref := range cmp.Or(c.NetworkSettings, &container.NetworkSettings{}).Networks {
		if n, err := r.network(ctx, ref, "", true); err != nil { // not the client's own network
			n.Name = ref
			return serviceCheck(r).checkAliases(ctx, &n.Network, "", nil, []string{strings.TrimPrefix(name, "/")})
		}
	}
	return nil
}

// checkEnter returns the id of a container that the client wants to enter, as with exec, attach or cp. It returns an
// error if the container's processes can reach more than the client may.
func (r containerCheck) checkEnter(ctx context.Context, ref string) (id string, err error) {
	c, err := r.container(ctx, ref)
	if err != nil || r.id.Role == admin {
		return c.ID, err
	}
	if c.ended() {
		if err := r.refuseBorrowed(ctx, &c, "enter a task that has ended"); err != nil {
			return "", err
		}
	}
	if c.task != nil { // its node checks the volumes; see NodeRights
		return c.ID, r.id.Refuse(serviceCheck(r).taskOptions(ctx, &c.task.Spec))
	}
	found, err := r.containerOptions(ctx, &c.InspectResponse)
	if err != nil {
		return "", err
	}
	// On a manager, the secrets of a local task count too. A worker cannot look them up.
	if control, unavailable := r.guard.Swarm(); unavailable == nil && labelsOf(&c.InspectResponse)[cluster.LabelTaskID] != "" {
		if t, err := control.Tasks.Get(ctx, c.Config.Labels[cluster.LabelTaskID]); err == nil {
			found = append(found, serviceCheck(r).secretsOf(ctx, t.Spec.ContainerSpec)...)
		}
	}
	if err := r.id.Refuse(found); err != nil || c.HostConfig == nil {
		return c.ID, err
	}
	for _, mode := range sharedNamespaces(c.HostConfig) { // the engine stores ids, so the recursion has no cycle
		if other, joins := strings.CutPrefix(*mode, "container:"); joins {
			if _, err := r.checkEnter(ctx, other); err != nil {
				return "", err
			}
		}
	}
	return c.ID, nil
}

// sharedNamespaces returns the modes that can name another container as "container:NAME". They are pointers, so that
// callers can replace the name.
func sharedNamespaces(hc *container.HostConfig) []*string {
	return []*string{(*string)(&hc.NetworkMode), (*string)(&hc.PidMode), (*string)(&hc.IpcMode)}
}

// containerOptions returns what a container of this host has that only admin may give it, also through its volumes and the
// mounts of other containers.
func (r containerCheck) containerOptions(ctx context.Context, c *container.InspectResponse) (confine.Options, error) {
	if c.HostConfig == nil {
		return nil, nil
	}
	hc := *c.HostConfig
	isTaskFile := func(source string) bool { // a file that the swarm gives to a task, such as a secret
		return slices.ContainsFunc(r.guard.TaskFiles, func(dir string) bool { return strings.HasPrefix(source, dir+"/") })
	}
	isTask := labelsOf(c)[cluster.LabelTaskID] != ""
	// Volumes are checked below as they are on this host, and the files of a task are allowed.
	hc.Mounts = slices.DeleteFunc(slices.Clone(hc.Mounts), func(m mount.Mount) bool {
		return m.Type == mount.TypeVolume || m.Type == mount.TypeBind && isTask && isTaskFile(m.Source)
	})
	var adminOnly confine.Options
	if name := labelsOf(c)[confine.LabelSecret]; name != "" {
		adminOnly = confine.Named("the secret %s", name)
	}
	for _, m := range c.Mounts { // what is really mounted, whichever option has asked for it
		switch {
		case m.Type == mount.TypeBind && !isTaskFile(m.Source):
			hc.Mounts = append(hc.Mounts, mount.Mount{Type: m.Type, Source: m.Source})
		case m.Type == mount.TypeVolume:
			v, err := r.guard.Volumes.Inspect(ctx, m.Name)
			if err != nil && !errdefs.IsNotFound(err) {
				return nil, err
			}
			adminOnly = append(adminOnly, confine.Volume(&v, &r.id.ClientRights)...)
		}
	}
	for _, m := range c.HostConfig.Mounts {
		if o := m.VolumeOptions; o != nil && o.DriverConfig != nil && cmp.Or(o.DriverConfig.Name, "local") != "local" {
			adminOnly = append(adminOnly, confine.Named("the volume driver %s", o.DriverConfig.Name)...)
		}
	}
	return append(confine.Processes(&hc, &r.id.ClientRights), adminOnly...), nil
}

// NodeRights returns the rights of the client for the node that a request about a task is forwarded to, since only that
// node knows the volumes of the container. It returns "" if the client has all rights or the route does not enter the
// container. Stacks and labels are left out, because this manager has checked that the task is the client's.
func (r *Request) NodeRights() string {
	if r.id == nil || RightOf(r.pattern).On != InsideContainer {
		return ""
	}
	rights := cluster.ClientRights{Role: r.id.Role, HostPaths: r.id.HostPaths, Devices: r.id.Devices}
	text, _ := json.Marshal(Identity{Name: r.id.Name, ClientRights: rights}) // it has only strings
	return string(text)
}

// ParseNodeRights returns the client that NodeRights describes.
func ParseNodeRights(text string) (*Identity, error) {
	if text == "" {
		return nil, nil
	}
	id := &Identity{}
	if err := json.Unmarshal([]byte(text), id); err != nil {
		return nil, errs.Invalidf("the rights of the client: %v", err)
	}
	return id, nil
}

// create checks a new container, adds the labels that make it the client's, and stores in origin what the engine must
// still check.
func (r containerCheck) create(ctx context.Context, name string, v *container.CreateRequest, origin *confine.Origin) (err error) {
	if v.Config == nil {
		return nil // the handler refuses it
	}
	hc, rights := cmp.Or(v.HostConfig, &container.HostConfig{}), &r.id.ClientRights
	found := slices.Concat(confine.Container(hc, rights), confine.Labels(v.Labels), confine.Log(hc.LogConfig.Config, rights),
		confine.ContainerPorts(hc.PortBindings, r.gatewayPorts()))
	if err := r.id.Refuse(found); err != nil {
		return err
	}
	if r.id.Role != admin { // Refuse has accepted only the default paths; the engine sets them in its own order
		hc.MaskedPaths, hc.ReadonlyPaths = nil, nil
	}
	if v.Labels, err = r.claim(ctx, r.id.withStackLabel(name, v.Labels), nil); err != nil {
		return err
	}
	*origin = confine.Origin{Author: r.id.author(v.Labels), Labels: v.Labels, Networks: map[string]string{}}
	if err := cmp.Or(r.checkName(ctx, kindContainer, name), r.resolveContainers(ctx, hc), r.checkVolumes(ctx, hc, v.Labels)); err != nil {
		return err
	}
	var refs []string
	if mode := hc.NetworkMode; mode != "" && mode.IsUserDefined() {
		refs = append(refs, string(mode))
	}
	endpoints := cmp.Or(v.NetworkingConfig, &network.NetworkingConfig{}).EndpointsConfig
	for ref, ep := range endpoints {
		if refs = append(refs, ref); ep != nil {
			ep.NetworkID, ep.EndpointID = "", "" // the engine sets them
		}
	}
	for _, ref := range refs {
		n, err := r.findJoinable(ctx, ref)
		if err == nil {
			err = r.checkEndpoint(ctx, &n, endpoints[ref])
		}
		if err != nil {
			return err
		}
		if a := cluster.Squatter(n.Name, n.Labels, v.Labels); a != nil && r.id.Scoped() {
			return errs.Deniedf("the network %s was created by %s, who is limited to another part of the swarm: remove it, or "+
				"choose another name", n.Name, a.Name)
		}
		origin.Networks[ref], origin.Networks[n.Name] = n.ID, n.ID
	}
	return nil
}

func (r containerCheck) gatewayPorts() []swarm.PortConfig {
	if r.guard.GatewayPorts == nil {
		return nil
	}
	return r.guard.GatewayPorts()
}

// resolveContainers replaces the names of the containers that a new one refers to by their ids.
func (r containerCheck) resolveContainers(ctx context.Context, hc *container.HostConfig) error {
	for _, mode := range sharedNamespaces(hc) {
		if name, joins := strings.CutPrefix(*mode, "container:"); joins && name != "" {
			id, err := r.checkEnter(ctx, name)
			if err != nil {
				return err
			}
			*mode = "container:" + id
		}
	}
	for i, from := range hc.VolumesFrom {
		name, opts, _ := strings.Cut(from, ":")
		id, err := r.checkEnter(ctx, name)
		if err != nil {
			return err
		}
		c, err := r.container(ctx, id)
		if err = cmp.Or(err, r.refuseBorrowed(ctx, &c, "use the volumes of this task")); err != nil {
			return err
		}
		hc.VolumesFrom[i] = strings.TrimSuffix(id+":"+opts, ":")
	}
	return r.resolveLinks(ctx, hc.Links)
}

// checkEndpoint checks the addresses of an endpoint. It resolves its links in the default bridge, where a link opens the other
// container's ports despite --icc=false. Elsewhere a link is only a name.
func (r containerCheck) checkEndpoint(ctx context.Context, n *network.Network, ep *network.EndpointSettings) error {
	if err := r.id.Refuse(confine.Endpoint(ep)); err != nil {
		return err
	}
	// Skip user-defined networks. For the network "default", findJoinable returns one without a name.
	if ep == nil || n.Name != "" && !predefined(n.Name) {
		return nil
	}
	return r.resolveLinks(ctx, ep.Links)
}

// resolveLinks replaces the names in links by the ids of the client's containers.
func (r containerCheck) resolveLinks(ctx context.Context, links []string) error {
	if !r.id.Scoped() { // it may link to any container, and in a user-defined network that need not exist yet
		return nil
	}
	for i, link := range links {
		name, alias, _ := strings.Cut(link, ":")
		c, err := r.container(ctx, name)
		if err != nil {
			return err
		}
		for c.HostConfig != nil && c.HostConfig.NetworkMode.IsContainer() { // the link leads to the owner of the network namespace
			if c, err = r.container(ctx, c.HostConfig.NetworkMode.ConnectedContainer()); err != nil {
				return errs.Deniedf("%s may not link to %.255s, which is in the network of a container of others", r.id.Name, name)
			}
		}
		links[i] = c.ID + ":" + path.Base(cmp.Or(alias, name))
	}
	return nil
}

// checkVolumes checks the named volumes of a new container. The engine checks them again when it holds them.
func (r containerCheck) checkVolumes(ctx context.Context, hc *container.HostConfig, containerLabels map[string]string) error {
	var names []string
	for _, b := range hc.Binds {
		if source, _, found := strings.Cut(b, ":"); found && !strings.HasPrefix(source, "/") {
			names = append(names, source)
		}
	}
	for _, m := range hc.Mounts {
		if m.Type == mount.TypeVolume && m.Source != "" {
			names = append(names, m.Source)
		}
	}
	if err := r.claimVolumes(ctx, hc.Mounts, containerLabels, nil); err != nil {
		return err
	}
	for _, name := range names {
		v, err := r.guard.Volumes.Inspect(ctx, name)
		switch {
		case errdefs.IsNotFound(err):
			err = r.checkName(ctx, kindVolume, name)
		case err == nil && !r.id.Owns(v.Labels): // refused in any case; an error about the name takes precedence
			err = cmp.Or(r.checkName(ctx, kindVolume, name), confine.ForeignVolume(r.id.Name, name))
		case err == nil:
			err = r.id.Refuse(confine.Volume(&v, &r.id.ClientRights))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// findJoinable finds a network that a container of the client may join.
//
// A worker does not know the networks of the swarm that it has no container in. It accepts such a name in place of an
// id if the name cannot belong to another part of the swarm: STACK_NAME, which cannot be a prefix of an id either.
func (r containerCheck) findJoinable(ctx context.Context, ref string) (network.Network, error) {
	if ref == network.NetworkDefault {
		return network.Network{}, nil
	}
	n, err := r.network(ctx, ref, "", true)
	if err == nil && n.Driver == network.NetworkHost {
		err = r.id.Refuse(confine.Named("the host's network"))
	}
	if !errdefs.IsNotFound(err) || n.ID != "" { // with an id, the network exists but is not the client's
		return n.Network, err
	}
	_, noManager := r.guard.Swarm()
	// For a client of the whole swarm any unknown name is accepted, since it may join the networks of all stacks.
	if !r.id.Scoped() || noManager != nil && r.id.OwnsUnambiguousName(ref) {
		return network.Network{ID: ref, Name: ref}, nil
	}
	if noManager != nil && cluster.StackOf(ref, r.id.Stacks...) != "" {
		return n.Network, fmt.Errorf("%w: a worker cannot tell whose a network of the swarm is, unless its name has one _ only", err)
	}
	return n.Network, err
}

// connect checks a container that is to join another network. The network then reaches all its ports.
func (r containerCheck) connect(req *http.Request, v *network.ConnectRequest) (err error) {
	n, err := r.findJoinable(req.Context(), req.PathValue("id"))
	if err != nil {
		return err
	}
	if v.Container, err = r.checkEnter(req.Context(), v.Container); err != nil {
		return err
	}
	if err := r.checkEndpoint(req.Context(), &n, v.EndpointConfig); err != nil {
		return err
	}
	if n.ID != "" {
		v.EndpointConfig = cmp.Or(v.EndpointConfig, &network.EndpointSettings{})
		v.EndpointConfig.NetworkID, v.EndpointConfig.EndpointID = n.ID, "" // pins the endpoint to the checked network
		req.SetPathValue("id", n.ID)
	}
	return nil
}

// disconnect checks a container that is to leave a network. A client of the whole swarm may name one that does not
// exist, which a disconnect with force allows.
func (r containerCheck) disconnect(ctx context.Context, v *network.DisconnectRequest) error {
	id, err := r.checkEnter(ctx, v.Container)
	if errdefs.IsNotFound(err) && !r.id.Scoped() {
		return nil
	}
	v.Container = id
	return err
}
