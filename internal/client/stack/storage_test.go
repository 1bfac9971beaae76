package stack

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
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

func TestTheVolumeOfABuiltImageGetsAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := countingDaemon{answers: map[string]any{"/images/sha256:1/json": json.RawMessage(`{"Config": {"Volumes": {"/data": {}}}}`)}}
		s := &compose.Service{Built: true}
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "app_web:1@sha256:1"}
		p := deploy.Plan{Steps: []deploy.Step{{Kind: deploy.KindService, Verb: deploy.Create, Service: s}}}
		if warnOfStorage(t.Context(), &p, d.start(t)); !strings.Contains(p.Steps[0].Warning, "VOLUME /data") {
			t.Errorf("the warning is %q", p.Steps[0].Warning)
		}
	})
}
