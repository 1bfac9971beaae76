package gateways

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// withGateways returns a swarm of n nodes that run the gateway. Each node and its task have their number as id.
func withGateways(t *testing.T, n int) (*API, store.View) {
	s := newState(t)
	s.apply(store.Services.Create(&cluster.Service{ID: "gateway", Spec: &swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: cluster.GatewayService, Labels: map[string]string{
			labels.Gateway: "true", "traefik.enable": "true", "traefik.http.routers.all.rule": "PathPrefix(`/`)",
			"traefik.http.routers.all.middlewares": "up", "traefik.http.middlewares.up.redirectscheme.scheme": "https",
		}},
		Mode:         swarm.ServiceMode{Global: &swarm.GlobalService{}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Env: []string{`SKEP_GATEWAY={"HTTPPort":80,"HTTPSPort":443}`}}},
	}}))
	for i := range n {
		id := fmt.Sprint(i)
		s.apply(store.Nodes.Create(&cluster.Node{ID: id, DataAddr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), Status: cluster.NodeStatus{State: swarm.NodeStateReady}}),
			store.CreateTask(&cluster.Task{ID: id, ServiceID: "gateway", SpecVersion: s.View().Gateway().SpecVersion, NodeID: id, Desired: cluster.StateRunning}),
			store.SetStatus(id, cluster.Status{State: cluster.StateRunning, Serving: true}))
	}
	return New(calls.New(s.Store, nil, nil), nil), s.View()
}

func TestChecksGrowLinearlyAndCoverEveryPort(t *testing.T) {
	for _, n := range []int{2, 3, 20, 200} {
		_, v := withGateways(t, n)
		checkers := map[check]int{}
		for _, node := range v.Nodes() {
			for _, c := range checksOf(v, node.ID) {
				checkers[c]++
			}
		}
		if len(checkers) != 2*n {
			t.Errorf("%d nodes: %d ports are checked", n, len(checkers))
		}
		for c, count := range checkers {
			if count != min(2, n-1) {
				t.Fatalf("%d nodes: %d check %v", n, count, c.Addr)
			}
		}
	}
}

func TestAPortIsClosedIfAllItsChecksFail(t *testing.T) {
	s := newPublicSwarm(t, 4)
	for _, step := range []struct {
		node   string
		failed bool
		want   skepapi.GatewayState
	}{
		{"3", true, skepapi.GatewayRunning}, // it was not asked
		{"0", true, skepapi.GatewayRunning}, // it has never reached the port
		{"1", false, skepapi.GatewayRunning},
		{"0", false, skepapi.GatewayRunning}, {"1", true, skepapi.GatewayRunning},
		{"0", true, skepapi.GatewayFailed}, {"1", false, skepapi.GatewayRunning},
	} {
		port := netip.MustParseAddrPort("10.0.0.2:443")
		results := []feed.Check{{Task: "2", Addr: port, Kind: feed.CheckPort, Failed: step.failed}}
		_, err := s.api.checks(t.Context(), nodeapi.GatewayCall[[]feed.Check]{Node: step.node, Body: results})
		if got := s.api.gatewayNodes(s.View(), nil, time.Now())[2]; got.State != step.want || err != nil {
			t.Errorf("%+v: got %+v, %v", step, got, err)
		}
	}
}

func TestRedirectsOfTheGatewayNeedNoTask(t *testing.T) {
	a, _ := withGateways(t, 1)
	if status, err := a.status(t.Context(), none{}); err != nil || status.Services[0].Failing {
		t.Errorf("got %+v, %v", status.Services, err)
	}
}

// publicSwarm is a swarm of gateways whose nodes have the public addresses 192.0.2.ID.
type publicSwarm struct {
	*state
	calls.Raft
	api *API
}

func (s *publicSwarm) Propose(_ context.Context, changes ...store.Change) error {
	s.apply(changes...)
	return nil
}

func (s *publicSwarm) elect() { s.api = New(calls.New(s.Store, s, nil), s) }

func newPublicSwarm(t *testing.T, nodes int) *publicSwarm {
	a, v := withGateways(t, nodes)
	s := &publicSwarm{state: &state{Store: a.calls.Store, t: t, index: v.Index()}}
	for i, n := range v.Nodes() {
		next := *n
		next.PublicAddrs = []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})}
		s.apply(store.Nodes.Update(&next))
	}
	s.elect()
	return s
}

// working has each node make its checks, and returns the nodes whose gateways work.
func (s *publicSwarm) working(fails func(from string, c check) bool) string {
	for _, n := range s.View().Nodes() {
		var results []feed.Check
		for _, c := range checksOf(s.View(), n.ID) {
			c.Failed = fails(n.ID, c)
			results = append(results, c.Check)
		}
		if _, err := s.api.checks(s.t.Context(), nodeapi.GatewayCall[[]feed.Check]{Node: n.ID, Body: results}); err != nil {
			s.t.Fatal(err)
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(s.api.Working(s.View()))), "")
}

func TestAPublishedAddressFailsOnlyIfItHasAnswered(t *testing.T) {
	s := newPublicSwarm(t, 3)
	behindNAT := func(_ string, c check) bool { return c.node == "0" && c.published() }
	if got := s.working(behindNAT); got != "012" {
		t.Errorf("with an address that never answered, %q work", got)
	}
	s.elect()
	anotherOwner := func(from string, c check) bool {
		return behindNAT(from, c) || c.node == "1" && c.Kind == feed.CheckGateway
	}
	if got := s.working(anotherOwner); got != "02" || !strings.Contains(s.api.gatewayNodes(s.View(), nil, time.Now())[1].Message, "192.0.2.1:80") {
		t.Errorf("with an address that has another owner, %q work", got)
	}
}

func TestAClosedPortStaysAProblemUnderANewLeader(t *testing.T) {
	s := newPublicSwarm(t, 2)
	s.working(func(string, check) bool { return false })
	s.elect()

	s.working(func(_ string, c check) bool { return c.node == "1" && c.Kind == feed.CheckPort })
	if got := s.api.gatewayNodes(s.View(), nil, time.Now())[1]; got.State != skepapi.GatewayFailed {
		t.Errorf("got %+v", got)
	}
}

func TestOfTwoNodesOnlyTheOneWithoutItsLinkFails(t *testing.T) {
	s := newPublicSwarm(t, 2)
	s.working(func(string, check) bool { return false })
	if got := s.working(func(from string, c check) bool { return c.published() || from == "0" && c.Kind == feed.CheckLink }); got != "1" {
		t.Errorf("%q work", got)
	}
}
