package stack

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

func TestTheSocketOfAnyNodeGetsAWarning(t *testing.T) {
	spec := swarm.ServiceSpec{Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: []mount.Mount{{Type: mount.TypeBind, Source: "/var/run/docker.sock"}}}
	if roamingSocket(&spec) == "" {
		t.Error("no warning without a constraint")
	}
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==manager"}}
	if got := roamingSocket(&spec); got != "" {
		t.Errorf("with a constraint: %s", got)
	}
}
