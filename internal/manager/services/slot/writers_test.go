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
		if _, _, waits := slot.Twin(s.View(), later, nil, s.View().Services()); waits != (name == "nothing") {
			t.Errorf("%s differs: waits is %v", name, waits)
		}
	}
}

func TestServicesOfOneSlowDeployRunSideBySide(t *testing.T) {
	for name, c := range map[string]struct {
		started, ended time.Duration // since the first service was created; if ended is zero, the deploy is pending
		waits          bool
	}{
		"a pending deploy has created both": {-time.Second, 0, false},
		"a past deploy has created both":    {-time.Second, time.Hour, false},
		"it has created only the first":     {-time.Second, time.Second, true},
		"it has created only the second":    {time.Second, 0, true},
	} {
		s := volumetest.New(t, "a")
		s.AddService("shop_web", 1, []string{"shop_data"}, labels.KeepData+"=true")
		first := s.View().Service("shop_web")
		r := &cluster.Revision{Stack: "shop", Applied: true}
		r.Enter(cluster.Building, first.CreatedAt.Add(-time.Hour))
		r.Enter(cluster.Waiting, first.CreatedAt.Add(c.started))
		if c.ended != 0 {
			r.Enter(cluster.Served, first.CreatedAt.Add(c.ended))
		}
		spec := *first.Spec
		spec.Name = "shop_worker"
		second := &cluster.Service{Spec: &spec, Meta: cluster.Meta{CreatedAt: first.CreatedAt.Add(time.Minute)}}
		if _, _, waits := slot.Twin(s.View(), second, cluster.History{r}, s.View().Services()); waits != c.waits {
			t.Errorf("%s: waits is %v", name, waits)
		}
	}
}
