package deploy

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Writer carries out single steps of a plan.
type Writer struct {
	API   client.APIClient
	Out   io.Writer // gets a line for each object that is created or removed
	Warn  func(string)
	Undos *Undos

	secrets, configs map[string]string // ids by name
	logins           map[string]string // see cluster.DeployOptions.RegistryAuth
	postponed        []string          // warnings about routes; see warnAbout
	handover         bool              // see Plan
	skipHooks        bool
}

// Undos remove the objects that a deployment has created.
type Undos []func(context.Context) error

// Run removes the objects, the newest first, after the managers have refused a step. It returns that error, refusal,
// with a line that says whether the objects are gone.
func (u Undos) Run(ctx context.Context, refusal error) error {
	var failures []error
	for _, undo := range slices.Backward(u) {
		if err := undo(ctx); !errdefs.IsNotFound(err) {
			failures = append(failures, err)
		}
	}
	if err := errors.Join(failures...); err != nil {
		return fmt.Errorf("%w\nsome of what this deploy had made is left: %w", refusal, err)
	} else if len(u) > 0 {
		return fmt.Errorf("%w\nthe objects that this deploy had created were removed", refusal)
	}
	return refusal
}

// NewWriter returns a Writer that knows the ids of existing secrets and configs.
func NewWriter(have *State) *Writer {
	a := &Writer{secrets: map[string]string{}, configs: map[string]string{}}
	for _, p := range have.Secrets {
		a.secrets[p.Name] = p.ID
	}
	for _, p := range have.Configs {
		a.configs[p.Name] = p.ID
	}
	return a
}

// Write carries out a step.
func (a *Writer) Write(ctx context.Context, s Step) (err error) {
	if s.Verb == Keep && !a.renewsAuth(s) {
		return nil
	}
	switch s.Verb {
	case Remove:
		return a.Remove(ctx, s)
	case Create:
		if s.Kind != KindRevision {
			fmt.Fprintln(a.Out, "Creating", s.Kind, s.Name)
		}
		err = a.create(ctx, s)
	case Update:
		err = a.update(ctx, s)
	case Keep:
		if err = a.renewAuth(ctx, s); err != nil {
			return fmt.Errorf("failed to renew the registry credentials of %s %s: %w", s.Kind, s.Name, err)
		}
	}
	if err != nil {
		return fmt.Errorf("failed to %s %s %s: %w", s.Verb, s.Kind, s.Name, err)
	}
	return err
}

func (a *Writer) create(ctx context.Context, s Step) error {
	switch s.Kind {
	case KindNetwork:
		n := s.Network
		r, err := a.API.NetworkCreate(ctx, n.Name, client.NetworkCreateOptions{
			Driver: n.Driver, EnableIPv4: n.EnableIPv4, EnableIPv6: n.EnableIPv6, IPAM: n.IPAM, Internal: n.Internal,
			Attachable: n.Attachable, Options: n.Options, Labels: n.Labels,
		})
		a.addUndo(err, func(ctx context.Context) error {
			_, err := a.API.NetworkRemove(ctx, r.ID, client.NetworkRemoveOptions{})
			return err
		})
		if err == nil {
			a.warn(r.Warning)
			a.warnOfWaiting(ctx, r.ID)
		}
		return err
	case KindSecret:
		r, err := a.API.SecretCreate(ctx, client.SecretCreateOptions{Spec: secretSpec(s.Payload)})
		a.secrets[s.Name] = r.ID
		a.addUndo(err, func(ctx context.Context) error {
			_, err := a.API.SecretRemove(ctx, r.ID, client.SecretRemoveOptions{})
			return err
		})
		return err
	case KindConfig:
		return a.createConfig(ctx, configSpec(s.Payload))
	case KindRevision:
		spec, err := RevisionSpec(s.Revision)
		if err != nil {
			a.Warn(err.Error()) // the deployment goes on without a revision
			return nil
		}
		cluster.SetRevisionOutcome(spec.Labels, cluster.OutcomeUnfinished) // it stays so if this client dies
		return a.createConfig(ctx, spec)
	}
	id, err := a.writeService(ctx, s)
	a.addUndo(err, func(ctx context.Context) error {
		_, err := a.API.ServiceRemove(ctx, id, client.ServiceRemoveOptions{})
		return err
	})
	return err
}

// optionWaits is the network option in which the daemon reports what a network waits for.
const optionWaits = "skep.waits"

// warnOfWaiting prints why a network has no subnet yet. Its services do not start without one.
func (a *Writer) warnOfWaiting(ctx context.Context, id string) {
	r, err := a.API.NetworkInspect(ctx, id, client.NetworkInspectOptions{})
	if reason := r.Network.Options[optionWaits]; err == nil && reason != "" {
		a.warn([]string{fmt.Sprintf("network %s waits: %s", r.Network.Name, reason)})
	}
}

func (a *Writer) createConfig(ctx context.Context, spec swarm.ConfigSpec) error {
	r, err := a.API.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
	a.configs[spec.Name] = r.ID
	a.addUndo(err, func(ctx context.Context) error {
		_, err := a.API.ConfigRemove(ctx, r.ID, client.ConfigRemoveOptions{})
		return err
	})
	return err
}

// addUndo adds the function that removes a new object, unless creating it has failed.
func (a *Writer) addUndo(err error, undo func(context.Context) error) {
	if err == nil {
		*a.Undos = append(*a.Undos, undo)
	}
}

// update updates a service, or the labels of a secret or config, whose data cannot change.
func (a *Writer) update(ctx context.Context, s Step) error {
	switch s.Kind {
	case KindSecret:
		spec := secretSpec(s.Payload)
		spec.Data = nil
		_, err := a.API.SecretUpdate(ctx, s.ID, client.SecretUpdateOptions{Version: s.Version, Spec: spec})
		return err
	case KindConfig:
		spec := configSpec(s.Payload)
		spec.Data = nil
		_, err := a.API.ConfigUpdate(ctx, s.ID, client.ConfigUpdateOptions{Version: s.Version, Spec: spec})
		return err
	}
	_, err := a.writeService(ctx, s)
	return err
}

var errStale = errors.New("it has been changed since the plan was made: deploy again")

// writeService creates or updates a service. It builds the request itself, since Docker's client cannot send the
// parameters handover and hooks.
func (a *Writer) writeService(ctx context.Context, s Step) (id string, err error) {
	target, query := "/services/create", url.Values{}
	if s.Verb == Update {
		target = "/services/" + s.ID + "/update"
		query.Set("version", strconv.FormatUint(s.Version.Index, 10))
	}
	if a.handover && s.takesName { // another service gives the host name up later
		query.Set("handover", "true")
	}
	if a.skipHooks {
		query.Set("hooks", "none")
	}
	spec, err := json.Marshal(a.spec(s.Service))
	if err != nil {
		return "", err
	}
	body, err := rawapi.DoWithHeader(ctx, a.API, "POST", target, query, http.Header{registry.AuthHeader: {a.logins[s.image()]}}, bytes.NewReader(spec))
	if err != nil && strings.Contains(err.Error(), "update out of sequence") {
		return "", fmt.Errorf("%w (%w)", errStale, err)
	} else if err != nil {
		return "", err
	}
	defer body.Close()
	var answer swarm.ServiceCreateResponse
	err = json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(&answer)
	a.warnAbout(s, answer.Warnings)
	return answer.ID, err
}

// UpdateWithoutHooks gives a service a spec, and runs neither of its hooks.
func UpdateWithoutHooks(ctx context.Context, api client.APIClient, live *swarm.Service, spec swarm.ServiceSpec) error {
	w := Writer{API: api, Warn: func(string) {}, skipHooks: true}
	_, err := w.writeService(ctx, Step{Verb: Update, ID: live.ID, Version: live.Version, Service: &compose.Service{Spec: spec}})
	return err
}

func (a *Writer) warn(warnings []string) {
	for _, w := range warnings {
		a.Warn(sanitize.Text(w))
	}
}

// Remove carries out a step that removes an object.
func (a *Writer) Remove(ctx context.Context, s Step) (err error) {
	if s.Kind != KindRevision {
		fmt.Fprintln(a.Out, "Removing", s.Kind, s.Name)
	}
	switch s.Kind {
	case KindService:
		_, err = a.API.ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{})
	case KindNetwork:
		_, err = a.API.NetworkRemove(ctx, s.ID, client.NetworkRemoveOptions{})
	case KindSecret:
		_, err = a.API.SecretRemove(ctx, s.ID, client.SecretRemoveOptions{})
	default: // a config, or a revision, which is stored as one
		_, err = a.API.ConfigRemove(ctx, s.ID, client.ConfigRemoveOptions{})
	}
	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("failed to remove %s %s: %w%s", s.Kind, s.Name, err, attachedContainer(ctx, a.API, err))
	}
	return nil
}

// renewsAuth reports whether an unchanged service gets new registry credentials. A job does not,
// because an update would run it again.
func (a *Writer) renewsAuth(s Step) bool {
	return s.Service != nil && a.logins[s.image()] != "" && !compose.Job(&s.Service.Spec)
}

// renewAuth updates a service with its present spec and the credentials for its image, so that no
// task is replaced. If there are no credentials, the service keeps the old ones.
func (a *Writer) renewAuth(ctx context.Context, s Step) error {
	auth := a.logins[s.image()]
	if emptyAuth, err := authconfig.Encode(registry.AuthConfig{}); err != nil || auth == emptyAuth {
		return err
	}
	current, err := a.API.ServiceInspect(ctx, s.ID, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	image := cmp.Or(current.Service.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Image
	if !confine.SameRegistry(image, s.Service.Spec.TaskTemplate.ContainerSpec.Image) {
		return fmt.Errorf("service %s has got the image %s during the deploy, so it does not get the credentials", s.Name, image)
	}
	_, err = a.API.ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: current.Service.Version,
		Spec: current.Service.Spec, EncodedRegistryAuth: auth})
	return err
}

// spec returns a service's spec with the ids of its secrets and configs.
func (a *Writer) spec(s *compose.Service) swarm.ServiceSpec {
	out := s.Spec
	c := *out.TaskTemplate.ContainerSpec
	c.Secrets, c.Configs = slices.Clone(c.Secrets), slices.Clone(c.Configs)
	for i, ref := range c.Secrets {
		if id := a.secrets[ref.SecretName]; id != "" {
			c.Secrets[i] = &swarm.SecretReference{File: ref.File, SecretID: id, SecretName: ref.SecretName}
		}
	}
	for i, ref := range c.Configs {
		if id := a.configs[ref.ConfigName]; id != "" {
			c.Configs[i] = &swarm.ConfigReference{File: ref.File, ConfigID: id, ConfigName: ref.ConfigName}
		}
	}
	out.TaskTemplate.ContainerSpec = &c
	return out
}

func secretSpec(p *compose.Payload) swarm.SecretSpec {
	return swarm.SecretSpec{Annotations: swarm.Annotations{Name: p.Name, Labels: LabelsWithSum(p)}, Data: p.Data, Driver: p.Driver, Templating: p.Templating}
}

func configSpec(p *compose.Payload) swarm.ConfigSpec {
	return swarm.ConfigSpec{Annotations: swarm.Annotations{Name: p.Name, Labels: LabelsWithSum(p)}, Data: p.Data, Templating: p.Templating}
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
