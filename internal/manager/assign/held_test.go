package assign

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// TestNextLeaderSendsOnlyDifferences: whatever a node has from one leader, the changes from the
// next one result in the complete set of that leader. Without differences nothing is sent. The
// state of the next leader was restored from a snapshot.
func TestNextLeaderSendsOnlyDifferences(t *testing.T) {
	codec, err := clusterport.NewCodec()
	if err != nil {
		t.Fatal(err)
	}
	never := func(*cluster.Task) bool { return false }
	sent, all := 0, 0
	for seed := range uint64(20) {
		w := &random{Rand: rand.New(rand.NewPCG(seed, 2)), s: store.New()}
		w.write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}}))
		for i := range 6 {
			name := fmt.Sprint(i)
			labels := map[string]string{"a": "1", "b": "2", "c": "3", "d": "4"}
			w.write(store.Secrets.Create(&cluster.Secret{ID: "secret" + name, Spec: &swarm.SecretSpec{Annotations: swarm.Annotations{Name: name, Labels: labels}}}))
		}
		for range 200 {
			w.change()
		}
		first := New(codec.Encode)
		if err := first.Plan(w.s.View(), never); err != nil {
			t.Fatal(err)
		}
		for _, changes := range []int{0, 3} {
			for range changes {
				w.change()
			}
			var snapshot bytes.Buffer
			if err := w.s.Snapshot(&snapshot); err != nil {
				t.Fatal(err)
			}
			restored := store.New()
			if err := restored.Restore(&snapshot); err != nil {
				t.Fatal(err)
			}
			next := New(codec.Encode)
			if err := next.Plan(restored.View(), never); err != nil {
				t.Fatal(err)
			}
			for _, n := range restored.View().Nodes() {
				held, has, want := Held{}, map[string]string{}, map[string]string{}
				was, _ := first.Next(n.ID, &Cursor{})
				held.Take(true, was)
				follow(has, was, true)

				is, _ := next.Next(n.ID, &Cursor{})
				follow(want, is, true)
				which, items := Differing(is, held.Digest())
				if changes == 0 && len(which)+len(items) > 0 {
					t.Errorf("seed %d: nothing has changed, and node %s is sent %d items", seed, n.ID, len(items))
				}
				sent, all = sent+len(items), all+len(is)
				items = held.Changes(which, items)
				follow(has, items, false)
				held.Take(false, items)
				if d := cmp.Diff(want, has); d != "" {
					t.Fatalf("seed %d: items held by node %s (-want +got):\n%s", seed, n.ID, d)
				}
				if which, _ := Differing(is, held.Digest()); len(which) > 0 {
					t.Errorf("seed %d: node %s has all items, but its digest differs", seed, n.ID)
				}
			}
		}
	}
	if sent == 0 || sent > all/4 {
		t.Errorf("%d of %d items were sent", sent, all)
	}
}

// BenchmarkDiffering measures what a reconnecting node costs the next leader, with a thousand other nodes
// in its networks.
func BenchmarkDiffering(b *testing.B) {
	var items []*Item
	for i := range 1000 {
		it := &Item{Kind: nodeapi.ItemPeer, ID: fmt.Sprintf("ingress0ingress0ingress0/%025d", i), Body: make([]byte, 100)}
		it.mark = markOf(it)
		items = append(items, it)
	}
	held := Held{}
	held.Take(true, items)
	said := held.Digest()
	for b.Loop() {
		Differing(items, said)
	}
}
