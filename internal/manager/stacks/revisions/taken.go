package revisions

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// permitTaken checks the configs and secrets that a draft takes from its source as if its client had sent them, and gives
// them and the content their author.
func (d *Draft) permitTaken(ctx context.Context, a *API) error {
	if d.Body.From == "" || d.Revision.Cause == cluster.ByRestart {
		return nil
	}

	content, err := d.Content.Spec()
	if err != nil {
		return err
	}

	p := skepapi.Proposal{Configs: []swarm.ConfigSpec{content}}
	for _, step := range d.plan.MissingObjects() {
		switch step.Kind {
		case skepapi.KindSecret:
			p.Secrets = append(p.Secrets, revision.SecretSpec(step.Payload))
		case skepapi.KindConfig:
			p.Configs = append(p.Configs, revision.ConfigSpec(step.Payload))
		}
	}
	if err := a.Permit(ctx, d.Revision.Order.Client, &p); err != nil {
		return err
	}

	d.Content.Labels, p.Configs = p.Configs[0].Labels, p.Configs[1:]
	d.Revision.Labels, d.payloads = revision.WithoutAuthor(d.Content.Labels), p
	delete(d.Revision.Labels, labels.StackRevision)
	d.Revision.Trusted = d.Revision.ConfigID != "" && cluster.AuthorOf(d.Content.Labels) == nil

	return nil
}

// storeAdditions writes what comes with the revision of a draft.
func (d *Draft) storeAdditions(l *Ledger) error {
	for _, spec := range d.payloads.Secrets {
		l.Write(store.Secrets.Create(&cluster.Secret{ID: ident.New(), Spec: &spec}))
	}
	for _, spec := range d.payloads.Configs {
		l.Write(store.Configs.Create(&cluster.Config{ID: ident.New(), Spec: &spec}))
	}

	if d.Store == nil {
		return nil
	}

	return d.Store(l)
}
