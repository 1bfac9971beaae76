package migrations

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// adoptSettings stores the host names and replicas that were set by hand under an earlier release, so that the next deploy
// keeps them.
func adoptSettings(stacks []*keptStack) (todo reconcile.Todo) {
	for _, k := range stacks {
		record := *k.Stack
		record.Settings.HostNames, record.Settings.Replicas = slices.Clone(k.Settings.HostNames), slices.Clone(k.Settings.Replicas)

		for _, s := range k.services() {
			if deployed := k.deployedAs(s); len(deployed) > 0 {
				adoptHostNames(&record, s.Spec, deployed)
				adoptReplicas(&record.Settings, s.Spec, deployed)
			}
		}

		if !store.Equal(record.Settings, k.Settings) {
			todo.Add(store.Stacks.Update(&record))
		}
	}

	return todo
}

// deployedAs returns the forms from the files that a service may run, the newest first. These are several if it was rolled
// back, or if the last deploy may not have reached it.
func (k *keptStack) deployedAs(s *cluster.Service) (all []*compose.Service) {
	rolledBack := s.Update != nil && strings.HasPrefix(string(s.Update.State), "rollback")

	for _, r := range slices.Backward(k.history) {
		deployed := k.content(r).Service(s.Spec.Name)
		if deployed == nil || !r.Applied {
			continue
		}

		alone := &compose.Stack{Name: k.Name, Services: []compose.Service{*deployed}}
		all = append(all, &revision.Bind(alone, k.Running, &revision.State{}).Services[0])
		if r.Phase.Serves() && !rolledBack {
			break
		}
	}

	return all
}

func adoptHostNames(record *cluster.Stack, present *swarm.ServiceSpec, deployed []*compose.Service) {
	settings := &record.Settings

	for _, claim := range plan.ClaimsIn(present) {
		name := claim.String()
		inFiles := slices.ContainsFunc(deployed, func(s *compose.Service) bool { return slices.Contains(plan.ClaimsIn(&s.Spec), claim) })
		known := inFiles || name == record.Values.Site.HostName || settings.HasHostName(name)

		if !known && len(settings.HostNames) < cluster.MaxAddedHostNames {
			settings.HostNames = append(settings.HostNames, cluster.AddedHostName{Name: name, ServiceRef: plan.RefTo(&deployed[0].Spec)})
		}
	}
}

func adoptReplicas(settings *cluster.StackSettings, present *swarm.ServiceSpec, deployed []*compose.Service) {
	replicas := replicasOf(present)
	byRestore := replicas == 0 && len(deployed) > 1 // an interrupted rollback with data may have stopped it
	if byRestore || !plan.Scalable(deployed[0]) || present.Labels[labels.Scale] != "" {
		return
	}

	inFiles := slices.ContainsFunc(deployed, func(s *compose.Service) bool { return replicasOf(&s.Spec) == replicas })
	known := slices.ContainsFunc(settings.Replicas, func(r cluster.ServiceReplicas) bool { return r.Service == present.Name })
	if !inFiles && !known && len(settings.Replicas) < cluster.MaxServiceReplicas {
		settings.Replicas = append(settings.Replicas, cluster.ServiceReplicas{ServiceRef: plan.RefTo(&deployed[0].Spec), Replicas: replicas})
	}
}

// replicasOf returns the replicas of a spec, or 1 if it names none.
func replicasOf(spec *swarm.ServiceSpec) uint64 {
	return *cmp.Or(cmp.Or(spec.Mode.Replicated, &swarm.ReplicatedService{}).Replicas, new(uint64(1)))
}
