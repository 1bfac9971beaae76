package cron

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestADrillStartsNoRun(t *testing.T) {
	s := volumetest.New(t, "a")
	spec := &swarm.ServiceSpec{Mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}}
	spec.Name, spec.Labels = "invoices", map[string]string{labels.Schedule: "@hourly"}
	c := *s.View().Cluster()
	c.Drill = true
	s.Write(store.PutCluster(&c), store.Services.Create(&cluster.Service{ID: "invoices", Spec: spec}))
	for hours := range 3 {
		todo, _ := Plan(time.Now().Add(time.Duration(hours)*time.Hour), s.View(), nil)
		for _, group := range todo {
			s.Write(group...)
		}
	}
	if !slot.Idle(s.View().Service("invoices")) {
		t.Error("the job has run")
	}
}
