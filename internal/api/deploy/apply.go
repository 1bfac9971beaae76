package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/confine"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Applier carries out a plan. If the swarm refuses a step, it removes what the deployment has
// created.
type Applier struct {
	API      client.APIClient
	Logins   map[string]string // by image
	Out, Err io.Writer
	Next     func(context.Context, []Step) (int, error) // see watcher.awaitNext
	Begin    func(context.Context) error                // see reporter.begin; nil once it was called

	secrets, configs map[string]string             // ids by name
	Undos            []func(context.Context) error // remove the created objects
	postponed        []string                      // warnings about routes; see warnAbout
	handover         bool                          // see Plan
	digestsResolved  bool                          // see Plan
	LastTry          bool                          // the last try: a temporary error also ends the deployment
	Done             bool                          // all steps were carried out
}

// refusedError is an error from the swarm, in contrast to one from the network or the user.
type refusedError struct{ error }

func (r refusedError) Unwrap() error { return r.error }

// NewApplier returns an applier that knows the ids of existing secrets and configs.
func NewApplier(have *State) *Applier {
	a := &Applier{secrets: map[string]string{}, configs: map[string]string{}}
	for _, p := range have.Secrets {
		a.secrets[p.Name] = p.ID
	}
	for _, p := range have.Configs {
		a.configs[p.Name] = p.ID
	}
	return a
}

// Apply carries out the steps until one fails. If the swarm has refused that step, it removes the created objects,
// unless ctx has ended or another try follows a temporary error.
func (a *Applier) Apply(ctx context.Context, plan *Plan) error {
	a.digestsResolved, a.handover = plan.DigestsResolved, plan.Handover
	ctx, cancel := context.WithCancel(ctx) // ends the renewals of begin
	defer cancel()
	defer a.warnOfRoutes(ctx, plan)
	for steps := slices.Clone(plan.Steps); len(steps) > 0; {
		i, err := a.choose(ctx, steps)
		s := steps[i]
		if steps = slices.Delete(steps, i, i+1); err == nil {
			err = a.step(ctx, s)
		}
		if err == nil && (s.Verb == Create || s.Verb == Update) {
			plan.PrintTranslations(a.Out, s, 2)
		} else if err != nil {
			if refused := (refusedError{}); errors.As(err, &refused) && ctx.Err() == nil && (a.LastTry || !Temporary(err)) {
				if undoErr := a.undo(ctx); undoErr != nil {
					err = fmt.Errorf("%w\nsome of what this deploy had made is left: %w", err, undoErr)
				} else if len(a.Undos) > 0 {
					err = fmt.Errorf("%w\nthe objects that this deploy had created were removed", err)
				}
			}
			return err
		}
	}
	a.Done = true
	return nil
}

// undo removes the created objects, the newest first. It returns an error for each that stays, such
// as one that is in use.
func (a *Applier) undo(ctx context.Context) error {
	var failures []error
	for _, undo := range slices.Backward(a.Undos) {
		if err := undo(ctx); !errdefs.IsNotFound(err) {
			failures = append(failures, err)
		}
	}
	return errors.Join(failures...)
}

// choose returns the index of the step to carry out next.
func (a *Applier) choose(ctx context.Context, steps []Step) (int, error) {
	if begin := a.Begin; begin != nil && steps[0].Kind == KindService { // the revision exists, and no service has changed
		a.Begin = nil
		if err := begin(ctx); err != nil {
			return 0, refusedError{err}
		}
	}
	if !steps[0].WritesService() {
		return 0, nil
	}
	i, err := a.Next(ctx, steps)
	switch s := steps[i]; {
	case Failed(err):
	case errors.Is(err, ErrTimeout):
		err = fmt.Errorf("service %s still waits for those that it depends on: %w", s.Name, err)
	case ctx.Err() != nil:
		err = fmt.Errorf("the deploy was interrupted before it could %s service %s: deploy again to complete it%.0w",
			s.Verb, s.Name, context.Cause(ctx)) // %.0w does not print the cause, which only sets the exit code
	case err != nil:
		err = refusedError{fmt.Errorf("failed to %s %s %s: %w", s.Verb, s.Kind, s.Name, err)}
	}
	return i, err
}

func (a *Applier) step(ctx context.Context, s Step) (err error) {
	if s.Warning != "" {
		a.warn([]string{fmt.Sprintf("%s %s: %s", s.Kind, s.Name, s.Warning)})
	}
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
			return refusedError{fmt.Errorf("failed to renew the registry credentials of %s %s: %w", s.Kind, s.Name, err)}
		}
	}
	if err != nil {
		return refusedError{fmt.Errorf("failed to %s %s %s: %w", s.Verb, s.Kind, s.Name, err)}
	}
	return err
}

func (a *Applier) create(ctx context.Context, s Step) error {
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
			fmt.Fprintln(a.Err, err) // the deployment goes on without a revision
			return nil
		}
		return a.CreateRevision(ctx, spec)
	}
	auth := a.Logins[s.image()]
	var err error
	var r client.ServiceCreateResult
	if a.handover && s.takesName {
		r.ID, r.Warnings, err = a.handOver(ctx, s, auth)
	} else {
		r, err = a.API.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: a.spec(s.Service), EncodedRegistryAuth: auth})
	}
	a.addUndo(err, func(ctx context.Context) error {
		_, err := a.API.ServiceRemove(ctx, r.ID, client.ServiceRemoveOptions{})
		return err
	})
	a.warnAbout(s, r.Warnings)
	return err
}

// optionWaits is the network option in which the daemon reports what a network waits for.
const optionWaits = "skep.waits"

// warnOfWaiting prints why a network has no subnet yet. Its services do not start without one.
func (a *Applier) warnOfWaiting(ctx context.Context, id string) {
	r, err := a.API.NetworkInspect(ctx, id, client.NetworkInspectOptions{})
	if reason := r.Network.Options[optionWaits]; err == nil && reason != "" {
		a.warn([]string{fmt.Sprintf("network %s waits: %s", r.Network.Name, reason)})
	}
}

func (a *Applier) createConfig(ctx context.Context, spec swarm.ConfigSpec) error {
	r, err := a.API.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
	a.configs[spec.Name] = r.ID
	a.addUndo(err, func(ctx context.Context) error {
		_, err := a.API.ConfigRemove(ctx, r.ID, client.ConfigRemoveOptions{})
		return err
	})
	return err
}

// addUndo adds the function that removes a new object, unless creating it has failed.
func (a *Applier) addUndo(err error, undo func(context.Context) error) {
	if err == nil {
		a.Undos = append(a.Undos, undo)
	}
}

// update updates a service, or the labels of a secret or config, whose data cannot change.
func (a *Applier) update(ctx context.Context, s Step) error {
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
	fmt.Fprintf(a.Out, "Updating service %s (id: %s)\n", s.Name, s.ID)
	auth := a.Logins[s.image()]
	var err error
	var r client.ServiceUpdateResult
	if a.handover && s.takesName {
		_, r.Warnings, err = a.handOver(ctx, s, auth)
	} else {
		r, err = a.API.ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: s.Version, Spec: a.spec(s.Service), EncodedRegistryAuth: auth})
	}
	if err != nil && strings.Contains(err.Error(), "update out of sequence") {
		err = fmt.Errorf("it has been changed since the plan was made: deploy again (%w)", err)
	}
	if image := s.Service.Spec.TaskTemplate.ContainerSpec.Image; err == nil && a.digestsResolved && s.ImageChanges() && !strings.Contains(image, "@") {
		a.warn([]string{unpinned(image)})
	}
	a.warnAbout(s, r.Warnings)
	return err
}

func (a *Applier) warn(warnings []string) {
	for _, w := range warnings {
		fmt.Fprintln(a.Err, sanitize.Text(w))
	}
}

func (a *Applier) Remove(ctx context.Context, s Step) (err error) {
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
	default:
		_, err = a.API.ConfigRemove(ctx, s.ID, client.ConfigRemoveOptions{})
	}
	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("failed to remove %s %s: %w%s", s.Kind, s.Name, err, attachedContainer(ctx, a.API, err))
	}
	return nil
}

// renewsAuth reports whether an unchanged service gets new registry credentials. A job does not,
// because an update would run it again.
func (a *Applier) renewsAuth(s Step) bool {
	return len(a.Logins) > 0 && s.Kind == KindService && s.Service != nil && !compose.Job(&s.Service.Spec)
}

// renewAuth updates a service with its present spec and the credentials for its image, so that no
// task is replaced. If there are no credentials, the service keeps the old ones.
func (a *Applier) renewAuth(ctx context.Context, s Step) error {
	auth := a.Logins[s.image()]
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
func (a *Applier) spec(s *compose.Service) swarm.ServiceSpec {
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

const maxRevision = 1000<<10 - 1 // the maximum size of a config

// RevisionSpec returns the config that stores a revision. If the revision is too large, it is stored without Texts,
// and if need be also without File.
func RevisionSpec(r *Revision) (swarm.ConfigSpec, error) {
	data, err := json.Marshal(r)
	short := *r
	if len(data) > maxRevision { // being able to roll back matters more than keeping the Compose files
		short.Texts = nil
		data, err = json.Marshal(&short)
	}
	if len(data) > maxRevision {
		short.File = ""
		data, err = json.Marshal(&short)
	}
	if err == nil && len(data) > maxRevision {
		err = errors.New("the stack is too large to be kept as a revision: there will be no way back to it by rollback")
	}
	configLabels := map[string]string{}
	maps.Copy(configLabels, r.Labels)
	configLabels[compose.LabelStack], configLabels[LabelRevision] = r.Stack.Name, strconv.Itoa(r.Number)
	if r.Limit != "" {
		configLabels[labels.AuthorRevision] = r.Limit
	}
	return swarm.ConfigSpec{Annotations: swarm.Annotations{Name: cluster.RevisionName(r.Stack.Name, r.Number), Labels: configLabels}, Data: data}, err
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

// unpinned returns Docker's warning about an image without a digest.
func unpinned(image string) string {
	return fmt.Sprintf("image %s could not be accessed on a registry to record\nits digest. Each node will access %s independently,\npossibly leading to different nodes running different\nversions of the image.\n", image, image)
}

// PrintTranslations writes how the object of a step differs from the files.
func (p *Plan) PrintTranslations(w io.Writer, s Step, indent int) {
	for _, line := range p.Stack.Translations[[2]string{string(s.Kind), s.Name}] {
		fmt.Fprintf(w, "%*s%s\n", indent, "", sanitize.Text(line))
	}
}

// CreateRevision stores a revision as unfinished, which it stays if this client dies.
func (a *Applier) CreateRevision(ctx context.Context, spec swarm.ConfigSpec) error {
	marked := spec
	marked.Labels = maps.Clone(spec.Labels)
	marked.Labels[labels.StackOutcome] = labels.OutcomeUnfinished
	err := a.createConfig(ctx, marked)
	if errdefs.IsInvalidArgument(err) { // managers of skep 1.0 refuse the label, which they do not know
		return a.createConfig(ctx, spec)
	}
	return err
}

// Proposal returns the plan's changes as a request for POST /swarm/check.
func (p *Plan) Proposal(current *State) (out cluster.Proposal) {
	a := NewApplier(current)
	out.Revision = p.Limit
	for _, s := range p.Steps {
		switch {
		case s.Kind == KindService && s.Verb == Remove:
			out.Removed = append(out.Removed, s.ID)
		case s.Kind == KindService && (s.Verb != Keep || s.claimed):
			out.Services = append(out.Services, cluster.ProposedService{ID: s.ID, Spec: a.spec(s.Service)})
			out.Handover = out.Handover || s.takesName
		case s.Verb != Create: // only new objects of the other kinds are checked
		case s.Kind == KindNetwork:
			out.Networks = append(out.Networks, *s.Network)
		case s.Kind == KindSecret:
			spec := secretSpec(s.Payload)
			spec.Data = sample(spec.Data, spec.Templating != nil)
			out.Secrets = append(out.Secrets, spec)
		case s.Kind == KindConfig:
			spec := configSpec(s.Payload)
			spec.Data = sample(spec.Data, spec.Templating != nil)
			out.Configs = append(out.Configs, spec)
		}
	}
	return out
}

// sample returns the part of a payload that managers check: whether it is empty and, for a template, its text. The
// client has checked the size.
func sample(data []byte, template bool) []byte {
	if template || len(data) == 0 {
		return data
	}
	return []byte("x")
}
