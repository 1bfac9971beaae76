package stacks

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

func TestACommitDoesNotStallWhileItsDataMoves(t *testing.T) {
	st := store.New()
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_db", Labels: map[string]string{cluster.LabelStack: "shop"}}}
	if err := st.Apply(1, store.Entry{Changes: []store.Change{store.Services.Create(&cluster.Service{ID: "db", Spec: spec})}}); err != nil {
		t.Fatal(err)
	}
	for shown, want := range map[string]bool{statustext.WaitsForMove: false, "update in progress": true} {
		j := &judge{active: time.Unix(1, 0), Loop: &Loop{ShowService: func(store.View, *cluster.Service) swarm.Service {
			return swarm.Service{UpdateStatus: &swarm.UpdateStatus{Message: shown}}
		}}}
		x := &record{v: st.View(), now: j.active.Add(time.Hour)}
		x.Name, x.Open = "shop", &cluster.OpenDeploy{Run: "run", Services: []string{"shop_db"}}
		if j.stalled(x) != want {
			t.Errorf("%q: want stalled: %v", shown, want)
		}
	}
}
