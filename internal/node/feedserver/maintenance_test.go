package feedserver

import (
	"context"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestMaintenanceIsConfirmedOnceAllGatewaysActOnIt(t *testing.T) {
	s, _ := newServer(t)
	query := nodeapi.MaintenanceQuery{Services: []string{"web"}, Want: nodeapi.Maintenance{On: true}}

	ended, cancel := context.WithCancel(t.Context()) // so that the node looks once, and does not wait
	cancel()
	ask := func() error {
		decode := func(into any) error {
			*into.(*nodeapi.MaintenanceQuery) = query
			return nil
		}
		return s.ServeMaintenance(ended, decode, func([]byte) error { return nil })
	}

	r := s.current()
	w, _ := r.watch("new", true)
	r.applied(w.id, r.next(w).Version, nil)
	if ask() == nil {
		t.Error("it is confirmed before the node has it")
	}

	item := routeItem("a")
	item.Route.Maintenance = query.Want
	s.Apply(false, []nodeapi.Item{item})
	if ask() == nil {
		t.Error("it is confirmed before the gateway has it")
	}

	r.applied(w.id, r.next(w).Version, nil)
	if err := ask(); err != nil {
		t.Errorf("after the gateway has applied it: %v", err)
	}

	_, _ = r.watch("old", false)
	if err := ask(); !errdefs.IsNotImplemented(err) {
		t.Errorf("with a gateway of 1.3: %v", err)
	}
}

func TestARestartedGatewayGetsTheMaintenanceFromItsNode(t *testing.T) {
	s, c := newServer(t)
	item := routeItem()
	item.Route.Maintenance = nodeapi.Maintenance{On: true, Page: "Back at noon"}
	s.Apply(false, []nodeapi.Item{item})

	var first feed.Update
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	_ = c.Watch(ctx, func(u feed.Update) {
		first = u
		stop()
	})

	if len(first.Services) != 1 || first.Services[0].Maintenance != feed.Maintenance(item.Route.Maintenance) {
		t.Errorf("the first update: %+v", first)
	}
}
