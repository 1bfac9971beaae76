package agent

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// CheckTask returns the errors with which every node would reject a task. Managers call it, so that they refuse
// such a spec before an update stops a task.
func CheckTask(t *swarm.TaskSpec) []error {
	if t.ContainerSpec == nil {
		return nil
	}
	task, cs := *t, *t.ContainerSpec
	task.ContainerSpec, cs.Mounts = &cs, nil // hostConfig would expand their templates
	wanted := &nodeapi.WantedTask{Spec: &task}
	host, err := hostConfig(wanted, templateDataOf(wanted, &swarm.NodeDescription{}))
	if err != nil {
		return []error{err}
	}
	// Skip the mounts whose source or target only the node knows: cluster volumes, and those that begin with a template.
	host.Mounts = slices.DeleteFunc(slices.Clone(t.ContainerSpec.Mounts), func(m mount.Mount) bool {
		return m.Type == mount.TypeCluster || strings.HasPrefix(m.Source, "{{") || strings.HasPrefix(m.Target, "{{")
	})
	return spec.InvalidOnAnyHost(&container.Config{Env: cs.Env, WorkingDir: cs.Dir, StopSignal: cs.StopSignal}, host)
}
