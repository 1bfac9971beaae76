package registry

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/embedded"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// start starts the registry and returns once this host can push to it. custom is set if the user chose the port or
// names.
func (r *registry) start(ctx context.Context, port uint16, hosts []string, custom bool) error {
	if err := r.refuseWorker(); err != nil {
		return err
	}
	if err := r.load(ctx); err != nil {
		return err
	}
	if !r.inSwarm() {
		if len(hosts) > 0 {
			return errs.Invalidf("--name: outside of a swarm only this host reaches its registry, as localhost")
		}
		if err := r.startContainer(ctx, port); err != nil {
			return err
		}
		return r.printStatus(ctx)
	}
	// A registry that was started before the host joined the swarm uses the volume, and maybe the
	// port.
	if _, err := r.api.ContainerRemove(ctx, name, client.ContainerRemoveOptions{Force: true}); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	continued, err := r.takeOver(ctx, custom)
	if err == nil && !continued {
		err = r.startService(ctx, port, append(r.ownHosts(), hosts...))
	}
	if err != nil {
		return err
	}
	names, _, err := r.access(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := r.awaitTask(ctx); err != nil {
		return err
	}
	if err := r.awaitAnswer(ctx, names[0]); err != nil {
		return err
	}
	return r.printStatus(ctx)
}

// takeOver handles an existing registry service. If its host is this one under a former node id, the service is
// continued here, unless the host's address has changed or the user chose the port or names (custom). In these two
// cases, and if its node has left the swarm, the service is removed. Any other service is a conflict.
func (r *registry) takeOver(ctx context.Context, custom bool) (continued bool, err error) {
	s, err := r.api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if errdefs.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	reason, orphaned, err := r.diagnose(ctx, s.Service.Spec)
	if err != nil {
		return false, err
	}
	host, moved, err := r.rejoined(ctx, nodeOf(s.Service.Spec))
	switch {
	case err != nil:
		return false, err
	case host != nil && host.ID != r.info.Swarm.NodeID:
		return false, errs.Conflictf("the swarm has a registry already: %s; to create a new one here, without its images, "+
			"first run: skep registry disable", rejoinedHint(host))
	case host != nil && !moved && !custom:
		return true, r.moveHere(ctx, s.Service)
	case host != nil:
		fmt.Fprintln(r.out, "Replacing the swarm's previous registry. Its images are on this host and are kept.")
	case orphaned:
		fmt.Fprintf(r.out, "Replacing the swarm's previous registry. Its images are lost: %s.\n", reason)
	case reason != "":
		return false, errs.Conflictf("the swarm has a registry already, which does not answer: %s; to create a new one here, "+
			"without its images, first run: skep registry disable", reason)
	default:
		return false, errs.Conflictf("the swarm has a registry already; see: skep registry status")
	}
	_, err = r.api.ServiceRemove(ctx, name, client.ServiceRemoveOptions{})
	return false, err
}

// load loads the embedded image into the daemon.
func (r *registry) load(ctx context.Context) error {
	archive, _, err := embedded.Image(embedded.Registry)
	if err != nil {
		return err
	}
	resp, err := r.api.ImageLoad(ctx, archive)
	if err != nil {
		return fmt.Errorf("image %s: %w", image, err)
	}
	defer resp.Close()
	_, err = io.Copy(io.Discard, resp)
	return err
}

// startContainer starts the registry of a host outside a swarm. Other hosts cannot reach it.
func (r *registry) startContainer(ctx context.Context, port uint16) error {
	p := network.MustParsePort(strconv.Itoa(containerPort) + "/tcp")
	_, err := r.api.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:   name,
		Config: &container.Config{Image: image},
		HostConfig: &container.HostConfig{
			PortBindings:  network.PortMap{p: {{HostIP: netip.MustParseAddr("127.0.0.1"), HostPort: strconv.Itoa(int(port))}}},
			RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyUnlessStopped},
			Mounts:        []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: data}},
			CapDrop:       []string{"ALL"}, ReadonlyRootfs: true,
		},
	})
	if err != nil && !errdefs.IsConflict(err) {
		return err
	}
	if _, err := r.api.ContainerStart(ctx, name, client.ContainerStartOptions{}); err != nil {
		return err
	}
	c, err := r.api.ContainerInspect(ctx, name, client.ContainerInspectOptions{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return r.awaitAnswer(ctx, containerAt(c.Container))
}

// containerAt returns the address of a registry container that only this host can reach.
func containerAt(c container.InspectResponse) string {
	for _, at := range c.HostConfig.PortBindings {
		for _, b := range at {
			return "localhost:" + b.HostPort
		}
	}
	return ""
}

// startService creates the registry service of a swarm. Its task runs on this node, which has the
// volume. The port is published on all nodes, and only daemons of the swarm have access.
func (r *registry) startService(ctx context.Context, port uint16, hosts []string) error {
	serverPEM, clientPEM, ca, err := issue(hosts)
	if err != nil {
		return err
	}
	if err := r.dropSecrets(ctx); err != nil { // left by a start that was interrupted
		return err
	}
	secret, err := r.api.SecretCreate(ctx, client.SecretCreateOptions{Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}, Data: serverPEM}})
	if err != nil {
		return err
	}
	addresses := make([]string, len(hosts))
	for i, h := range hosts {
		addresses[i] = hostPort(h, port)
	}
	if _, err := r.api.SecretCreate(ctx, client.SecretCreateOptions{Spec: accessSpec(addresses, clientPEM, ca)}); err != nil {
		return err
	}
	one := uint64(1)
	spec := swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: name, Labels: map[string]string{labels.Backup: cluster.RegistryBackup}},
		Mode:        swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &one}},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{
				Image: image, ReadOnly: true, CapabilityDrop: []string{"ALL"},
				Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: data}},
				Secrets: []*swarm.SecretReference{{SecretID: secret.ID, SecretName: name,
					File: &swarm.SecretReferenceFileTarget{Name: "registry.pem", UID: "0", GID: "0", Mode: 0o400}}},
			},
			Placement: &swarm.Placement{Constraints: []string{onNode + r.info.Swarm.NodeID}},
		},
		// Stop first, since the old task uses the volume until it has ended.
		UpdateConfig: &swarm.UpdateConfig{Order: swarm.UpdateOrderStopFirst, Parallelism: 1},
		EndpointSpec: &swarm.EndpointSpec{Ports: []swarm.PortConfig{{Protocol: network.TCP, TargetPort: containerPort, PublishedPort: uint32(port), PublishMode: swarm.PortConfigPublishModeIngress}}},
	}
	if r.serviceLabels != nil {
		spec.Labels = r.serviceLabels
	}
	_, err = r.api.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: spec})
	return err
}

// accessSpec returns the secret that tells all nodes how to reach the registry at its names.
func accessSpec(addresses []string, clientPEM, ca []byte) swarm.SecretSpec {
	return swarm.SecretSpec{
		Annotations: swarm.Annotations{Name: accessSecret, Labels: map[string]string{
			labels.Registry: strings.Join(addresses, ","), labels.RegistryCA: string(ca),
		}},
		Data: clientPEM,
	}
}

const (
	startTimeout = time.Minute
	pollInterval = 100 * time.Millisecond
)

// awaitTask waits until the service's task runs. After ctx has ended, the error says why it does not.
func (r *registry) awaitTask(ctx context.Context) error {
	reason := "no task yet"
	for {
		tasks, err := r.api.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", name).Add("desired-state", "running", "ready")})
		if err != nil && ctx.Err() == nil {
			return err
		}
		for _, t := range tasks.Items {
			if t.Status.State == swarm.TaskStateRunning {
				return nil
			}
			if t.Status.Err != "" {
				reason = t.Status.Err
			}
		}
		if poll.Sleep(ctx, pollInterval) != nil {
			return errs.Unavailablef("the registry does not run yet: %s; see: skep service ps %s", reason, name)
		}
	}
}

// awaitAnswer waits until the registry accepts this host. To check it, the daemon logs in with a
// random password, which is not stored.
func (r *registry) awaitAnswer(ctx context.Context, at string) error {
	for {
		_, err := r.api.RegistryLogin(ctx, client.RegistryLoginOptions{Username: user, Password: rand.Text(), ServerAddress: at})
		if err == nil {
			return nil
		}
		if poll.Sleep(ctx, pollInterval) != nil {
			return errs.Unavailablef("the registry at %s does not answer: %v", at, err)
		}
	}
}
