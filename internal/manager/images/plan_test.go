package images

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const amd64, arm64 = "linux/amd64", "linux/arm64"

func TestOnlyImagesWithoutARegistryGetASecondCopy(t *testing.T) {
	nodes := []*cluster.Node{
		{ID: "drained", Spec: &swarm.NodeSpec{Availability: swarm.NodeAvailabilityDrain}},
		{ID: "silent"}, {ID: "worker"}, {ID: "builder", Manager: &cluster.Manager{}}, {ID: "manager", Manager: &cluster.Manager{}},
	}
	held := holdings{
		"drained": nil, "manager": nil,
		"worker": {{Ref: "both", Local: true, Platforms: []string{amd64}}},
		"builder": {
			{Ref: "both", Local: true, Platforms: []string{amd64, arm64}},
			{Ref: "built", Local: true, Platforms: []string{amd64, amd64}},
			{Ref: "pulled", Platforms: []string{amd64}},
		},
	}
	var got []string
	for _, s := range plan(nodes, held, func(node, ref string) bool { return node == "worker" && ref == "built" }) {
		line := s.ref + " " + s.platform
		for _, n := range s.candidates {
			line += " " + n.ID
		}
		got = append(got, line)
	}
	want := []string{"both linux/arm64 manager worker drained", "built linux/amd64 worker manager drained"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func everyNode(string) bool { return true }

func TestTheFirstHolderSendsAnImageTwice(t *testing.T) {
	var tr tree
	sent := map[string]int{}
	for i := range 100 {
		tr.update(holdings{"first": {{Platforms: []string{amd64}}}})
		q := nodeapi.ImageQuery{Ref: "app", Platform: amd64}
		source := tr.assign(fmt.Sprint(i), q, true, everyNode)
		if again := tr.assign(fmt.Sprint(i), q, true, everyNode); again != source {
			t.Fatalf("two tasks of a node get the sources %s and %s", source, again)
		}
		sent[source]++
	}
	for node, n := range sent {
		if node == "" || n > fanOut {
			t.Errorf("%q is the source of %d nodes", node, n)
		}
	}
}

func TestNodesNeverWaitForEachOther(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		var tr tree
		tr.update(holdings{"first": {{Platforms: []string{amd64, arm64}}}})
		sources := map[string]string{}
		for range 50 {
			i := r.IntN(8)
			node := fmt.Sprint(i)
			q := nodeapi.ImageQuery{Ref: "app", Platform: []string{amd64, arm64}[i%2], Avoid: []string{sources[node]}}
			sources[node] = tr.assign(node, q, true, everyNode)
			if source := sources[node]; source != "" && source != "first" && tr.member(source).fetching != q.Platform {
				t.Fatalf("seed %d: node %s fetches from one of another platform", seed, node)
			}
			for hops, at := 0, node; at != ""; hops, at = hops+1, sources[at] {
				if hops > len(sources) {
					t.Fatalf("seed %d: a cycle in %v", seed, sources)
				}
			}
		}
	}
}
