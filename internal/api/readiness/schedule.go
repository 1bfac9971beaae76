package readiness

import (
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Scheduled reports whether a schedule starts the tasks of a service. A deploy neither starts them nor waits for them.
// The labels of swarm-cronjob count as a schedule only if they enable it and the tasks are meant to end.
func Scheduled(spec *swarm.ServiceSpec) bool {
	on, _ := strconv.ParseBool(spec.Labels["swarm.cronjob.enable"]) // an invalid value is false
	p := spec.TaskTemplate.RestartPolicy
	ends := cluster.Job(spec) || p != nil && p.Condition != "" && p.Condition != swarm.RestartPolicyConditionAny
	return spec.Labels[labels.Schedule] != "" || on && ends && spec.Labels["swarm.cronjob.schedule"] != ""
}

// WantsTasks reports whether a service is not scaled to zero.
func WantsTasks(spec *swarm.ServiceSpec) bool {
	r := spec.Mode.Replicated
	return r == nil || r.Replicas == nil || *r.Replicas > 0
}
