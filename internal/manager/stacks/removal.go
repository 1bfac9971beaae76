package stacks

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Remove stops the deploys of a stack whose objects a client removes, and stores that it is removed once it has no service.
// It returns what stays.
func (a *API) Remove(ctx context.Context, c cluster.StackCall[skepapi.RemovalRequest]) (skepapi.StackInventory, error) {
	return calls.Ask(ctx, a.calls, "stack.remove", c, a.remove)
}

func (a *API) remove(ctx context.Context, c cluster.StackCall[skepapi.RemovalRequest]) (skepapi.StackInventory, error) {
	if !c.Rights.HasStack(c.Stack) { // it may own some of the services by their labels
		return skepapi.StackInventory{}, nil
	}

	unsearched := a.databases.refresh(ctx, c.Stack, c.Rights) // a node's report counts only while its tasks are known

	inventory := inventoryOf(a.calls.Store.View(), c.Stack, c.Rights)
	if c.Body.DryRun {
		return inventory, nil
	}
	if !c.Body.Volumes {
		found := databaseWarnings(a.calls.Store.View(), c.Stack)
		inventory.Warnings = slices.Concat(inventory.Warnings, found, unsearched)
	}

	err := a.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		if store.Stacks.Get(v, c.Stack) == nil {
			return nil, nil
		}

		l := removal{revisions.NewLedger(time.Now(), v, c.Stack)}
		hasServices := len(store.ServicesOf(v, c.Stack)) > 0
		switch trusted := l.Stack.CheckClient(c.Rights, "stop its deploys") == nil; {
		case trusted && hasServices:
			l.halt()
		case trusted, !hasServices && l.lostServices():
			l.markRemoved()
		}

		if c.Body.Volumes {
			l.Write(store.EditLayerDatabases(v, func(d *cluster.LayerDatabase) {
				d.Released = d.Released || d.Stack == c.Stack
			})...)
		}

		return l.Changes(), nil
	})

	return inventory, err
}

// inventoryOf describes the record of a stack, which need not exist.
func inventoryOf(v store.View, name string, rights *cluster.ClientRights) skepapi.StackInventory {
	s := store.Stacks.Get(v, name)
	if s == nil || s.IsClosed() { // the record of an isolated copy goes with its volumes
		s = &cluster.Stack{}
	}

	in := skepapi.StackInventory{
		Keys: s.AgeKey != "", Sealed: s.Seal != nil, Revisions: len(store.History(v, name)), Warnings: doorWarnings(v, name, rights),
		Settings: !s.Settings.IsZero() || s.Maintenance != nil || s.Values.Backup != "",
	}

	if s.Follow != nil {
		in.Source = s.Follow.URL
	}
	if s.Preview != nil {
		in.PreviewOf = s.Preview.Of
	}

	for _, values := range []cluster.StackValues{s.Values, s.PreviewValues} {
		in.Values = slices.AppendSeq(in.Values, maps.Keys(values.Variables))
		in.Values = slices.AppendSeq(in.Values, maps.Keys(values.Secrets))
		in.Values = slices.AppendSeq(in.Values, maps.Keys(values.Logins))
	}
	slices.Sort(in.Values)
	in.Values = slices.Compact(in.Values)

	in.HostNames = ownHostNames(s)
	for _, added := range s.Settings.HostNames {
		in.HostNames = append(in.HostNames, added.Name)
	}
	slices.Sort(in.HostNames)
	in.HostNames = slices.Compact(in.HostNames)

	for _, o := range store.LocalVolumes.List(v) {
		if slices.ContainsFunc(o.Copies, func(c cluster.VolumeCopy) bool { return c.Labels[cluster.LabelStack] == name }) {
			in.Volumes++
		}
	}

	for preview, of := range store.Previews(v).Of {
		if of == name {
			in.Previews = append(in.Previews, preview)
		}
	}
	slices.Sort(in.Previews)

	return in
}

// ownHostNames returns the host names in the seal and the site of a stack.
func ownHostNames(s *cluster.Stack) (names []string) {
	if s.Seal != nil {
		names = slices.Clone(s.Seal.HostNames)
	}
	if host := s.Values.Site.HostName; host != "" && !slices.Contains(names, host) {
		names = append(names, host)
	}

	return names
}

// Removals lists the stacks that are removed or have a purge. It also answers without a leader.
func (a *API) Removals(ctx context.Context, c cluster.StackCall[struct{}]) ([]skepapi.RemovedStack, error) {
	return calls.Ask(ctx, a.calls, "stack.removals", c, a.removals)
}

func (a *API) removals(_ context.Context, c cluster.StackCall[struct{}]) ([]skepapi.RemovedStack, error) {
	all := []skepapi.RemovedStack{}

	for _, s := range store.Stacks.List(a.calls.Store.View()) {
		if !c.Rights.HasStack(s.Name) || !s.IsRemoved() && s.Purge == nil {
			continue
		}

		shown := skepapi.RemovedStack{Name: s.Name, Removed: s.Removed, Purging: s.Purge.Active()}
		if s.Purge != nil && c.Rights == nil { // the error may have the address of a backup target
			shown.Err = cmp.Or(s.Purge.Err, s.RemovalErr)
		}
		all = append(all, shown)
	}

	return all, nil
}

// removal is the ledger of a stack that loses its services or is purged.
type removal struct{ *revisions.Ledger }

// lostServices reports whether a stack without services has been removed, rather than not deployed yet.
func (l removal) lostServices() bool {
	lacksContent := func(r *cluster.Revision) bool {
		return r.ConfigID != "" && store.Configs.Get(l.View, r.ConfigID) == nil
	}
	if newest := l.History.Find(func(r *cluster.Revision) bool { return r.ConfigID != "" }); lacksContent(newest) {
		return true
	}

	hadServices := slices.ContainsFunc(l.History, func(r *cluster.Revision) bool {
		return r.HasServed() || slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool { return w.Done })
	})

	return hadServices && !l.History.Current().Phase.UnderWay()
}

// halt pauses following, and ends the revisions that could still create a service.
func (l removal) halt() {
	if f := l.Stack.Follow; f != nil && !f.Paused && !f.Draft {
		l.Stack.Follow = new(*f)
		l.Stack.Follow.Paused = true
	}

	l.Halt("the stack was removed")
}

// markRemoved halts a stack without services, and frees its host names. A preview keeps its own, and returns with the next
// commit of its branch. A draft has nothing to remove.
func (l removal) markRemoved() {
	l.halt()

	isDraft := l.Stack.Follow != nil && l.Stack.Follow.Draft
	if l.Stack.Preview == nil && !isDraft && !l.Stack.IsRemoved() {
		l.Stack.Removed = l.Now
	}
}

// takeBack ends the removal of a stack that gets services again. Its seal and its site keep the host names that are
// still free, and it returns the others. Added names stay in the settings, and a plan skips those that are taken.
func (l removal) takeBack() (lost []string) {
	s := l.Stack
	if !s.Purge.Active() {
		s.Purge = nil
	}
	if !s.IsRemoved() {
		return nil
	}

	before := ownHostNames(s)
	free := seal.FreeHostNames(l.View, s.Name, before)
	isLost := func(name string) bool { return !slices.Contains(free, name) }

	s.Values.Site = freeSite(l.View, s)
	if s.Seal != nil {
		kept := slices.DeleteFunc(slices.Clone(s.Seal.HostNames), isLost)

		// The site keeps its name if another stack has only a different part of the wildcard that covered it.
		if host := s.Values.Site.HostName; host != "" && s.Seal.HasHostName(host) && !cluster.CoversHostName(kept, host) {
			kept = append(kept, host)
		}

		s.Seal = new(*s.Seal)
		s.Seal.HostNames = kept
	}
	s.Removed = time.Time{}

	return slices.DeleteFunc(before, func(name string) bool { return !isLost(name) })
}

// freeSite returns the site of a stack. If another stack has taken its host name since it was removed, an added name takes
// the place of that, or else it has no site.
func freeSite(v store.View, s *cluster.Stack) cluster.StackSite {
	site := s.Values.Site
	if !s.IsRemoved() || site.HostName == "" || len(seal.FreeHostNames(v, s.Name, []string{site.HostName})) > 0 {
		return site
	}

	site.HostName = nextOwnName(v, s)
	if site.HostName == "" {
		return cluster.StackSite{}
	}

	return site
}

// planRemoval returns the writes that advance the purge of a stack, and that follow its services, however those are removed
// or created.
func planRemoval(now time.Time, v store.View, s *cluster.Stack, hasServices bool) []store.Change {
	if s.IsRemoved() != hasServices && !s.Purge.Active() {
		return nil
	}

	l := removal{revisions.NewLedger(now, v, s.Name)}
	switch {
	case s.IsRemoved() && hasServices:
		l.takeBack()
	case !s.IsRemoved() && !hasServices && s.Preview == nil && l.lostServices():
		l.markRemoved()
	}
	l.advancePurge()

	return l.Changes()
}
