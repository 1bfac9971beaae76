package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// objectWriter writes the networks, secrets and configs of a revision. They change nothing that runs, and the leader
// does not get the content of secrets, so the client writes them before it submits the revision.
type objectWriter struct {
	api  client.APIClient
	out  io.Writer // gets a line for each object that is created or removed
	warn func(string)

	created []skepapi.PlanStep
}

// write carries out a step if that creates a network, secret or config of want, or changes its labels. want may be nil.
func (w *objectWriter) write(ctx context.Context, s skepapi.PlanStep, want *compose.Stack) (err error) {
	if want == nil || s.Kind == skepapi.KindService || s.Verb != skepapi.Create && s.Verb != skepapi.Update {
		return nil
	}
	if s.Verb == skepapi.Create {
		fmt.Fprintln(w.out, "Creating", s.Kind, s.Name)
	}

	switch s.Kind {
	case skepapi.KindNetwork:
		s.ID, err = w.createNetwork(ctx, s.Name, want.Networks)
	case skepapi.KindSecret:
		s.ID, err = w.writeSecret(ctx, s, revision.SecretSpec(payloadNamed(want.Secrets, s.Name)))
	default:
		s.ID, err = w.writeConfig(ctx, s, revision.ConfigSpec(payloadNamed(want.Configs, s.Name)))
	}
	if err != nil {
		return fmt.Errorf("failed to %s %s %s: %w", s.Verb, s.Kind, s.Name, err)
	}

	if s.Verb == skepapi.Create {
		w.created = append(w.created, s)
	}
	return nil
}

// payloadNamed returns the secret or config with a name, or an empty one.
func payloadNamed(all []compose.Payload, name string) *compose.Payload {
	if at := slices.IndexFunc(all, func(p compose.Payload) bool { return p.Name == name }); at >= 0 {
		return &all[at]
	}
	return &compose.Payload{}
}

// optionWaits is the network option in which the daemon reports what a network waits for.
const optionWaits = "skep.waits"

func (w *objectWriter) createNetwork(ctx context.Context, name string, all []network.CreateRequest) (id string, _ error) {
	at := slices.IndexFunc(all, func(n network.CreateRequest) bool { return n.Name == name })
	if at < 0 {
		return "", errors.New("the files do not have it")
	}

	n := all[at]
	r, err := w.api.NetworkCreate(ctx, n.Name, client.NetworkCreateOptions{
		Driver: n.Driver, EnableIPv4: n.EnableIPv4, EnableIPv6: n.EnableIPv6, IPAM: n.IPAM, Internal: n.Internal,
		Attachable: n.Attachable, Options: n.Options, Labels: n.Labels,
	})
	if err != nil {
		return "", err
	}
	for _, text := range r.Warning {
		w.warn(sanitize.Text(text))
	}

	// Its services do not start before it has a subnet.
	made, err := w.api.NetworkInspect(ctx, r.ID, client.NetworkInspectOptions{})
	if reason := made.Network.Options[optionWaits]; err == nil && reason != "" {
		w.warn(sanitize.Text(fmt.Sprintf("network %s waits: %s", name, reason)))
	}
	return r.ID, nil
}

func (w *objectWriter) writeSecret(ctx context.Context, s skepapi.PlanStep, spec swarm.SecretSpec) (id string, _ error) {
	if s.Verb == skepapi.Create {
		r, err := w.api.SecretCreate(ctx, client.SecretCreateOptions{Spec: spec})
		return r.ID, err
	}

	spec.Data = nil
	_, err := w.api.SecretUpdate(ctx, s.ID, client.SecretUpdateOptions{Version: s.Version, Spec: spec})
	return s.ID, err
}

func (w *objectWriter) writeConfig(ctx context.Context, s skepapi.PlanStep, spec swarm.ConfigSpec) (id string, _ error) {
	if s.Verb == skepapi.Create {
		r, err := w.api.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
		return r.ID, err
	}

	spec.Data = nil
	_, err := w.api.ConfigUpdate(ctx, s.ID, client.ConfigUpdateOptions{Version: s.Version, Spec: spec})
	return s.ID, err
}

// undo removes the created objects, the newest first, after the managers have refused a step. It returns that error,
// refusal, with a line that says whether the objects are gone.
func (w *objectWriter) undo(ctx context.Context, refusal error) error {
	var failures []error
	for _, s := range slices.Backward(w.created) {
		failures = append(failures, removeObject(ctx, w.api, s))
	}

	switch err := errors.Join(failures...); {
	case err != nil:
		return fmt.Errorf("%w\nsome of what this deploy had made is left: %w", refusal, err)
	case len(w.created) > 0:
		return fmt.Errorf("%w\nthe objects that this deploy had created were removed", refusal)
	}
	return refusal
}

// removeObject removes the object of a step, unless it is gone.
func removeObject(ctx context.Context, api client.APIClient, s skepapi.PlanStep) (err error) {
	switch s.Kind {
	case skepapi.KindService:
		_, err = api.ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{})
	case skepapi.KindNetwork:
		_, err = api.NetworkRemove(ctx, s.ID, client.NetworkRemoveOptions{})
	case skepapi.KindSecret:
		_, err = api.SecretRemove(ctx, s.ID, client.SecretRemoveOptions{})
	default:
		_, err = api.ConfigRemove(ctx, s.ID, client.ConfigRemoveOptions{})
	}

	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("failed to remove %s %s: %w%s", s.Kind, s.Name, err, attachedContainer(ctx, api, err))
	}
	return nil
}

// attachedContainer names the container and its node if err says that a container outside of services uses a
// network. Otherwise it returns "".
func attachedContainer(ctx context.Context, api client.APIClient, err error) string {
	_, id, found := strings.Cut(err.Error(), "is in use by task ")
	if !found {
		return ""
	}
	r, err := api.TaskInspect(ctx, id, client.TaskInspectOptions{})
	if err != nil || r.Task.Spec.NetworkAttachmentSpec == nil {
		return ""
	}
	id, node := r.Task.Spec.NetworkAttachmentSpec.ContainerID, r.Task.NodeID
	name := id[:min(len(id), 12)]
	if c, err := api.ContainerInspect(ctx, id, client.ContainerInspectOptions{}); err == nil { // only its node knows the name
		name = strings.TrimPrefix(c.Container.Name, "/")
	}
	if n, err := api.NodeInspect(ctx, node, client.NodeInspectOptions{}); err == nil {
		node = cmp.Or(n.Node.Description.Hostname, node)
	}
	return sanitize.Text(fmt.Sprintf(": that is the container %s on node %s; remove or disconnect it", name, node))
}
