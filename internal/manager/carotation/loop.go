package carotation

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Loop rotates the root CA and the keys. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	Issuer  func(cert []byte) []byte // see Plan
	Token   func(cert []byte) string
	// GossipKey returns the current gossip key.
	GossipKey func(*cluster.Cluster) []byte
	Log       *slog.Logger
}

func newKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return key
}

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	return reconcile.Loop{
		Name: "carotation", Store: l.Store, Log: l.Log, Propose: l.Propose,
		Kinds: []store.Kind{store.KindCluster, store.KindNode, store.KindNetwork},
		Plan: func(now time.Time) (todo reconcile.Todo, again time.Time) {
			v := l.Store.View()
			put := func(c *cluster.Cluster) {
				c.SpecVersion = v.Cluster().UserVersion()
				todo.Add(store.PutCluster(c))
			}
			if c := Plan(v, l.Issuer, l.Token); c != nil {
				l.Log.Info("rotation of the root CA completed")
				put(c)
				return todo, now // keys follow in the next pass
			}
			c, gossip := Gossip(now, v, l.GossipKey, newKey)
			if c != nil {
				put(c)
				return todo, now // other keys follow in the next pass
			}
			c, again = Rotate(now, v, newKey)
			if c != nil {
				put(c)
			}
			if !gossip.IsZero() && (again.IsZero() || gossip.Before(again)) {
				again = gossip
			}
			return todo, again
		},
	}.Run(ctx)
}
