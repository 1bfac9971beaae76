package migrate

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/hosts"
)

// createContainers creates the containers that skep lacks. The oldest comes first, so that the containers to which one
// refers exist before it.
func (n *node) createContainers(ctx context.Context) error {
	for _, c := range n.movedContainers() {
		_, err := inspectNamed(ctx, n.Skep(), nameOf(c))
		if errdefs.IsNotFound(err) {
			o := n.containerOptions(c)
			// Compose replaces a container unless this label matches its image. The id of an image may change when it is
			// copied. The digest of a platform's manifest, which Compose prefers, does not.
			if o.Config.Labels[composeImage] == c.Image {
				img, _ := n.Skep().ImageInspect(ctx, c.Image) // ContainerCreate reports a missing image
				o.Config.Labels[composeImage] = cmp.Or(img.ID, c.Image)
			}
			_, err = n.Skep().ContainerCreate(ctx, o)
		}
		if err != nil {
			return about("container", nameOf(c), err)
		}
	}
	return nil
}

// restoreContainers gives Docker the local networks and containers that it had, since a unit may have removed them, and
// starts those that ran. It goes on after errors.
func (n *node) restoreContainers(ctx context.Context, timeout time.Duration) error {
	failed := createNetworks(ctx, n.docker, n.movedNetworks())
	var retryTime time.Duration
	if n.ID != "" { // overlay networks work only once the swarm is back
		retryTime = joinTime
	}
	failed = errors.Join(failed, hosts.Await(ctx, retryTime, func(context.Context) (err error) {
		for _, c := range n.movedContainers() {
			err = errors.Join(err, about("container", nameOf(c), n.restoreContainer(ctx, c)))
		}
		return err
	}))
	return errors.Join(failed, n.startContainers(ctx, n.docker, timeout, retryTime))
}

// inspectNamed inspects the container that has a name. The API would take a name such as "db" for the beginning of an id.
func inspectNamed(ctx context.Context, api client.APIClient, name string) (client.ContainerInspectResult, error) {
	named := make(client.Filters).Add("name", "^/?"+regexp.QuoteMeta(name)+"$")
	list, err := api.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: named})
	if err != nil {
		return client.ContainerInspectResult{}, err
	}

	for _, c := range list.Items {
		if slices.Contains(c.Names, "/"+name) {
			return api.ContainerInspect(ctx, c.ID, client.ContainerInspectOptions{})
		}
	}

	return client.ContainerInspectResult{}, errdefs.ErrNotFound
}

// restoreContainer creates a container in Docker unless one has its name.
func (n *node) restoreContainer(ctx context.Context, c container.InspectResponse) error {
	o := n.containerOptions(c)
	endpoints := maps.Clone(o.NetworkingConfig.EndpointsConfig)
	got, err := inspectNamed(ctx, n.docker, o.Name)
	if errdefs.IsNotFound(err) {
		// Before version 25, Docker creates a container with one network only.
		maps.DeleteFunc(o.NetworkingConfig.EndpointsConfig, func(name string, _ *network.EndpointSettings) bool {
			return name != string(o.HostConfig.NetworkMode)
		})
		if _, err = n.docker.ContainerCreate(ctx, o); err == nil {
			got, err = n.docker.ContainerInspect(ctx, o.Name, client.ContainerInspectOptions{})
		}
	}
	for name, e := range endpoints {
		if now := got.Container; err == nil && now.ID != c.ID && now.NetworkSettings != nil && now.NetworkSettings.Networks[name] == nil {
			_, err = n.docker.NetworkConnect(ctx, name, client.NetworkConnectOptions{Container: o.Name, EndpointConfig: e})
		}
	}
	if err == nil && !c.State.Running && c.HostConfig.RestartPolicy.IsAlways() { // Docker starts it with the daemon
		_, err = n.docker.ContainerStop(ctx, o.Name, client.ContainerStopOptions{})
	}
	return err
}

// pinChangedImages replaces the image name of a container by the image's id, unless the name is a tag that still refers
// to that image.
func (n *node) pinChangedImages() {
	for _, c := range n.Containers {
		if !slices.ContainsFunc(n.images, func(img image.Summary) bool {
			return img.ID == c.Image && isNamed(img, c.Config.Image) && !strings.Contains(c.Config.Image, "@")
		}) {
			c.Config.Image = c.Image
		}
	}
}

// containerOptions returns the request that creates a container as Docker has it, with names in place of ids.
func (n *node) containerOptions(c container.InspectResponse) client.ContainerCreateOptions {
	c = clone(c)
	host, endpoints := c.HostConfig, map[string]*network.EndpointSettings{}
	for name, e := range c.NetworkSettings.Networks {
		if e == nil {
			continue
		}
		if mode := string(host.NetworkMode); len(mode) >= 12 && strings.HasPrefix(e.NetworkID, mode) { // an id, or a short id
			host.NetworkMode = container.NetworkMode(name)
		}
		// The container's short id is dropped from its aliases, since it gets a new id.
		aliases := only(e.Aliases, func(alias string) bool { return len(alias) != 12 || !strings.HasPrefix(c.ID, alias) })
		endpoints[name] = &network.EndpointSettings{IPAMConfig: e.IPAMConfig, Links: e.Links, Aliases: aliases, DriverOpts: e.DriverOpts}
		// In a swarm network, IPAMConfig also has an address that Docker has chosen, and a task may have that by now.
		if !n.isLocal(name) {
			endpoints[name].IPAMConfig = nil
		}
	}
	for _, mode := range []*string{(*string)(&host.NetworkMode), (*string)(&host.PidMode), (*string)(&host.IpcMode)} {
		if other, found := strings.CutPrefix(*mode, "container:"); found {
			*mode = "container:" + n.containerName(other)
		}
	}
	if host.NetworkMode.IsContainer() { // it inherits the other container's host name, and a request must not set one
		c.Config.Hostname, c.Config.Domainname = "", ""
	}
	for i, from := range host.VolumesFrom {
		other, mode, _ := strings.Cut(from, ":")
		host.VolumesFrom[i] = strings.TrimSuffix(n.containerName(other)+":"+mode, ":")
	}
	for i, link := range host.Links { // /OTHER:/SELF/ALIAS
		other, alias, _ := strings.Cut(link, ":")
		host.Links[i] = path.Base(other) + ":" + path.Base(alias)
	}
	keepAnonymousVolumes(c)
	return client.ContainerCreateOptions{
		Name: nameOf(c), Config: c.Config, HostConfig: host, NetworkingConfig: &network.NetworkingConfig{EndpointsConfig: endpoints},
	}
}

// containerName returns the name of the container with an id or a name.
func (n *node) containerName(idOrName string) string {
	for _, c := range n.Containers {
		if len(idOrName) >= 12 && strings.HasPrefix(c.ID, idOrName) {
			return nameOf(c)
		}
	}
	return idOrName
}

// keepAnonymousVolumes mounts a container's anonymous volumes by their names, since it would get empty ones.
func keepAnonymousVolumes(c container.InspectResponse) {
	host := c.HostConfig
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume || !isAnonymous(m.Name) {
			continue
		}
		if i := slices.IndexFunc(host.Mounts, func(spec mount.Mount) bool { return path.Clean(spec.Target) == m.Destination }); i >= 0 {
			host.Mounts[i].Source = m.Name
			continue
		}
		// A bind is DESTINATION or SOURCE:DESTINATION[:MODE].
		host.Binds = only(host.Binds, func(bind string) bool {
			parts := strings.Split(bind, ":")
			return path.Clean(parts[min(1, len(parts)-1)]) != m.Destination
		})
		host.Binds = append(host.Binds, m.Name+":"+m.Destination+map[bool]string{false: ":ro"}[m.RW])
	}
}
