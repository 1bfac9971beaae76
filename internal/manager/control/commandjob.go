package control

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// CommandJob returns a one-off command that runs an entrypoint on the data of s, for the caller to store. spec is the
// present spec of s, or one that a client is permitted to give it.
func (a *Services) CommandJob(v store.View, s *cluster.Service, spec *swarm.ServiceSpec, entrypoint []string) (*cluster.Service, error) {
	spec, err := withCommand(spec, skepapi.RunRequest{})
	if err != nil {
		return nil, err
	}
	if err := (draft{Rules: a.Rules, v: v, spec: spec, self: s}).settle(); err != nil {
		return nil, err
	}

	selectData(v, s, spec, true)
	job := oneOffJob(s.ID, spec, true)
	job.Spec.TaskTemplate.ContainerSpec.Command = entrypoint
	if masks := spec.Labels[labels.StackReferences]; masks != "" { // the job has the arguments of the service
		job.Spec.Labels[labels.StackReferences] = masks
	}

	return job, nil
}
