package access

import (
	"cmp"
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// PermitProposal checks the changes that the leader makes for a client, as if that had sent a request for each. id is nil
// for all rights.
func (g *Guard) PermitProposal(ctx context.Context, id *Identity, p *skepapi.Proposal) error {
	const pattern = "a deploy"

	r := g.Begin(id, pattern)
	if err := cmp.Or(r.id.refuseUnsealed(), r.id.Check(pattern, operate, false)); err != nil {
		return err
	}

	// An admin's edit of a limited client's spec keeps its author, unless a content limits it anyway.
	for i := range p.Services {
		s := &p.Services[i]
		_, limited := s.Spec.Labels[labels.AuthorRevision]
		if r.id != nil || limited || s.ID == "" || cluster.AuthorOf(s.Spec.Labels) == nil {
			continue
		}

		old, err := r.service(ctx, s.ID)
		if err != nil {
			return err
		}
		serviceCheck{r.scope}.extend(ctx, &old.Spec, &s.Spec)
		keepRevoked(&old, &s.Spec)
		noteHook(&s.Spec)
	}

	return r.checkProposal(ctx, p)
}

// checkProposal checks the objects of a proposal as they will be checked when they are written, so that a deploy is refused before
// its first step.
func (r *Request) checkProposal(ctx context.Context, p *skepapi.Proposal) error {
	r.proposal = p
	err := r.asLimited(ctx, withLabel(nil, labels.AuthorRevision, p.Revision), func(r *Request) error {
		for i, ref := range p.Removed {
			s, err := r.service(ctx, ref)
			// Only a client of the whole swarm may remove a missing service: for others it may be a foreign one.
			if err != nil && (r.id.Scoped() || !errdefs.IsNotFound(err)) {
				return err
			}
			if err := (serviceCheck{r.scope}).remove(ctx, &s); err != nil {
				return withName(kindService, s.Spec.Name, err)
			}
			p.Removed[i] = cmp.Or(s.ID, ref)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i := range p.Networks {
		v := &p.Networks[i]
		if err := r.asLimited(ctx, v.Labels, func(r *Request) error { return r.checkNewNetwork(ctx, v) }); err != nil {
			return withName(kindNetwork, v.Name, err)
		}
	}
	for i := range p.Secrets {
		v := &p.Secrets[i]
		if err := r.asLimited(ctx, v.Labels, func(r *Request) error { return r.writeSecret(ctx, "", v) }); err != nil {
			return withName(kindSecret, v.Name, err)
		}
	}
	for i := range p.Configs {
		v := &p.Configs[i]
		if err := r.asLimited(ctx, v.Labels, func(r *Request) error { return r.writeConfig(ctx, "", v) }); err != nil {
			return withName(kindConfig, v.Name, err)
		}
	}
	for i := range p.Services {
		v := &p.Services[i]
		err := r.asLimited(ctx, v.Spec.Labels, func(r *Request) error {
			var old swarm.Service
			if v.ID != "" {
				var err error
				if old, err = r.service(ctx, v.ID); err != nil {
					return err
				}
				v.ID = old.ID
			}
			return serviceCheck{r.scope}.check(ctx, &old, &v.Spec)
		})
		if err != nil {
			return withName(kindService, v.Spec.Name, err)
		}
	}
	return nil
}

// withName adds the name of an object to an error.
func withName(k kind, name string, err error) error { return fmt.Errorf("%s %.255s: %w", k, name, err) }
