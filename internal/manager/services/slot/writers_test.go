package slot_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestOnlyTheSameProgramOnTheSameFilesWaits(t *testing.T) {
	s := volumetest.New(t, "a")
	s.AddService("web", 1, []string{"data"}, labels.KeepData+"=true")
	for name, change := range map[string]func(*swarm.ContainerSpec){
		"nothing":  func(*swarm.ContainerSpec) {},
		"command":  func(c *swarm.ContainerSpec) { c.Args = []string{"work"} },
		"variable": func(c *swarm.ContainerSpec) { c.Env = []string{"ROLE=worker"} },
		"subpath":  func(c *swarm.ContainerSpec) { c.Mounts[0].VolumeOptions = &mount.VolumeOptions{Subpath: "two"} },
	} {
		spec := *s.View().Service("web").Spec
		spec.Name, spec.TaskTemplate.ContainerSpec = "worker", volumetest.Mounts("data")
		change(spec.TaskTemplate.ContainerSpec)
		later := &cluster.Service{Spec: &spec, Meta: cluster.Meta{CreatedAt: time.Now().Add(time.Minute)}}
		if _, _, waits := slot.Twin(s.View(), later, s.View().Services()); waits != (name == "nothing") {
			t.Errorf("%s differs: waits is %v", name, waits)
		}
	}
}
