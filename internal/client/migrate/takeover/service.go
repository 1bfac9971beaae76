package takeover

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/migrate/traefik"
	"github.com/skep-dev/skep/internal/cluster"
)

// Limits on what is read from a container.
const (
	maxContainerFile = 64 << 20
	maxListedBytes   = 1 << 30
	maxListedFiles   = 10000
	maxLinks         = 8
)

// containerFiles reads the files of a task's container, on whichever node it is.
type containerFiles struct {
	api  client.APIClient
	task string
}

// open returns an archive of a file or directory. It follows symbolic links.
func (c containerFiles) open(ctx context.Context, name string) (io.ReadCloser, error) {
	at := name
	for range maxLinks {
		r, err := c.api.CopyFromContainer(ctx, c.task, client.CopyFromContainerOptions{SourcePath: at})
		if errdefs.IsNotFound(err) { // either the file or the container is missing; a stat of / tells which
			if _, err = c.api.ContainerStatPath(ctx, c.task, client.ContainerStatPathOptions{Path: "/"}); err == nil {
				err = fs.ErrNotExist
			}
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if r.Stat.Mode&fs.ModeSymlink == 0 {
			return r.Content, nil
		}
		r.Content.Close()
		if path.IsAbs(r.Stat.LinkTarget) {
			at = r.Stat.LinkTarget
		} else {
			at = path.Join(path.Dir(at), r.Stat.LinkTarget)
		}
	}
	return nil, fmt.Errorf("%s: too many symbolic links", name)
}

func (c containerFiles) read(ctx context.Context, name string) ([]byte, error) {
	content, err := c.open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	archive := tar.NewReader(content)
	switch header, err := archive.Next(); {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", name, err)
	case header.Typeflag != tar.TypeReg || header.Size > maxContainerFile:
		return nil, fmt.Errorf("%s is not a regular file of at most %d MB", name, maxContainerFile>>20)
	}
	return io.ReadAll(archive)
}

// list returns the paths of all files below a directory.
func (c containerFiles) list(ctx context.Context, dir string) (names []string, err error) {
	content, err := c.open(ctx, dir)
	if err != nil {
		return nil, err
	}
	defer content.Close()
	archive, root := tar.NewReader(io.LimitReader(content, maxListedBytes)), ""
	for range maxListedFiles {
		header, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF):
			return names, nil
		case err != nil:
			return nil, fmt.Errorf("%s: %w", dir, err)
		case root == "": // the first entry is dir itself
			root = path.Clean("/" + header.Name)
		case header.Typeflag != tar.TypeDir:
			name := path.Clean("/" + header.Name)
			names = append(names, path.Join(dir, name[min(len(root), len(name)):]))
		}
	}
	return nil, fmt.Errorf("%s has more than %d files", dir, maxListedFiles)
}

// traefikService is a service that runs Traefik.
type traefikService struct {
	swarm.Service
	hostNetwork bool
}

// findTraefiks returns those of the services that run Traefik. hostNetwork is the id of the network host.
func findTraefiks(services []swarm.Service, hostNetwork string) (found []traefikService) {
	for _, s := range services {
		if traefik.Is(&s.Spec) && !cluster.Job(&s.Spec) {
			found = append(found, traefikService{s, slices.ContainsFunc(s.Spec.TaskTemplate.Networks, func(n swarm.NetworkAttachmentConfig) bool {
				return n.Target == "host" || n.Target == hostNetwork
			})})
		}
	}
	return found
}

// stopped reports whether the service is meant to have no tasks.
func (t traefikService) stopped() bool {
	r := t.Spec.Mode.Replicated
	return r != nil && r.Replicas != nil && *r.Replicas == 0 || slices.Contains(cluster.ConstraintsOf(&t.Spec), takenOver)
}

// onOwnNodes reports whether the service is in the host's network or publishes ports in host mode, so that only the
// nodes of its tasks answer at these ports.
func (t traefikService) onOwnNodes() bool { return t.hostNetwork || cluster.HostPorts(&t.Spec) }

// holds reports whether the service has a port of the gateway, or may have one in the network host.
func (t traefikService) holds(settings cluster.GatewaySettings) bool {
	return t.hostNetwork && !t.stopped() || t.Spec.EndpointSpec != nil && slices.ContainsFunc(t.Spec.EndpointSpec.Ports, settings.Needs)
}

// runningTasks returns the tasks of a service that run on nodes which answer.
func runningTasks(ctx context.Context, api client.APIClient, service string) ([]swarm.Task, error) {
	tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", service)})
	if err != nil {
		return nil, err
	}
	nodes, err := api.NodeList(ctx, client.NodeListOptions{})
	return slices.DeleteFunc(tasks.Items, func(t swarm.Task) bool {
		return t.Status.State != swarm.TaskStateRunning || t.Status.ContainerStatus == nil ||
			!slices.ContainsFunc(nodes.Items, func(n swarm.Node) bool { return n.ID == t.NodeID && n.Status.State == swarm.NodeStateReady })
	}), err
}

// read converts the configuration in the container of a task, whose image may add to the spec.
func (t traefikService) read(ctx context.Context, api client.APIClient, task swarm.Task, settings cluster.GatewaySettings) (*traefik.Setup, error) {
	inspected, err := api.ContainerInspect(ctx, task.Status.ContainerStatus.ContainerID, client.ContainerInspectOptions{})
	if err != nil {
		return nil, err
	}
	spec, files := t.Spec, containerFiles{api, task.ID}
	if c := inspected.Container.Config; c != nil {
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Command: c.Entrypoint, Args: c.Cmd, Env: c.Env, Dir: c.WorkingDir}
	}
	return traefik.Read(traefik.Source{
		Spec: &spec, HostNetwork: t.hostNetwork, HTTPPort: settings.HTTPPort, HTTPSPort: settings.HTTPSPort,
		ReadFile: func(name string) ([]byte, error) { return files.read(ctx, name) },
		List:     func(dir string) ([]string, error) { return files.list(ctx, dir) },
	})
}
