package copies

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/stackcopy"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// promote plans the live revision of a source in the stack of a draft. From there on, it is like a deploy by hand.
func (d *draft) promote(l *revisions.Ledger, from *source) error {
	live := from.History.Live()
	if err := d.checkPromotion(from, live); err != nil {
		return err
	}

	tested := from.have.Content(live.ConfigID)
	content := *tested
	content.Stack = stackcopy.Clone(tested.Stack)
	renaming := stackcopy.Renaming{To: d.Stack, Sealed: l.Stack.Seal != nil, Files: from.files}
	if err := renaming.Apply(content.Stack); err != nil {
		return err
	}

	// The values that run count for the source, since those were tested.
	running := from.Stack.Values
	running.Variables = from.Stack.Running.Variables
	p := stackcopy.Promotion{
		From: stackcopy.Side{Name: from.Stack.Name, Values: running, Content: tested},
		To: stackcopy.Side{
			Name: d.Stack, Values: from.records.Values(l.View, l.Stack), Content: d.Have.Content(d.Have.LiveID),
		},
		Have: &d.Have.State,
	}

	var err error
	if d.Notes, err = p.Apply(content.Stack); err != nil {
		return err
	}
	if err := d.fillPromoted(from, tested.Stack, content.Stack); err != nil {
		return err
	}

	content.Inactive, content.Unset = nil, nil
	for _, name := range tested.Inactive {
		content.Inactive = append(content.Inactive, compose.SameServiceIn(d.Stack, from.Stack.Name, name))
	}

	d.From = cluster.RevisionRef{Stack: from.Stack.Name, Number: live.Number}
	d.Revision.Promotes = d.From
	d.carryCommit(l, from, live.Commit)
	d.limitPromotion(tested, live)

	if f := l.Stack.Follow; f != nil && !f.Paused {
		d.Notes = append(d.Notes, fmt.Sprintf("stack %s follows git, so its next commit replaces this revision. "+
			"To prevent that, run 'skep stack pause %[1]s'", d.Stack))
	}

	return d.take(from, content)
}

// checkPromotion returns an error unless the live revision of a source has been tested, and the draft's stack can take it.
func (d *draft) checkPromotion(from *source, live *cluster.Revision) error {
	to := d.Have.Record

	switch {
	case from.Stack.IsDisposable(), to.IsDisposable():
		return errs.Conflictf("a preview or an isolated copy cannot be part of a promotion, since it runs without schedules and backups")
	case len(d.Have.Services) == 0 && store.Stacks.Get(d.View, d.Stack) == nil:
		return errs.NotFoundf("nothing found in stack: %s. To begin it with a promotion, store its values with 'skep stack set %[1]s'", d.Stack)
	case from.have.Content(live.ConfigID) == nil:
		return errs.NotFoundf("stack %s has no revisions: they begin with its next 'skep stack deploy'", from.Stack.Name)
	case !live.Phase.Serves():
		return errs.Conflictf("nothing was changed, because revision %d of %s does not serve (%s): see 'skep stack history %[2]s'",
			live.Number, from.Stack.Name, revision.Status(live))
	case d.Body.FromRevision != 0 && from.History.Get(d.Body.FromRevision).ConfigID != live.ConfigID:
		return errs.Invalidf("nothing was changed, because %s has been deployed meanwhile", from.Stack.Name)
	}

	return nil
}

// fillPromoted gives the secrets and configs of a promoted stack their data. tested is that stack before its renaming. The
// secrets are those of the draft's stack if it has them.
func (d *draft) fillPromoted(from *source, tested, stack *compose.Stack) error {
	present := cmp.Or(d.Have.Live().Stack, &compose.Stack{}).Secrets
	var missing []string

	for i := range stack.Secrets {
		p := &stack.Secrets[i]
		_, isStoredInSource := from.Stack.Running.Secrets[p.Key]

		p.Data = d.Have.Record.Values.Secrets[p.Key]
		if at := slices.IndexFunc(present, func(x compose.Payload) bool { return revision.PlainName(&x) == p.Name }); at >= 0 && p.Data == nil {
			own := store.Secrets.Named(d.View, present[at].Name)
			if own != nil && own.Spec.Labels[cluster.LabelStack] == d.Stack {
				p.Data = own.Spec.Data
			}
		}

		switch {
		case p.Driver != nil:
			p.Data = []byte{}
		case p.Data != nil:
		case isStoredInSource:
			missing = append(missing, p.Key)
		default:
			p.Data = from.payload(skepapi.KindSecret, tested.Secrets[i].Name)
			d.Notes = append(d.Notes,
				fmt.Sprintf("the new secret %s has the content that it has in %s", p.Name, from.Stack.Name))
		}
	}

	for i := range stack.Configs {
		stack.Configs[i].Data = from.payload(skepapi.KindConfig, tested.Configs[i].Name)
	}

	if len(missing) > 0 {
		return errs.Conflictf("nothing was changed, because %s lacks secrets that %s stores: %s. Store them with "+
			"'skep stack set %[1]s --secret NAME=FILE'", d.Stack, from.Stack.Name, strings.Join(missing, ", "))
	}

	return nil
}

// carryCommit relates a promotion to the commit of its source. In a stack that follows git, that also chooses what a job
// builds next, so it must be a commit of the same repository.
func (d *draft) carryCommit(l *revisions.Ledger, from *source, commit cluster.Commit) {
	if own := l.Stack.Follow; own != nil {
		sameRepository := from.Stack.Follow != nil && from.Stack.Follow.URL == own.URL
		if !sameRepository || l.Stack.CheckClient(d.Rights, "choose its commit") != nil {
			return
		}
	}

	d.Revision.Commit, d.Revision.Older = commit, commit.ID != "" && l.Precedes(commit.ID)
}

// limitPromotion makes what another limited client has written run with rights for one stack only. A seal does that by itself.
func (d *draft) limitPromotion(tested *revision.Content, live *cluster.Revision) {
	client := &d.Revision.Order.Client
	isTrusted := tested.Author == "" || live.Trusted || tested.Author == client.Name
	if isTrusted || d.Body.OwnRights || d.Have.Record.Seal != nil {
		return
	}

	rights := *cmp.Or(client.Rights, &cluster.ClientRights{})
	rights.Role, rights.Stacks, rights.Labels = cluster.RoleOperate, []string{d.Stack}, nil
	client.Name, client.Rights = cmp.Or(client.Name, cluster.Root), &rights
	d.LimitedBy = tested.Author
}
