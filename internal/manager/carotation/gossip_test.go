package carotation

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestGossipKeyRotation checks that each key is accepted one step before and one step after its use, and
// that a key which becomes stale during the change is replaced again.
func TestGossipKeyRotation(t *testing.T) {
	s, index := store.New(), uint64(0)
	apply := func(c *cluster.Cluster) {
		t.Helper()
		index++
		if err := s.Apply(index, store.Entry{Changes: []store.Change{store.PutCluster(c)}}); err != nil {
			t.Fatal(err)
		}
	}
	made := byte(0)
	fresh := func() []byte { made++; return []byte{made} }
	present := func(c *cluster.Cluster) []byte {
		if c.GossipKey == nil {
			return []byte{0} // the key derived from the root
		}
		return c.GossipKey
	}
	now := time.Unix(1e9, 0)
	apply(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}})
	if c, again := Gossip(now, s.View(), present, fresh); c != nil || !again.IsZero() {
		t.Fatal("the gossip key is rotated although it is not stale")
	}
	stale := *s.View().Cluster()
	stale.Gossip.Stale = true
	apply(&stale)
	used := []byte{0}
	accepted := []byte{0}
	for range 40 {
		c, again := Gossip(now, s.View(), present, fresh)
		if c == nil {
			if again.IsZero() {
				break
			}
			now = again
			continue
		}
		if made == 1 && c.Gossip.Last != nil && !c.Gossip.Stale { // another node is removed half way
			c.Gossip.Stale = true
		}
		apply(c)
		if key := present(c)[0]; key != used[len(used)-1] {
			if !slices.Contains(accepted, key) {
				t.Errorf("key %d is used before all nodes accept it", key)
			}
			used = append(used, key)
			if c.Gossip.Last == nil || c.Gossip.Last[0] != used[len(used)-2] {
				t.Errorf("the previous key %d is no longer accepted by nodes that switched first", used[len(used)-2])
			}
		}
		accepted = append([]byte{}, present(c)...)
		accepted = append(append(accepted, c.Gossip.Next...), c.Gossip.Last...)
	}
	if !slices.Equal(used, []byte{0, 1, 2}) || len(accepted) != 1 {
		t.Errorf("keys used = %v, accepted at the end = %v; want 0, 1, 2 and one accepted key", used, accepted)
	}
}
