package copies

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// source is the stack from which a copy or a promotion takes something. Neither changes its services or its data.
type source struct {
	*revisions.Ledger
	have    *plan.State
	records revisions.Records
	// files is stackcopy.Renaming.Files for the stack of the draft.
	files func(ref string) (string, error)
}

// takeFromSource plans a promotion or a copy, if the client has both stacks.
func (d *draft) takeFromSource(ctx context.Context, a *API, l *revisions.Ledger) error {
	name := d.Body.From
	from := revisions.NewLedger(l.Now, l.View, name)

	for _, s := range []*cluster.Stack{from.Stack, l.Stack} {
		switch {
		case !d.Rights.HasStack(s.Name):
			return errs.Deniedf("the stack %s is outside of your part of the swarm", s.Name)
		case s.Temporary != nil:
			return errs.Conflictf("the stack %s is a temporary copy, which skep removes by itself", s.Name)
		}
	}

	switch {
	case name == d.Stack:
		return errs.Invalidf("name two different stacks")
	case len(store.ServicesOf(d.View, name)) == 0:
		return errs.NotFoundf("nothing found in stack: %s", name)
	}

	if d.Body.Cause == cluster.ByPromotion {
		return d.promote(l, newSource(ctx, a, from, d.Stack))
	}

	return d.copyInto(l, newSource(ctx, a, from, d.Stack))
}

// newSource returns the stack of a ledger as the source for the stack to.
func newSource(ctx context.Context, a *API, l *revisions.Ledger, to string) *source {
	known := map[string]string{}
	files := func(ref string) (_ string, err error) {
		if known[ref] == "" {
			known[ref], err = a.copyFiles(ctx, ref, to)
		}
		return known[ref], err
	}

	return &source{Ledger: l, records: a.Revisions.Records, have: a.Revisions.StateOf(l, nil), files: files}
}

// contentAt returns the content that served at a time if it is kept, and otherwise the live one.
func (s *source) contentAt(at time.Time) (*revision.Content, error) {
	then := s.History.Find(func(r *cluster.Revision) bool {
		return r.HasServed() && !cmp.Or(r.Entered(cluster.Monitoring), r.Entered(cluster.Served)).After(at)
	})

	content := cmp.Or(s.have.Content(then.ConfigID), s.have.Content(s.have.LiveID))
	if content == nil {
		return nil, errs.NotFoundf("stack %s has no revisions: they begin with its next 'skep stack deploy'", s.Stack.Name)
	}

	return content, nil
}

// cleanersOf returns the services of a stack with the label labels.HookPostCopy.
func cleanersOf(l *revisions.Ledger) []*cluster.Service {
	return slices.DeleteFunc(store.OwnServices(l.View, l.Stack.Name, nil), func(x *cluster.Service) bool {
		return x.Options().HookPostCopy == nil
	})
}

// payload returns the data of a secret or config that the stack owns or mounts, or nil. A limited client can name any
// other in a content.
func (s *source) payload(kind skepapi.ObjectKind, name string) []byte {
	var found swarm.SecretSpec
	secret := store.Secrets.Named(s.View, name)
	if secret != nil && kind == skepapi.KindSecret && len(confine.Secret(secret.Spec)) == 0 {
		found = *secret.Spec
	}
	if x := store.Configs.Named(s.View, name); x != nil && kind == skepapi.KindConfig {
		found.Labels, found.Data = x.Spec.Labels, x.Spec.Data
	}

	mounts := func(service swarm.Service) bool {
		c := cmp.Or(service.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
		if kind == skepapi.KindConfig {
			return slices.ContainsFunc(c.Configs, func(ref *swarm.ConfigReference) bool { return ref.ConfigName == name })
		}
		return slices.ContainsFunc(c.Secrets, func(ref *swarm.SecretReference) bool { return ref.SecretName == name })
	}
	if found.Labels[cluster.LabelStack] != s.Stack.Name && !slices.ContainsFunc(s.have.Services, mounts) {
		return nil
	}

	return found.Data
}

// images returns the images of a content that the stack may run, as in cluster.Stack.Images.
func (s *source) images(stack *compose.Stack) (keys []string) {
	for _, service := range stack.Services {
		if image := service.Spec.TaskTemplate.ContainerSpec.Image; s.Stack.Seal == nil || seal.MayRun(s.Stack, image) {
			keys = append(keys, seal.ImageKey(image))
		}
	}

	return keys
}

// logins returns cluster.OrderOptions.RegistryAuth for a renamed content. A service that has a login keeps it.
func (s *source) logins(stack *compose.Stack) map[string]string {
	all := map[string]string{}

	for _, service := range stack.Services {
		image := service.Spec.TaskTemplate.ContainerSpec.Image
		from := s.View.ServiceByName(compose.ServiceName(s.Stack.Name, service.Name))
		present := s.View.ServiceByName(service.Spec.Name)
		if from == nil || from.Spec.Labels[cluster.LabelStack] != s.Stack.Name || present != nil && present.RegistryAuth != "" {
			continue
		}

		if from.RegistryAuth != "" && confine.SameRegistry(from.Spec.TaskTemplate.ContainerSpec.Image, image) {
			all[image] = from.RegistryAuth
		}
	}

	return all
}

// take makes a draft run a renamed content of its source, whose secrets and configs have their data.
func (d *draft) take(from *source, content revision.Content) error {
	if err := revision.SetSums(content.Stack, d.View.Cluster().ID); err != nil {
		return err
	}

	content.Stack = revision.WithVersionNames(content.Stack, &d.Have.State)
	content.Labels = revision.SharedLabels(d.Have.Live(), content.Stack)
	content.Number, content.ID, content.Author, content.File, content.Notes = 1, "", "", "", nil

	d.Content, d.images = &content, from.images(content.Stack)
	d.Store = d.store
	d.Revision.Order.RegistryAuth = from.logins(content.Stack)
	if live := d.Have.Content(d.Have.LiveID); live != nil && revision.EqualStacks(live.Stack, content.Stack) {
		d.Revision.ConfigID = live.ID
	}

	return nil
}

// store gives a new isolated copy its record, and lets a sealed stack run the images of its source.
func (d *draft) store(l *revisions.Ledger) error {
	if d.closed != nil {
		if !isVacant(l.View, l.Stack) {
			return errs.Conflictf("nothing was changed, because another client has created the stack %s meanwhile",
				l.Stack.Name)
		}

		l.Stack.Seal, l.Stack.Values = d.closed.Seal, d.closed.Values
		l.Stack.Temporary = d.closed.Temporary
		seals := maps.Collect(maps.All(l.View.Seals()))
		seals[l.Stack.Name] = d.closed.Seal
		l.Write(store.ConfineGrants(l.View, seals)...)
	}

	for _, image := range d.images {
		if l.Stack.Seal != nil {
			l.Stack.Images = seal.WithImage(l.View, l.Stack, image)
		}
	}

	return nil
}
