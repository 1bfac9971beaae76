package membership

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// rejoinedGroup has the member m2 until a time, as if a join added it after each removal and was then refused.
type rejoinedGroup struct {
	store *store.Store
	until time.Time
}

func (g rejoinedGroup) Members() []raftlog.Member {
	if time.Now().Before(g.until) {
		return []raftlog.Member{{ID: "m2"}}
	}
	return nil
}

func (rejoinedGroup) RemoveServer(context.Context, string) error { return nil }

func (g rejoinedGroup) Propose(_ context.Context, changes ...store.Change) error {
	return g.store.Apply(g.store.View().Index()+1, store.Entry{At: time.Now(), Changes: changes})
}

func TestADemotionDuringAJoinIsCompleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rejoinedGroup{store: store.New(), until: time.Now().Add(time.Second)}
		demoted := &cluster.Node{ID: "m2", Spec: &api.NodeSpec{Role: worker}, Manager: &cluster.Manager{RaftID: "m2"}}
		err := g.Propose(t.Context(), store.PutCluster(&cluster.Cluster{ID: "c", Spec: &api.Spec{}}), store.Nodes.Create(demoted))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := (&roles{store: g.store, raft: g, log: slog.New(slog.DiscardHandler)}).Run(ctx); err != nil {
			t.Fatal(err)
		}
		if g.store.View().Node("m2").Manager != nil {
			t.Error("the demoted node is still recorded as a manager")
		}
	})
}
