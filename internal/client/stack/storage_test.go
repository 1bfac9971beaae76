package stack

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/skepapi"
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
		p := creationOf(s)
		p.api = d.start(t)
		if warnOfStorage(t.Context(), p); !strings.Contains(p.Steps[0].Warning, "VOLUME /data") {
			t.Errorf("the warning is %q", p.Steps[0].Warning)
		}
	})
}

// creationOf returns the deployment that creates a service in the stack app.
func creationOf(s *compose.Service) *Deployment {
	steps := []skepapi.PlanStep{{Verb: skepapi.Create, Kind: skepapi.KindService, Name: s.Spec.Name}}
	return &Deployment{Plan: skepapi.Plan{Stack: "app", Steps: steps}, Want: &compose.Stack{Name: "app", Services: []compose.Service{*s}}}
}
