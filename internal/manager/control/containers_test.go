package control

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestContainerReferenceResolvesToTask covers the references that users type for a container on any node.
func TestContainerReferenceResolvesToTask(t *testing.T) {
	s := newSwarm(t)
	web, agent := webSpec("web"), webSpec("agent")
	agent.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
	s.propose(t, store.Services.Create(&cluster.Service{ID: "svc-web", Spec: &web}), store.Services.Create(&cluster.Service{ID: "svc-agent", Spec: &agent}))
	start := time.Now()
	task := func(id, service string, slot int, desired, state cluster.State, minute int) {
		t.Helper()
		x := &cluster.Task{ID: id, ServiceID: service, SpecVersion: s.store.View().Service(service).SpecVersion, Slot: slot, NodeID: "m1", Desired: desired}
		s.propose(t, store.CreateTask(x))
		s.propose(t, store.SetStatus(id, cluster.Status{State: state, ContainerID: "c0ffee" + id, At: start.Add(time.Duration(minute) * time.Minute)}))
	}
	const running, down, failed = cluster.StateRunning, cluster.StateShutdown, cluster.StateFailed
	task("aaaaaa11", "svc-web", 1, down, failed, 0)
	task("aaaaaa12", "svc-web", 1, running, running, 1)
	task("bbbbbb21", "svc-web", 2, down, failed, 1)
	task("bbbbbb22", "svc-web", 2, down, failed, 2)
	task("cccccc31", "svc-web", 3, running, running, 0)
	task("cccccc32", "svc-web", 3, running, running, 0)
	task("dddddd41", "svc-web", 4, down, running, 0)
	task("dddddd42", "svc-web", 4, running, running, 0)
	task("eeeeee51", "svc-agent", 0, running, running, 0)
	task("ffffff91", "svc-web", 9, running, running, 0)

	for ref, want := range map[string]string{
		"web.1":             "aaaaaa12",
		"web.1.aaaaaa11":    "aaaaaa11",
		"aaaaaa11":          "aaaaaa11",
		"aaaaaa1":           "aaaaaa12", // the one that runs
		"c0ffeeaaaaaa11":    "aaaaaa11",
		"web.2":             "bbbbbb22", // the last one
		"bbbbbb":            "ambiguous: it can be web.2.bbbbbb21 or web.2.bbbbbb22",
		"web.3":             "ambiguous: it can be web.3.cccccc31 or web.3.cccccc32",
		"web.4":             "dddddd42",
		"agent.m1":          "eeeeee51",
		"agent.manager1":    "eeeeee51",
		"agent.m1.eeeeee51": "eeeeee51",
		"c0ffee":            "and 1 others",
		"aaaaa":             "No such container: aaaaa", // too short
		"web":               "No such container: web",
		"web.":              "No such container: web.",
		"web.5":             "No such container: web.5",
		"web.1.bbbbbb21":    "No such container: web.1.bbbbbb21",
		"":                  "No such container: ",
	} {
		for manager, api := range s.apis {
			got, err := api.Tasks.Container(t.Context(), ref)
			if result := fmt.Sprint(got.TaskID, err); !strings.Contains(result, want) || err == nil && (got.ID != "c0ffee"+want || got.NodeID != "m1") {
				t.Errorf("%s on %s: %+v, %v; want %s", ref, manager, got, err, want)
			}
		}
	}
	s.leader, s.lost = "", errors.New("no majority")
	if got, err := s.apis["m2"].Tasks.Container(t.Context(), "web.1"); err != nil || got.TaskID != "aaaaaa12" {
		t.Errorf("without a leader: %+v, %v", got, err)
	}
	if _, err := s.apis["m2"].Tasks.Container(t.Context(), "nosuch"); !errdefs.IsNotFound(err) {
		t.Errorf("no such container, without a leader: %v", err)
	}
}
