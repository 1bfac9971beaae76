package writer

import (
	"cmp"
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// deploy returns the field deploy of a service.
func deploy(spec swarm.ServiceSpec) (m mapping) {
	switch mode := spec.Mode; {
	case mode.Global != nil:
		m.put("mode", "global")
	case mode.GlobalJob != nil:
		m.put("mode", "global-job")
	case mode.ReplicatedJob != nil:
		m.put("mode", "replicated-job")
		m.set("replicas", cmp.Or(mode.ReplicatedJob.TotalCompletions, mode.ReplicatedJob.MaxConcurrent))
	default:
		if spec.Labels[labels.Schedule] != "" { // without a mode it would become a job
			m.put("mode", "replicated")
		}
		m.set("replicas", cmp.Or(mode.Replicated, &swarm.ReplicatedService{}).Replicas)
	}
	if e := spec.EndpointSpec; e != nil && e.Mode != swarm.ResolutionModeVIP {
		m.set("endpoint_mode", e.Mode)
	}
	m.set("labels", pairs(serviceLabels(spec.Labels)))
	m.set("placement", placement(cmp.Or(spec.TaskTemplate.Placement, &swarm.Placement{})))
	m.set("resources", resources(cmp.Or(spec.TaskTemplate.Resources, &swarm.ResourceRequirements{})))
	if p := spec.TaskTemplate.RestartPolicy; p != nil {
		m.set("restart_policy", present(
			field{"condition", p.Condition}, field{"delay", p.Delay}, field{"max_attempts", p.MaxAttempts},
			field{"window", p.Window},
		))
	}
	if !compose.Job(&spec) {
		m.set("update_config", update(spec.UpdateConfig))
		m.set("rollback_config", update(spec.RollbackConfig))
	}
	return m
}

// serviceLabels returns the labels of a service without those that a deploy or a manager sets.
func serviceLabels(all map[string]string) map[string]string {
	all = userLabels(all)
	if labels.Parse(all).Middlewares.Private() {
		delete(all, labels.Middlewares)
	}
	return all
}

func placement(p *swarm.Placement) mapping {
	var preferences []mapping
	for _, x := range p.Preferences {
		if x.Spread != nil {
			preferences = append(preferences, mapping{{"spread", x.Spread.SpreadDescriptor}})
		}
	}
	return present(field{"constraints", p.Constraints}, field{"preferences", preferences},
		field{"max_replicas_per_node", p.MaxReplicas})
}

func resources(r *swarm.ResourceRequirements) mapping {
	limits, reserved := cmp.Or(r.Limits, &swarm.Limit{}), cmp.Or(r.Reservations, &swarm.Resources{})
	var generic []mapping
	for _, g := range reserved.GenericResources {
		if d := g.DiscreteResourceSpec; d != nil {
			generic = append(generic, mapping{{"discrete_resource_spec", mapping{{"kind", d.Kind}, {"value", d.Value}}}})
		}
	}
	return present(
		field{"limits", present(field{"cpus", cpus(limits.NanoCPUs)}, field{"memory", size(limits.MemoryBytes)},
			field{"pids", limits.Pids})},
		field{"reservations", present(
			field{"cpus", cpus(reserved.NanoCPUs)}, field{"memory", size(reserved.MemoryBytes)},
			field{"generic_resources", generic},
		)},
	)
}

// memoryAndSwap returns memswap_limit, or "" if there is none.
func memoryAndSwap(r *swarm.ResourceRequirements) string {
	switch {
	case r == nil || r.SwapBytes == nil:
		return ""
	case *r.SwapBytes < 0:
		return "-1"
	case r.Limits == nil || r.Limits.MemoryBytes == 0:
		return ""
	}
	return size(r.Limits.MemoryBytes + *r.SwapBytes)
}

// cpus returns billionths as a decimal number, or "" for zero.
func cpus(nano int64) string {
	if nano == 0 {
		return ""
	}
	return strconv.FormatFloat(float64(nano)/1e9, 'f', -1, 64)
}

// size returns bytes in the largest unit that is exact, or "" for zero.
func size(n int64) string {
	if n == 0 {
		return ""
	}
	units := []string{"", "K", "M", "G"}
	for n%1024 == 0 && len(units) > 1 {
		n, units = n/1024, units[1:]
	}
	return strconv.FormatInt(n, 10) + units[0]
}

func update(u *swarm.UpdateConfig) mapping {
	if u == nil {
		return nil
	}
	return present(
		field{"parallelism", &u.Parallelism}, field{"delay", u.Delay}, field{"order", u.Order}, field{"monitor", u.Monitor},
		field{"failure_action", u.FailureAction}, field{"max_failure_ratio", u.MaxFailureRatio},
	)
}
