package revisions

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestACommitDoesNotStallWhileItsDataMoves(t *testing.T) {
	for _, moves := range []bool{true, false} {
		s := volumetest.New(t, "a", "b")
		s.AddDatabase("shop_db", "a", labels.KeepData+"=true")

		db := *s.View().Service("shop_db")
		db.Spec = new(*db.Spec)
		db.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==b"}}
		s.Write(store.Services.Update(&db))
		if moves {
			s.Write(store.Transfers.Create(&cluster.Transfer{ID: "move", Phase: cluster.TransferCopying, Automatic: true, From: "a", Services: []string{db.ID}}))
		}

		content := revision.Content{Number: 1, Stack: &compose.Stack{Name: "shop", Services: []compose.Service{{Spec: *db.Spec}}}}
		spec, err := content.Spec()
		if err != nil {
			t.Fatal(err)
		}
		s.Write(store.Configs.Create(&cluster.Config{ID: "content", Spec: &spec}))
		s.AddRevision(cluster.Revision{Stack: "shop", ConfigID: "content", Applied: true, Build: &cluster.Build{}, Order: &cluster.Order{}}, cluster.Starting)

		d := &driver{Loop: &Loop{API: &API{}}, observer: newObserver(t.Context()), active: time.Now()}
		l := NewLedger(d.active.Add(time.Hour), s.View(), "shop")
		r := l.History.Current()
		next := &step{facts: d.facts(l, r), Stack: l.Stack, Now: l.Now, r: r}
		if stalled := next.stalled(); stalled == moves {
			t.Errorf("its data moves: %t, and it is stalled: %t", moves, stalled)
		}
	}
}
