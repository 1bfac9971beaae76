package assign

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestOnlyNodesWithAGatewayGetRoutesAndKeys(t *testing.T) {
	st, p, cursors := store.New(), New(json.Marshal), map[string]*Cursor{"with": {}, "without": {}}
	service := func(name, label string) store.Change {
		return store.Services.Create(&cluster.Service{ID: name, Spec: &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: map[string]string{label: "true"}}}})
	}
	secret := &swarm.SecretSpec{Annotations: swarm.Annotations{Name: "own", Labels: map[string]string{"skep.gateway.certificate": "true"}}}
	for i, step := range []struct {
		changes []store.Change
		want    []nodeapi.ItemKind
	}{
		{[]store.Change{
			store.Nodes.Create(&cluster.Node{ID: "with"}), store.Nodes.Create(&cluster.Node{ID: "without"}),
			service(cluster.GatewayService, "skep.gateway"), service("web", "traefik.enable"), service("db", "other"),
		}, nil},
		{[]store.Change{store.CreateTask(&cluster.Task{
			ID: "t", ServiceID: cluster.GatewayService, SpecVersion: 1, NodeID: "with", Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateAssigned},
		})}, []nodeapi.ItemKind{nodeapi.ItemGateway, nodeapi.ItemRoute}},
		{[]store.Change{store.Secrets.Create(&cluster.Secret{ID: "own", Spec: secret})}, []nodeapi.ItemKind{nodeapi.ItemCertificate}},
		{[]store.Change{store.GatewayFiles.Create(&cluster.GatewayFile{ID: "a"})}, []nodeapi.ItemKind{nodeapi.ItemGateway}},
		{[]store.Change{store.SetStatus("t", cluster.Status{State: cluster.StateFailed})}, []nodeapi.ItemKind{nodeapi.ItemGateway, nodeapi.ItemRoute, nodeapi.ItemCertificate}}, // removals
	} {
		if err := st.Apply(uint64(i+1), store.Entry{Changes: step.changes}); err != nil {
			t.Fatal(err)
		}
		if err := p.Plan(st.View(), func(*cluster.Task) bool { return false }); err != nil {
			t.Fatal(err)
		}
		for node, want := range map[string][]nodeapi.ItemKind{"with": step.want, "without": nil} {
			items, _ := p.Next(node, cursors[node])
			var got []nodeapi.ItemKind
			for _, it := range Latest(items) {
				if it.Kind >= nodeapi.ItemGateway {
					got = append(got, it.Kind)
				}
			}
			if !slices.Equal(got, want) || store.RunsGateway(st.View(), node) != (node == "with" && i > 0 && i < 4) {
				t.Errorf("step %d, node %s: kinds %v, want %v", i, node, got, want)
			}
		}
	}
}
