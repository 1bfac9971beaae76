package stacks

import (
	"cmp"
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Settings returns the host names and replicas of a stack. Another client's stack looks like one without any.
func (a *API) Settings(ctx context.Context, c cluster.StackCall[struct{}]) (skepapi.StackSettings, error) {
	return calls.Ask(ctx, a.calls, "stack.settings", c, a.settings)
}

func (a *API) settings(_ context.Context, c cluster.StackCall[struct{}]) (out skepapi.StackSettings, _ error) {
	v := a.calls.Store.View()
	record, err := RecordOf(v, c.Stack)
	if err != nil || !c.Rights.HasStack(c.Stack) {
		return out, err
	}

	out.HostNames, out.MainHostName = hostNameStatus(v, record, c.Rights), record.Settings.MainHostName
	out.Replicas = map[string]uint64{}
	for _, r := range record.Settings.Replicas {
		out.Replicas[r.Service] = r.Replicas
	}

	return out, nil
}

// hostNameStatus returns skepapi.StackSettings.HostNames.
func hostNameStatus(v store.View, record *cluster.Stack, rights *cluster.ClientRights) (all []skepapi.HostName) {
	var specs []*swarm.ServiceSpec
	var served []labels.HostPath
	holders := map[string]string{}
	for _, s := range store.OwnServices(v, record.Name, rights) {
		specs = append(specs, s.Spec)
		for _, claim := range plan.ClaimsIn(s.Spec) {
			served, holders[claim.String()] = append(served, claim), s.Spec.Name
		}
	}

	sites := plan.NewSites(specs)
	sites.Serve(record, hostNameObstacle(v, record, rights))

	listed := map[string]bool{"": true}
	list := func(name string, origin skepapi.HostNameOrigin) {
		h := skepapi.HostName{Name: name, Origin: origin, Service: holders[name]}
		switch {
		case h.Service != "":
		case len(specs) == 0:
			h.Problem = "the stack has no services"
		case origin == skepapi.OwnHostName && routesHost(specs, name) != "":
			h.Service = routesHost(specs, name)
		case sites.Skipped[name] == "", sites.Skipped[name] == plan.NoSite && record.Values.Site.HostName != "":
			h.Problem = "it waits for the next deploy"
		default:
			h.Problem = sites.Skipped[name]
		}

		if !listed[name] {
			all, listed[name] = append(all, h), true
		}
	}

	list(record.Values.Site.HostName, skepapi.OwnHostName)
	for _, h := range record.Settings.HostNames {
		list(h.Name, skepapi.AddedHostName)
	}
	for _, claim := range served {
		if followsAlias := claim.Path != "" && record.Settings.HasHostName(claim.Host); !followsAlias {
			list(claim.String(), skepapi.FileHostName)
		}
	}

	return all
}

// routesHost returns the name of a service that has a router for a host name, or "".
func routesHost(specs []*swarm.ServiceSpec, host string) string {
	for _, spec := range specs {
		if slices.Contains(route.Parse(spec.Name, spec.Labels).Hosts(), host) {
			return spec.Name
		}
	}

	return ""
}

// SetSettings changes the host names of a stack in its record and at its services, and returns its settings.
func (a *API) SetSettings(ctx context.Context, c cluster.StackCall[skepapi.SettingsChange]) (skepapi.StackSettings, error) {
	return calls.Ask(ctx, a.calls, "stack.settings.set", c, a.setSettings)
}

func (a *API) setSettings(ctx context.Context, c cluster.StackCall[skepapi.SettingsChange]) (skepapi.StackSettings, error) {
	err := a.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		record, err := RecordOf(v, c.Stack)
		if err != nil {
			return nil, err
		}
		if err := checkSettable(v, record, c.Rights); err != nil {
			return nil, err
		}

		e := a.newHostNameEdit(v, record, c.Rights)
		if err := e.apply(c.Body); err != nil {
			return nil, err
		}

		return append([]store.Change{store.PutStack(v, record)}, e.changes()...), nil
	})
	if err != nil {
		return skepapi.StackSettings{}, err
	}

	return a.settings(ctx, cluster.StackCall[struct{}]{Stack: c.Stack, Rights: c.Rights})
}

// checkSettable returns an error if a client cannot change the host names of a stack now.
func checkSettable(v store.View, record *cluster.Stack, rights *cluster.ClientRights) error {
	if err := record.CheckClient(rights, "change its host names"); err != nil {
		return err
	}

	switch {
	case record.Preview != nil:
		return errs.Conflictf("the stack %s is a preview, which gets its host name from its branch", record.Name)
	case record.Ending():
		return record.ErrRemoving()
	}

	return nil
}

// editValues is Edit for a change of the values. If that is one of the stack's own host name, it also writes the services.
func (a *API) editValues(ctx context.Context, name string, rights *cluster.ClientRights, f func(store.View, *cluster.Stack) error) error {
	return a.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		record, err := RecordOf(v, name)
		if err != nil {
			return nil, err
		}
		if record.Purge.Active() { // its backup would lack the change
			return nil, record.ErrRemoving()
		}

		former := record.Values.Site.HostName
		if err := f(v, record); err != nil {
			return nil, err
		}

		services := a.serveOwnName(v, record, former, rights)

		return append([]store.Change{store.PutStack(v, record)}, services...), nil
	})
}

// serveOwnName returns the writes that give the site of a stack its own host name, after that has changed from former. A
// name of the live content stays until the next deploy, since the tasks may know only that one.
func (a *API) serveOwnName(v store.View, record *cluster.Stack, former string, rights *cluster.ClientRights) []store.Change {
	own := record.Values.Site.HostName
	if own == former {
		return nil
	}

	e := a.newHostNameEdit(v, record, rights)
	if e.guardedByRouter(e.sites.OnlyHost(record)) != "" {
		return nil
	}

	if former != "" && !record.Settings.HasHostName(former) {
		if !e.files.HasHost(former) {
			e.withdraw(labels.HostPath{Host: former})
		}

		if record.Settings.MainHostName == former {
			record.Settings.MainHostName = own
			e.removals = append(e.removals, func(s *plan.Sites) { s.EndRedirects(former) })
		}
	}

	return e.changes()
}

// keepSettings implements control.Services.KeepSettings. It stores the host names and replicas of a service that a
// revision has deployed, unless they are for its files to say.
func (a *API) keepSettings(v store.View, old, next *swarm.ServiceSpec, rollback bool) ([]store.Change, error) {
	stored := store.Stacks.Get(v, old.Labels[cluster.LabelStack])
	if stored == nil || next.Labels[cluster.LabelStack] != stored.Name {
		return nil, nil
	}

	deployed := a.Revisions.DeployedService(v, stored, old.Name)
	if deployed == nil {
		return nil, nil
	}

	record := *stored
	keepReplicas(&record.Settings, deployed, old, next)
	keepHostNames(&record, deployed, old, next, rollback)

	switch count := len(record.Settings.HostNames); {
	case count > cluster.MaxAddedHostNames && count > len(stored.Settings.HostNames):
		return nil, errTooManyNames
	case store.Equal(record.Settings, stored.Settings):
		return nil, nil
	}

	return []store.Change{store.Stacks.Update(&record)}, nil
}

// keepReplicas stores a changed number of replicas.
func keepReplicas(settings *cluster.StackSettings, deployed *compose.Service, old, next *swarm.ServiceSpec) {
	replicas := cmp.Or(next.Mode.Replicated, &swarm.ReplicatedService{}).Replicas
	scaledByHand := plan.Scalable(deployed) && next.Labels[labels.Scale] == ""
	if replicas == nil || store.Equal(old.Mode, next.Mode) || !scaledByHand {
		return
	}

	ref := plan.RefTo(&deployed.Spec)
	settings.Replicas = slices.DeleteFunc(slices.Clone(settings.Replicas), func(r cluster.ServiceReplicas) bool {
		return r.Service == ref.Service || r.Site != "" && r.Site == ref.Site
	})

	if *replicas != deployed.DefaultReplicas() {
		all := append(settings.Replicas, cluster.ServiceReplicas{ServiceRef: ref, Replicas: *replicas})
		settings.Replicas = all[max(0, len(all)-cluster.MaxServiceReplicas):] // the oldest are of services that are gone
	}
}

// keepHostNames stores the names that a service gets, and forgets those that it loses. What a rollback brings back may
// be from former files, and is not stored.
func keepHostNames(record *cluster.Stack, deployed *compose.Service, old, next *swarm.ServiceSpec, rollback bool) {
	settings := &record.Settings
	before, after, inFiles := plan.ClaimsIn(old), plan.ClaimsIn(next), plan.ClaimsIn(&deployed.Spec)
	ref := plan.RefTo(&deployed.Spec)

	for _, claim := range before {
		if !slices.Contains(after, claim) {
			settings.RemoveHostName(claim.String())
		}
	}

	for _, claim := range after {
		name := claim.String()
		known := slices.Contains(before, claim) || slices.Contains(inFiles, claim) || name == record.Values.Site.HostName
		if !known && !rollback {
			settings.RemoveHostName(name)
			settings.HostNames = append(settings.HostNames, cluster.AddedHostName{Name: name, ServiceRef: ref})
		}
	}

	if main := settings.MainHostName; old.Labels[labels.HTTPMainHost] == main && next.Labels[labels.HTTPMainHost] == "" {
		settings.MainHostName = ""
	}
}
