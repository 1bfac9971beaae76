package gateways

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestOutagesAreShownWhileTheyHold(t *testing.T) {
	s := newState(t)
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web", Labels: map[string]string{labels.HTTPHost: "a.test"}}}
	s.apply(store.Services.Create(&cluster.Service{ID: "web", Spec: spec}),
		store.Nodes.Create(&cluster.Node{ID: "n", Description: &swarm.NodeDescription{Hostname: "one"}}))
	version := store.Services.Get(s.View(), "web").SpecVersion
	s.apply(store.CreateTask(&cluster.Task{ID: "t", ServiceID: "web", SpecVersion: version, NodeID: "n", Desired: cluster.StateRunning}))
	var a API
	for _, c := range []struct {
		outage feed.Outage
		age    time.Duration
		want   string
	}{
		{feed.Outage{Service: "web", Task: "t", Port: 80, Refused: true}, 0, "refuse connections on port 80"},
		{feed.Outage{Service: "web", Task: "t", Port: 80}, 0, "do not answer the gateway of node one"},
		{feed.Outage{Service: "web", Task: "t", Port: 80, Check: "status\n500"}, 0, `health check on node one: "status\n500"`},
		{feed.Outage{Service: "web", Task: "t", Port: 80}, 2 * feed.OutageTime, ""},
		{feed.Outage{Service: "web", Task: "t", Port: 3000}, 0, ""},
		{feed.Outage{Service: "web", Task: "replaced", Port: 80}, 0, ""},
	} {
		if err := a.outages.put("n", []feed.Outage{c.outage}, time.Now().Add(-c.age)); err != nil {
			t.Fatal(err)
		}
		v := s.View()
		if got := strings.Join(a.backendProblems(v, store.Services.Get(v, "web"), nil), "\n"); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
	if a.outages.put("n", make([]feed.Outage, feed.MaxOutages+1), time.Now()) == nil {
		t.Error("a report has no bound")
	}
}
