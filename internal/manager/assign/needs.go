package assign

import (
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Items that a node needs for its tasks.

// payloads adds the secrets and configs of a task.
func (w *planning) payloads(set *itemSet, cs *swarm.ContainerSpec) {
	for _, r := range cs.Secrets {
		if s := store.Secrets.Get(w.v, r.SecretID); s != nil {
			w.secret(set, s)
		}
	}
	for _, r := range cs.Configs {
		if c := store.Configs.Get(w.v, r.ConfigID); c != nil {
			put(set, key{nodeapi.ItemConfig, c.ID}, objectInputs{c.Version}, w.body(func() any { return c }))
		}
	}
}

// volumes adds the cluster volumes of a task that are published on its node.
func (w *planning) volumes(set *itemSet, t *cluster.Task) {
	for _, id := range t.Volumes {
		o := store.Volumes.Get(w.v, id)
		if o == nil {
			continue
		}
		if at := o.At(t.NodeID); at != nil && (at.State == volume.StatePublished || at.State == volume.StatePendingNodeUnpublish) {
			put(set, key{nodeapi.ItemVolume, id}, objectInputs{o.Version}, w.body(func() any { return w.v.WantedVolume(o, t.NodeID) }))
		}
	}
}

func (w *planning) secret(set *itemSet, s *cluster.Secret) {
	kind := nodeapi.ItemSecret
	if s.Spec.Driver != nil {
		kind = nodeapi.ItemProvided
	}
	put(set, key{kind, s.ID}, objectInputs{s.Version}, w.body(func() any { return s }))
}
