package stacks

import (
	"cmp"
	"context"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// RestoreValues gives a stack without values those of a purged one, with its keys. It returns what the stack then has.
func (a *API) RestoreValues(ctx context.Context, c cluster.StackCall[skepapi.ValuesRestore]) (skepapi.StackInventory, error) {
	return calls.Ask(ctx, a.calls, "stack.restore.values", c, a.restoreValues)
}

func (a *API) restoreValues(ctx context.Context, c cluster.StackCall[skepapi.ValuesRestore]) (none skepapi.StackInventory, _ error) {
	if c.Rights != nil {
		return none, errs.Deniedf("only an admin can restore the values of a purged stack")
	}

	b, err := purgeBackup(a.calls.Store.View(), c.Stack, c.Body.Backup)
	if err != nil {
		return none, err
	}
	state, err := a.ReadBackup(ctx, b)
	if err != nil {
		return none, err
	}
	purged := store.Stacks.Get(state, b.Purged)
	if purged == nil || !purged.HasValues() {
		return none, errs.NotFoundf("the stack %s had no values when it was purged", b.Purged)
	}

	err = Edit(ctx, a.calls, c.Stack, func(v store.View, s *cluster.Stack) error {
		if s.HasValues() || s.Preview != nil {
			return errs.Conflictf("the stack %s has values or keys already: restore these to a new name, with "+
				"'skep stack restore-values --from %.12s NAME'", s.Name, b.ID)
		}

		site, schedule := s.Values.Site, s.Values.Backup
		former := []string{purged.Values.Site.HostName}
		mayServe := s.Name == purged.Name && s.Seal == nil && len(seal.FreeHostNames(v, s.Name, former)) > 0
		if mayServe {
			site = cmp.Or(site, purged.Values.Site)
		}

		s.Values, s.PreviewValues = purged.Values, purged.PreviewValues
		s.Values.Site, s.Values.Backup = site, cmp.Or(schedule, purged.Values.Backup)
		s.AgeKey, s.PreviewAgeKey = purged.AgeKey, purged.PreviewAgeKey
		return nil
	})

	return inventoryOf(a.calls.Store.View(), c.Stack, nil), err
}

// purgeBackup returns the backup of a purge whose id begins with ref. If ref is empty, it is the newest one of a stack.
func purgeBackup(v store.View, stack, ref string) (found *cluster.Backup, _ error) {
	for _, b := range store.Backups.List(v) {
		matches := strings.HasPrefix(b.ID, ref) && (ref != "" || b.Purged == stack)
		switch {
		case b.Purged == "" || b.Snapshot == "" || !matches:
		case found != nil && ref != "":
			return nil, errs.Invalidf("backup %.255s is ambiguous", ref)
		case found == nil || b.Started.After(found.Started):
			found = b
		}
	}

	if found == nil {
		return nil, errs.NotFoundf("no purge has made a backup of %.255s: see 'skep backup ls --all'", cmp.Or(ref, stack))
	}
	return found, nil
}
