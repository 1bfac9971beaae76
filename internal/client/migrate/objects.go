package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/client/migrate/dockerstate"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// creator creates the objects of Docker's swarm in one of skep. It skips those that exist.
type creator struct {
	*inventory
	api       *client.Client
	nodeIDs   map[string]string // maps Docker's node ids to skep's
	rehearsal bool              // api is the daemon of the rehearsal, which has no plugins
	ids       sync.Map          // maps Docker's ids of secrets and configs to skep's
}

// createAll creates networks, secrets, configs and services.
func (c *creator) createAll(ctx context.Context, state *dockerstate.State) error {
	if err := errors.Join(c.createSwarmNetworks(ctx), c.createSecrets(ctx, state), c.createConfigs(ctx, state)); err != nil {
		return err
	}
	// Pinned services, such as databases, come first, so that fewer of their clients fail at their start.
	services := slices.Concat(only(c.Services, (*service).isPinned), only(c.Services, func(s *service) bool { return !s.isPinned() }))
	have, err := c.api.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return err
	}
	return inParallel(services, func(s *service) error {
		if slices.ContainsFunc(have.Items, func(h swarm.Service) bool { return h.Spec.Name == s.Spec.Name }) {
			return nil
		}
		_, err := c.api.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: c.specFor(s), EncodedRegistryAuth: state.Credentials[s.ID]})
		return about("service", s.Spec.Name, err)
	})
}

func (c *creator) createSecrets(ctx context.Context, state *dockerstate.State) error {
	return inParallel(c.Secrets, func(s swarm.Secret) error {
		s.Spec.Data = state.Data[s.ID]
		created, err := c.api.SecretCreate(ctx, client.SecretCreateOptions{Spec: s.Spec})
		if errdefs.IsConflict(err) || errdefs.IsAlreadyExists(err) {
			var got client.SecretInspectResult
			got, err = c.api.SecretInspect(ctx, s.Spec.Name, client.SecretInspectOptions{})
			created.ID = got.Secret.ID
		}
		c.ids.Store(s.ID, created.ID)
		return about("secret", s.Spec.Name, err)
	})
}

func (c *creator) createConfigs(ctx context.Context, state *dockerstate.State) error {
	return inParallel(c.Configs, func(s swarm.Config) error {
		s.Spec.Data = state.Data[s.ID]
		created, err := c.api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: s.Spec})
		if errdefs.IsConflict(err) || errdefs.IsAlreadyExists(err) {
			var got client.ConfigInspectResult
			got, err = c.api.ConfigInspect(ctx, s.Spec.Name, client.ConfigInspectOptions{})
			created.ID = got.Config.ID
		}
		c.ids.Store(s.ID, created.ID)
		return about("config", s.Spec.Name, err)
	})
}

// newID returns skep's id for Docker's id of a secret or config, or "".
func (c *creator) newID(old string) string {
	id, _ := c.ids.Load(old)
	text, _ := id.(string)
	return text
}

// idleConstraint keeps a global service from running.
const idleConstraint = "node.labels.run-again==true"

// isIdle reports whether the service has ended, and must be kept from running again in skep. A service with a schedule
// needs no such care, since it does not run when it is created.
func (s *service) isIdle() bool { return s.Ended && s.Spec.Labels[labels.Schedule] == "" }

// assignedPort returns the published port of an entry of the spec. If the entry has none, it returns the one that
// Docker has chosen: that of a matching port of the endpoint whose number no entry of the spec asks for.
func (s *service) assignedPort(p swarm.PortConfig) uint32 {
	for _, have := range s.Endpoint.Ports {
		inSpec := slices.ContainsFunc(s.Spec.EndpointSpec.Ports, func(o swarm.PortConfig) bool { return o.PublishedPort == have.PublishedPort })
		if p.PublishedPort == 0 && !inSpec && have.TargetPort == p.TargetPort && have.Protocol == p.Protocol && have.PublishMode == p.PublishMode {
			return have.PublishedPort
		}
	}
	return p.PublishedPort
}

// specFor returns the spec of a service in skep. report.reviewSpec and reviewKeeping name each change.
func (c *creator) specFor(s *service) swarm.ServiceSpec {
	spec := clone(s.Spec)
	task := &spec.TaskTemplate
	task.ContainerSpec.Image = cmp.Or(c.Repinned[task.ContainerSpec.Image], task.ContainerSpec.Image)
	for _, ref := range task.ContainerSpec.Secrets {
		ref.SecretID = c.newID(ref.SecretID)
	}
	for _, ref := range task.ContainerSpec.Configs {
		ref.ConfigID = c.newID(ref.ConfigID)
	}
	if spec.EndpointSpec != nil {
		for i, p := range spec.EndpointSpec.Ports {
			spec.EndpointSpec.Ports[i].PublishedPort = s.assignedPort(p)
		}
	}
	placement := cmp.Or(task.Placement, &swarm.Placement{})
	for old, id := range c.nodeIDs {
		for i := range placement.Constraints {
			placement.Constraints[i] = strings.ReplaceAll(placement.Constraints[i], old, id)
		}
	}
	switch {
	case !s.isIdle():
	case spec.Mode.Replicated != nil:
		spec.Mode.Replicated.Replicas = new(uint64)
	case spec.Mode.ReplicatedJob != nil:
		spec.Mode.ReplicatedJob.TotalCompletions = new(uint64)
	default:
		placement.Constraints, task.Placement = append(placement.Constraints, idleConstraint), placement
	}
	if len(cluster.NamedVolumes(&spec)) > 0 && slices.Contains(c.keeping().labelled, spec.Name) {
		spec.Labels = maps.Collect(maps.All(spec.Labels))
		spec.Labels[labels.KeepData] = cmp.Or(spec.Labels[labels.KeepData], "true")
	}
	// The daemon of the rehearsal has no plugins, so the spec must not name one as its log driver.
	if d := task.LogDriver; c.rehearsal && d != nil && slices.ContainsFunc(c.Nodes, func(n *node) bool { return n.hasPlugin(d.Name) }) {
		task.LogDriver = nil
	}
	return spec
}

// pins returns a pin for each replica of a pinned service whose node is selected. Slots are numbered without gaps.
func (c *creator) pins(selected func(*node) bool) (pins []string) {
	for _, s := range only(c.Services, (*service).isPinned) {
		for i, p := range s.Replicas {
			if n := c.node(p.Node); n != nil && selected(n) {
				pins = append(pins, fmt.Sprintf("%s.%d=%s", s.Spec.Name, i+1, cmp.Or(c.nodeIDs[n.ID], n.Name)))
			}
		}
	}
	return pins
}

// pin replaces the swarm's pins, which make replicas run on the nodes that they had in Docker.
func (c *creator) pin(ctx context.Context, selected func(*node) bool) error {
	return c.updateSwarm(ctx, func(spec *swarm.Spec) {
		spec.Labels = maps.Collect(maps.All(spec.Labels))
		spec.Labels[labels.Pin] = strings.Join(c.pins(selected), ",")
	})
}

func (c *creator) updateSwarm(ctx context.Context, change func(*swarm.Spec)) error {
	return hosts.Await(ctx, apiTime, func(ctx context.Context) error {
		got, err := c.api.SwarmInspect(ctx, client.SwarmInspectOptions{})
		if err == nil {
			change(&got.Swarm.Spec)
			_, err = c.api.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: got.Swarm.Version, Spec: got.Swarm.Spec})
		}
		return err
	})
}
