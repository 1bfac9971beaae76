package gateways

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// routedSwarm has the service web with a host name, and the nodes a and b.
func routedSwarm(t *testing.T) store.View {
	s := newState(t)
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web", Labels: map[string]string{labels.HTTPHost: "a.test"}}}
	s.apply(store.Services.Create(&cluster.Service{ID: "web", Spec: spec}),
		store.Nodes.Create(&cluster.Node{ID: "a"}), store.Nodes.Create(&cluster.Node{ID: "b"}))
	return s.View()
}

// reportOf returns a report of n requests for web and for a service that does not exist.
func reportOf(id uint64, n uint32, status, bucket int) feed.RequestReport {
	var r feed.Requests
	r.Classes[status/100-1], r.Durations[bucket] = n, n
	return feed.RequestReport{ID: id, Services: map[string]feed.Requests{"web": r, fmt.Sprint("unknown", id): r}}
}

func TestRequestsOfAllGatewaysAreAddedUp(t *testing.T) {
	var r requests
	v, now := routedSwarm(t), time.Date(2026, 1, 1, 12, 0, 30, 0, time.UTC)
	for _, c := range []struct {
		node   string
		age    time.Duration
		report feed.RequestReport
	}{
		{"a", 2 * time.Hour, reportOf(1, 5000, 500, 0)},
		{"a", 30 * time.Minute, reportOf(2, 900, 200, 0)},
		{"a", time.Minute, reportOf(3, 90, 200, 2)},
		{"b", 0, reportOf(3, 8, 404, 6)},
		{"b", 0, reportOf(3, 8, 404, 6)}, // the call is repeated
		{"a", 0, reportOf(4, 2, 504, len(feed.DurationBounds))},
	} {
		if err := r.add(v, c.node, c.report, now.Add(-c.age)); err != nil {
			t.Fatal(err)
		}
	}
	const ms = time.Millisecond
	want := skepapi.ServiceRequests{
		Recent: skepapi.RequestSummary{Count: 100, ClientErrors: 8, ServerErrors: 2, Median: 10 * ms, P95: 250 * ms, P99: -30 * time.Second},
		Hour:   skepapi.RequestSummary{Count: 1000, ClientErrors: 8, ServerErrors: 2, Median: ms, P95: 10 * ms, P99: 10 * ms},
	}
	if got := r.of("web", now); got == nil || *got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := r.of("web", now.Add(time.Hour)); got != nil {
		t.Errorf("an hour later: %+v", got)
	}
}

func TestTheHistoryOfRequestsIsBounded(t *testing.T) {
	var r requests
	v, now := routedSwarm(t), time.Now()
	for i := range uint64(2000) {
		if now = now.Add(10 * time.Second); i == 1000 {
			now = now.Add(-24 * time.Hour) // the clock is corrected
		}
		if err := r.add(v, "a", reportOf(i+1, 1, 200, 0), now); err != nil {
			t.Fatal(err)
		}
	}
	if len(r.byService) != 1 || len(r.byService["web"]) != 60 {
		t.Errorf("%d services, and %d minutes of web", len(r.byService), len(r.byService["web"]))
	}
	large := feed.RequestReport{ID: 1, Services: map[string]feed.Requests{}}
	for i := range feed.MaxReported + 1 {
		large.Services[fmt.Sprint(i)] = feed.Requests{}
	}
	if r.add(v, "a", large, now) == nil {
		t.Error("a report has no bound")
	}
}

func TestADeployThatServesEndsTheFailureOfAQuietSite(t *testing.T) {
	at := func(minute int) time.Time { return time.Date(2026, 1, 1, 12, minute, 0, 0, time.UTC) }
	state, site := newState(t), &Site{}
	r := requests{sites: map[string]*Site{"web": site}}
	s := &cluster.Service{ID: "web", Spec: &swarm.ServiceSpec{Mode: swarm.ServiceMode{Global: &swarm.GlobalService{}}}}
	s.Spec.Labels = map[string]string{cluster.LabelStack: "shop"}
	for minute := range 3 {
		site.Add(at(minute), cluster.RequestCounts{Requests: 5, Failed: 5})
	}
	served := &cluster.Revision{Stack: "shop", Number: 1, Applied: true}
	served.Enter(cluster.Waiting, at(3))
	served.Enter(cluster.Monitoring, at(4))
	state.apply(store.Stacks.Create(&cluster.Stack{Name: "shop", Oldest: 1, Revision: 1}), store.Revisions.Create(served))
	fails := func() bool { return r.failure(state.View(), s, "", at(9)) != "" }
	if !fails() {
		t.Error("a deploy of other services has ended the failure")
	}
	if s.UpdatedAt = at(3); fails() {
		t.Error("the site still fails after its deploy")
	}
	if site.Add(at(8), cluster.RequestCounts{Requests: 1, Failed: 1}); !fails() {
		t.Error("a failure after the deploy is ignored")
	}
}
