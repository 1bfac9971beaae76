package assign

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestNodesFollowSealsAndNoOtherChangeOfAStack(t *testing.T) {
	st, p, cursor := store.New(), New(json.Marshal), &Cursor{}
	step := func(want []string, changes ...store.Change) {
		t.Helper()
		if err := st.Apply(st.View().Index()+1, store.Entry{Changes: changes}); err != nil {
			t.Fatal(err)
		}
		if err := p.Plan(st.View(), func(*cluster.Task) bool { return false }); err != nil {
			t.Fatal(err)
		}
		sent, _ := p.Next("a", cursor)
		items, err := Decode(Latest(sent), json.Unmarshal)
		var got []string
		for _, it := range items {
			switch {
			case it.Task != nil:
				got = append(got, "task in "+it.Task.Seal)
			case it.Seal != nil:
				got = append(got, fmt.Sprint(it.ID, " ", it.Seal.Memory))
			case it.Border != nil:
				got = append(got, fmt.Sprint(it.Border.Nodes))
			}
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("the node gets %q (%v), want %q", got, err, want)
		}
	}
	changeStack := func(change func(*cluster.Stack)) store.Change {
		s := *store.Stacks.Get(st.View(), "shop")
		change(&s)
		return store.Stacks.Update(&s)
	}
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_web", Labels: map[string]string{cluster.LabelStack: "shop"}}}
	step(nil, store.Nodes.Create(&cluster.Node{ID: "a", DataAddr: netip.MustParseAddr("10.0.0.1")}),
		store.Services.Create(&cluster.Service{ID: "web", Spec: spec}))
	step([]string{"task in "}, store.CreateTask(&cluster.Task{
		ID: "t", ServiceID: "web", SpecVersion: 1, NodeID: "a", Desired: cluster.StateRunning, Status: cluster.Status{State: cluster.StateAssigned},
	}))
	step([]string{"task in shop", "shop 1", "[10.0.0.1]"}, store.Stacks.Create(&cluster.Stack{Name: "shop", Seal: &cluster.Seal{Memory: 1}}))
	step([]string{"shop 2"}, changeStack(func(s *cluster.Stack) { s.Seal = &cluster.Seal{Memory: 2} }))
	step([]string{"[10.0.0.1 192.0.2.2]"}, store.Nodes.Create(&cluster.Node{ID: "b", PublicAddrs: []netip.Addr{netip.MustParseAddr("192.0.2.2")}}))
	before := st.View()
	step(nil, changeStack(func(s *cluster.Stack) { s.Images = []string{"image"} }))
	if sealsDiffer(before, st.View()) {
		t.Error("a deploy makes the planner compute everything again")
	}
	step([]string{"task in shop"}, store.Services.Delete(st.View().Service("web")))
	step([]string{"task in "}, changeStack(func(s *cluster.Stack) { s.Seal = nil }))
}
