package revisions

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// PendingValues returns those of a stack's values that its live revision does not run with, and whether it has one.
func (a *API) PendingValues(v store.View, s *cluster.Stack, stored cluster.StackValues) ([]skepapi.PendingValue, bool) {
	config := store.Configs.Get(v, store.History(v, s.Name).Live().ConfigID)
	if config == nil || a.contents.get(config) == nil {
		return nil, false
	}

	usage := revision.UsageOf(a.contents.get(config).Stack)
	all := slices.Concat(pendingVariables(usage, stored, s.Running), pendingSecrets(usage, stored, s.Running))
	for i, p := range all {
		if p.Reason == skepapi.NotApplied && slices.Contains(s.Undone, p.Name) {
			all[i].Reason = skepapi.Undone
		}
	}

	return append(all, pendingSettings(store.ServicesOf(v, s.Name), stored)...), true
}

func pendingVariables(usage revision.Usage, stored cluster.StackValues, running cluster.BoundValues) (all []skepapi.PendingValue) {
	values := stored.AllVariables()
	changed := differing(running.AllVariables(), values)

	for _, name := range slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Clone(changed), maps.Keys(values))))) {
		p := skepapi.PendingValue{Kind: skepapi.KindVariable, Name: name}
		value := values[name]
		_, isVariable := stored.Variables[name]

		switch {
		case !usage.Uses(name) && isVariable && !strings.HasPrefix(name, "COMPOSE_"):
			p.Reason = skepapi.Unused
		case !usage.Uses(name):
			continue
		case usage.IsStale(name, value):
			p.Reason = skepapi.NeedsDeploy
		case usage.IsFixed(name), !slices.Contains(changed, name):
			continue
		case usage.CanBind(name, value):
			p.Reason = skepapi.NotApplied
		default:
			p.Reason = skepapi.NeedsDeploy
		}
		all = append(all, p)
	}

	return all
}

func pendingSecrets(usage revision.Usage, stored cluster.StackValues, running cluster.BoundValues) (all []skepapi.PendingValue) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(stored.Secrets)), maps.Keys(running.Secrets))

	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		p := skepapi.PendingValue{Kind: skepapi.KindStoredSecret, Name: key}
		data, isStored := stored.Secrets[key]

		switch {
		case !usage.UsesSecret(key) && isStored:
			p.Reason = skepapi.Unused
		case !usage.UsesSecret(key), bytes.Equal(data, running.Secrets[key].Data):
			continue
		case isStored:
			p.Reason = skepapi.NotApplied
		default:
			p.Reason = skepapi.NeedsDeploy
		}
		all = append(all, p)
	}

	return all
}

// pendingSettings returns the host name and the schedule of backups if no service has them.
func pendingSettings(services []*cluster.Service, stored cluster.StackValues) (all []skepapi.PendingValue) {
	servesHost := func(s *cluster.Service) bool {
		return route.Meant(s.Spec.Labels) && slices.Contains(route.Parse(s.Spec.Name, s.Spec.Labels).Hosts(), stored.Site.HostName)
	}
	if stored.Site.HostName != "" && !slices.ContainsFunc(services, servesHost) {
		all = append(all, skepapi.PendingValue{Kind: skepapi.KindHostName, Reason: skepapi.NeedsDeploy})
	}

	hasSchedule := func(s *cluster.Service) bool { return s.Spec.Labels[labels.Backup] == stored.Backup }
	if stored.Backup != "" && !slices.ContainsFunc(services, hasSchedule) {
		all = append(all, skepapi.PendingValue{Kind: skepapi.KindBackup, Reason: skepapi.NeedsDeploy})
	}

	return all
}
