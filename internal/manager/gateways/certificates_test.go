package gateways

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestALimitedClientRetriesOnlyItsOwnOrders(t *testing.T) {
	s := newState(t)
	for _, stack := range []string{"shop", "bank"} {
		name := stack + ".example.com"
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: stack + "_web", Labels: map[string]string{
			cluster.LabelStack: stack, labels.HTTPHost: name, labels.HTTPTLS: labels.TLSACME,
		}}}
		status, _ := json.Marshal(certstatus.Status{Name: name, Error: "refused"})
		s.apply(store.Services.Create(&cluster.Service{ID: stack, Spec: spec}),
			store.GatewayFiles.Create(&cluster.GatewayFile{ID: certstatus.Key(name), Data: status}))
	}
	a, shop := leaderOf(s), &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}
	if got, err := a.RetryCertificates(t.Context(), []string{"bank.example.com"}, shop); err != nil || len(got) > 0 {
		t.Errorf("for another stack's name: %v, %v", got, err)
	}
	if got, err := a.RetryCertificates(t.Context(), nil, shop); err != nil || !slices.Equal(got, []string{"shop.example.com"}) {
		t.Errorf("for all names: %v, %v", got, err)
	}
}
