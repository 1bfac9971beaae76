package copies

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// A copy is a revision with a cluster.DataCopy. That of an existing stack is a restart, that of a new one has the content of
// an isolated copy, and that of a preview is its first commit. This file plans their data.

// copyInto plans a submission with the cause cluster.ByCopy.
func (d *draft) copyInto(l *revisions.Ledger, from *source) error {
	d.Revision.Copy = &cluster.DataCopy{From: from.Stack.Name, Time: d.Body.Time, Nodes: d.temporary.nodes}
	d.From = cluster.RevisionRef{Stack: from.Stack.Name, Number: from.History.Live().Number}

	switch {
	case len(d.Have.Services) > 0:
		return d.replaceData(l, from)
	case !isVacant(l.View, l.Stack):
		return errs.Conflictf("the stack %s has no services, but settings or volumes: deploy it first, or choose another name", d.Stack)
	case d.Rights != nil && d.Rights.Scoped():
		return errs.Deniedf("the stack %s does not exist, and only a client of the whole swarm can make an isolated copy", d.Stack)
	}

	return d.closedCopy(l, from)
}

// isVacant reports whether an isolated copy may take the name of a stack: nothing has it, or only such a copy has had it.
func isVacant(v store.View, s *cluster.Stack) bool {
	if s.IsClosed() {
		return len(store.ServicesOf(v, s.Name)) == 0 && s.Temporary == nil
	}

	unused := s.Revision == 0 && s.Follow == nil && !s.Configured()

	return unused && !store.HasObjects(v, s.Name)
}

// replaceData plans the restart of a stack with the data of another. Its jobs and hooks run, since the data may lack their
// migrations.
func (d *draft) replaceData(l *revisions.Ledger, from *source) error {
	// The label shows that the data is meant to be cleaned, so the acceptance of a risk must not let it in as it is.
	if own := cleanersOf(l); len(own) > 0 && len(cleanersOf(from.Ledger)) == 0 && !from.Stack.IsClosed() && !l.Stack.IsClosed() {
		return errs.Conflictf("nothing was copied: %s has the label %s, but only that of %s counts, which has none yet. Deploy it there first",
			own[0].Spec.Name, labels.HookPostCopy, from.Stack.Name)
	}

	d.Revision.Cause, d.Revision.Order.RunJobs = cluster.ByRestart, true
	d.Reuse(l.History.Live())
	d.Revision.Older = l.History.RolledBack()

	for _, s := range d.Have.Services {
		if !readiness.Scheduled(&s.Spec) {
			d.Revision.Order.Only = append(d.Revision.Order.Only, s.Spec.Name)
		}
	}

	data, err := d.planData(from, d.Have.Specs())
	if err != nil {
		return err
	}
	if len(data.Pairs) == 0 {
		return errs.NotFoundf("nothing was changed, because no service of %s has a volume where the one of the same name in %s has data",
			d.Stack, from.Stack.Name)
	}

	d.Risks = d.risksOfReplacing(from, data)

	return nil
}

// planData completes the copy of a draft for the services that its stack will have.
func (d *draft) planData(from *source, specs []*swarm.ServiceSpec) (*volumes.CopyPlan, error) {
	c := d.Revision.Copy
	request := volumes.CopyRequest{From: c.From, To: d.Stack, Specs: specs, Time: c.Time, Nodes: c.Nodes}
	data, err := volumes.PlanCopy(d.View, request)
	if err != nil {
		return nil, err
	}

	// An isolated copy that is given further was cleaned when it was made.
	if d.temporary.For == "" && len(data.Pairs) > 0 {
		c.Cleans = len(cleanersOf(from.Ledger)) > 0 && !from.Stack.IsClosed()
		if c.Cleans || slices.ContainsFunc(data.Pairs, volumes.VolumePair.IsDump) {
			c.Via = cluster.TemporaryName(d.Stack, "copy", ident.New())
		}
	}

	if c.Via != "" { // only the data of its services arrives
		stored, err := from.contentAt(from.Now)
		if err != nil {
			return nil, err
		}

		via, notes := runnableWhenClosed(from, stored.Stack)
		request.Specs = slices.DeleteFunc(slices.Clone(specs), func(spec *swarm.ServiceSpec) bool {
			return !slices.ContainsFunc(via.Services, func(s compose.Service) bool {
				return compose.ServiceName(d.Stack, s.Name) == spec.Name
			})
		})
		all := len(data.Pairs)
		if data, err = volumes.PlanCopy(d.View, request); err != nil {
			return nil, err
		}
		if len(data.Pairs) < all {
			data.Notes = append(data.Notes, "the data is prepared in an isolated copy, which has no jobs")
			data.Notes = append(data.Notes, notes...)
		}
	}

	d.Notes = append(d.Notes, data.Notes...)
	for _, pair := range data.Pairs {
		origin := pair.Source.Name
		if b := pair.Backup; b != nil {
			origin += fmt.Sprintf(" as of %s (backup %.12s)", b.Started.UTC().Format(cluster.BackupTime), b.ID)
		}
		d.Copied = append(d.Copied, pair.Volume.Name+" gets the data of "+origin)
	}

	return data, nil
}

// risksOfReplacing returns those of a copy into an existing stack.
func (d *draft) risksOfReplacing(from *source, data *volumes.CopyPlan) []cluster.Risk {
	subject, target := d.Stack+" from "+from.Stack.Name, d.Stack

	var hosts []string
	for _, s := range d.Have.Services {
		for _, claim := range plan.ClaimsIn(&s.Spec) {
			hosts = append(hosts, claim.Host)
		}
	}
	if hosts = slices.Compact(slices.Sorted(slices.Values(hosts))); len(hosts) > 0 {
		target += ", which serves " + strings.Join(hosts[:min(len(hosts), maxNamedHosts)], ", ") + ","
	}

	risks := []cluster.Risk{{
		Code: cluster.DataReplaced, Subject: subject, Text: "the data of " + target + " will be replaced by that of " + from.Stack.Name,
		Remedy: "Its present data is then set aside in volumes *" + cluster.AsideMark + "*",
	}}

	if len(cleanersOf(from.Ledger)) == 0 && !d.Have.Record.IsClosed() {
		risks = append(risks, cluster.Risk{
			Code: cluster.DataNotCleaned, Subject: subject,
			Text:   "no job removes personal data from the copy, so " + d.Stack + " could write to the customers of " + from.Stack.Name,
			Remedy: "Give a service of " + from.Stack.Name + " the label " + labels.HookPostCopy,
		})
	}

	return append(risks, lockedDatabases(from, data, d.Stack, d.Have.Specs())...)
}

// maxNamedHosts limits the host names in the text of a risk.
const maxNamedHosts = 3

// lockedDatabases returns a risk for each user and password in the copied data that one of specs does not expect.
func lockedDatabases(from *source, data *volumes.CopyPlan, to string, specs []*swarm.ServiceSpec) (risks []cluster.Risk) {
	secret := func(name string) string {
		none := &cluster.Secret{Spec: &swarm.SecretSpec{}}
		return string(cmp.Or(store.Secrets.Named(from.View, name), none).Spec.Data)
	}

	for _, v := range from.have.Volumes {
		if v.Database == "" || !slices.ContainsFunc(data.Pairs, func(p volumes.VolumePair) bool { return p.Source.Name == v.Name }) {
			continue
		}

		for _, s := range from.have.Services {
			name := compose.SameServiceIn(to, from.Stack.Name, s.Spec.Name)
			at := slices.IndexFunc(specs, func(spec *swarm.ServiceSpec) bool { return spec.Name == name })
			if at >= 0 && slices.Contains(from.have.Databases(s.Spec.Name), v.Name) {
				risks = append(risks, plan.LockedByCopy(v.Database, &s.Spec, specs[at], secret)...)
			}
		}
	}

	return risks
}

func (d *draft) seedPreview(ctx context.Context, a *API, stack *compose.Stack) error {
	l := d.Ledger
	if l.Stack.Preview == nil || !d.FromGit() || l.History.Live().Number != 0 {
		return nil
	}

	of := revisions.NewLedger(l.Now, l.View, l.Stack.Preview.Of)
	if of.Stack.Follow == nil || !of.Stack.Follow.Previews.Data {
		return nil
	}

	from := newSource(ctx, a, of, d.Stack)
	if len(cleanersOf(from.Ledger)) == 0 {
		return errs.Invalidf("the preview gets no data, because no service of %s has the label %s to clean it", of.Stack.Name, labels.HookPostCopy)
	}

	d.Revision.Copy = &cluster.DataCopy{From: of.Stack.Name}
	data, err := d.planData(from, stack.Specs())
	if err == nil {
		d.Risks = lockedDatabases(from, data, d.Stack, stack.Specs())
	}

	return err
}
