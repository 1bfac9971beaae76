package revisions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Permit returns an error unless a client may make the changes of a proposal, and adds what the API adds to a client's
// specs, such as their author. It is the code that checks the requests of that client.
type Permit func(ctx context.Context, as cluster.Submitter, p *skepapi.Proposal) error

// applyStep carries out a step of a plan, and returns what to record. If it fails, it sets d.failingSince, and d.refusal
// once it is given up.
func (d *driver) applyStep(ctx context.Context, v store.View, r *cluster.Revision, op applyStep) func(*cluster.Revision) {
	if op.Kind != skepapi.KindService && op.Verb == skepapi.Remove {
		return d.cleanUp(ctx, op.Step)
	}

	warnings, err := d.write(ctx, v, r, op)
	if err != nil {
		d.noteFailure(fmt.Errorf("failed to %s %s %s: %w", op.Verb, op.Kind, op.Name, err), r.Order.Edit != nil)
		return nil
	}

	d.failingSince = time.Time{}
	if op.Kind != skepapi.KindService {
		return nil
	}

	return func(r *cluster.Revision) {
		// One of cluster.Order.Early comes before the writes are fixed.
		if at := slices.IndexFunc(r.Writes, func(w cluster.ServiceWrite) bool { return w.Name == op.Name }); at >= 0 {
			r.Writes[at].Done = true
		}

		// A route that refuses now may be completed by a later write, so those are reported after the last one.
		for _, text := range warnings {
			if !route.IsRefusal(text) {
				warn(r, text)
			}
		}
		warnOfRefusals(d.Store.View(), r)
	}
}

// warnOfRefusals adds a warning for each written service of which some routes refuse requests, once all are written. A
// client that detaches does not wait for the check of the sites, which fails a site whose routes all refuse.
func warnOfRefusals(v store.View, r *cluster.Revision) {
	var written []*cluster.Service
	for _, w := range r.Writes {
		if w.Verb == string(skepapi.Remove) {
			continue
		}

		service := v.ServiceByName(w.Name)
		if !w.Done || service == nil {
			return
		}
		if service.Hook.Before() { // its new labels do not apply yet
			return
		}
		written = append(written, service)
	}

	serves := func(x route.Route) bool { return !x.Refuse }
	for _, service := range written {
		routes := v.Routes()[service.ID]
		if routes == nil || routes.Refusal() == "" {
			continue
		}
		if slices.ContainsFunc(routes.Routes, serves) {
			warn(r, "service "+service.Spec.Name+": "+routes.Refusal())
		}
	}
}

// noteFailure records the error of a write. The next plan has the current version of a service, unless exact says that the
// write is valid for one version only.
func (d *driver) noteFailure(err error, exact bool) {
	if d.failingSince.IsZero() {
		d.failingSince = time.Now()
	}

	passing := errdefs.IsUnavailable(err) || errors.Is(err, errs.ErrNotLeader) || errors.Is(err, context.Canceled)
	stale := control.IsOutOfSequence(err) && !exact
	if !passing && !stale || time.Since(d.failingSince) > outageLimit {
		d.refusal = err
	}
}

// write creates a network or a secret, or creates, updates or removes a service, if the revision's client may.
func (d *driver) write(ctx context.Context, v store.View, r *cluster.Revision, op applyStep) (warnings []string, _ error) {
	proposal, err := d.permit(ctx, v, r, op)
	if err != nil {
		return nil, err
	}

	if op.Network != nil {
		_, err := d.API.Control.Networks.Create(ctx, proposal.Networks[0])
		return nil, err
	}

	if op.Payload != nil {
		_, err := d.API.Control.Secrets.Create(ctx, proposal.Secrets[0])
		return nil, err
	}

	services := d.API.Control.Services
	if op.Verb == skepapi.Remove {
		if err := services.Remove(ctx, op.ID); !errdefs.IsNotFound(err) {
			return nil, err
		}
		return nil, nil
	}

	spec := proposal.Services[0].Spec
	options := control.ServiceOptions{
		RegistryAuth: r.Order.RegistryAuth[op.Service.Spec.TaskTemplate.ContainerSpec.Image],
		Handover:     op.TakesNameOf != "", SkipHooks: op.plan.SkipsHooks(), ByHand: r.Order.Edit != nil,
	}
	if op.Verb == skepapi.Create {
		answer, err := services.Create(ctx, spec, options)
		return answer.Warnings, err
	}

	// The check has seen a spec that waits for a hook as the current one, and only the exact version shows that it still is.
	options.ExactVersion = cmp.Or(v.Service(op.ID), &cluster.Service{}).Hook.Before()
	answer, err := services.Update(ctx, op.ID, op.Version.Index, spec, options)

	return answer.Warnings, err
}

// permit returns the write of a step as the API would pass it on for the revision's client. If the client's rights have
// changed since the revision began, both must allow it, except in a restore that has stopped services.
func (d *driver) permit(ctx context.Context, v store.View, r *cluster.Revision, op applyStep) (proposal skepapi.Proposal, _ error) {
	clients := []cluster.Submitter{r.Order.Client}
	if g := store.Grants.Get(v, r.Order.Grant); g != nil && !restoring(r) {
		if present := store.RightsOf(v, g); r.Order.Client.Rights != nil && !present.Equal(*r.Order.Client.Rights) {
			clients = slices.Insert(clients, 0, cluster.Submitter{Name: r.Order.Client.Name, Rights: &present})
		}
	}

	for _, client := range clients {
		proposal = skepapi.Proposal{Revision: r.Order.Limit}
		switch {
		case op.Verb == skepapi.Remove:
			proposal.Removed = []string{op.ID}
		case op.Network != nil:
			proposal.Networks = []network.CreateRequest{*op.Network}
			proposal.Networks[0].Labels = maps.Clone(op.Network.Labels) // the check adds the author
		case op.Payload != nil:
			proposal.Secrets = []swarm.SecretSpec{revision.SecretSpec(op.Payload)}
		default:
			proposal.Services = []skepapi.ProposedService{{ID: op.ID, Spec: op.Spec(payloadIDs(v))}}
		}

		if err := d.API.Permit(ctx, client, &proposal); err != nil {
			return proposal, err
		}
	}

	return proposal, nil
}

// cleanUp removes a network, a secret or a config of the client that nothing needs any more. A failure is only a warning.
func (d *driver) cleanUp(ctx context.Context, s plan.Step) func(*cluster.Revision) {
	var err error
	switch api := d.API.Control; s.Kind {
	case skepapi.KindNetwork:
		err = api.Networks.Remove(ctx, s.ID)
	case skepapi.KindSecret:
		err = api.Secrets.Remove(ctx, s.ID)
	default:
		err = api.Configs.Remove(ctx, s.ID)
	}

	return func(r *cluster.Revision) {
		if r.Order != nil {
			r.Order.Cleaned = true
		}

		if err != nil && !errdefs.IsNotFound(err) {
			warn(r, fmt.Sprintf("failed to remove %s %s: %s", s.Kind, s.Name, sanitize.WithoutRPC(err.Error())))
		} else {
			r.Removed = append(r.Removed, string(s.Kind)+" "+s.Name)
		}
	}
}
