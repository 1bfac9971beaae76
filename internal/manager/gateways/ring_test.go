package gateways

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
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
		checkers := map[feed.Check]int{}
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
	a, v := withGateways(t, 4)
	for _, step := range []struct {
		node   string
		failed bool
		want   cluster.GatewayState
	}{
		{"3", true, cluster.GatewayRunning}, // it was not asked
		{"0", false, cluster.GatewayRunning}, {"1", true, cluster.GatewayRunning},
		{"0", true, cluster.GatewayFailed}, {"1", false, cluster.GatewayRunning},
	} {
		result := feed.Check{Task: "2", Addr: netip.MustParseAddrPort("10.0.0.2:443"), Failed: step.failed}
		_, err := a.checks(t.Context(), cluster.GatewayCall[[]feed.Check]{Node: step.node, Body: []feed.Check{result}})
		if got := a.gatewayNodes(v, nil, time.Now())[2]; got.State != step.want || err != nil {
			t.Errorf("%+v: got %+v, %v", step, got, err)
		}
	}
}

func TestRedirectsOfTheGatewayNeedNoTask(t *testing.T) {
	a, _ := withGateways(t, 1)
	if status, err := a.status(t.Context(), statusReq{}); err != nil || status.Services[0].Failing {
		t.Errorf("got %+v, %v", status.Services, err)
	}
}
