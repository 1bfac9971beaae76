package migrate

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"
)

// startContainers creates the containers that skep lacks, and starts those that Docker ran. The oldest comes first, so
// that the containers to which one refers exist before it.
func (n *node) startContainers(ctx context.Context) error {
	for _, c := range n.movedContainers() {
		_, err := n.Skep().ContainerInspect(ctx, nameOf(c), client.ContainerInspectOptions{})
		if errdefs.IsNotFound(err) {
			_, err = n.Skep().ContainerCreate(ctx, n.containerOptions(c))
		}
		if err == nil && c.State.Running {
			_, err = n.Skep().ContainerStart(ctx, nameOf(c), client.ContainerStartOptions{})
		}
		if err != nil {
			return about("container", nameOf(c), err)
		}
	}
	return nil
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
