package carotation

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestPlan checks that the rotation waits for every node that ever had a session, and that nothing is
// planned once it is complete.
func TestPlan(t *testing.T) {
	st := store.New()
	apply := func(changes ...store.Change) {
		t.Helper()
		for _, err := range st.ApplyAll([]store.Entry{{Changes: changes}}) {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	node := func(id, issuer string) *cluster.Node {
		n := &cluster.Node{ID: id, Spec: &swarm.NodeSpec{}}
		if issuer != "" {
			n.Description = &swarm.NodeDescription{TLSInfo: swarm.TLSInfo{CertIssuerPublicKey: []byte(issuer)}}
		}
		return n
	}
	plan := func() *cluster.Cluster {
		return Plan(st.View(), func(cert []byte) []byte { return cert }, func(cert []byte) string { return "token of " + string(cert) })
	}
	old := cluster.RootCA{Cert: []byte("old"), WorkerToken: "w", ManagerToken: "m"}
	apply(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, RootCA: old}),
		store.Nodes.Create(node("a", "next")), store.Nodes.Create(node("b", "old")), store.Nodes.Create(node("c", "")))
	if got := plan(); got != nil {
		t.Errorf("without a rotation: %+v", got)
	}
	c := *st.View().Cluster()
	c.RootCA.Next = &cluster.NextRoot{Cert: []byte("next"), Key: []byte("k"), CrossSigned: []byte("b")}
	apply(store.PutCluster(&c))
	if got := plan(); got != nil {
		t.Errorf("the rotation advanced before all nodes were ready: %+v", got.RootCA)
	}
	b := *st.View().Node("b")
	b.Description = node("b", "next").Description
	apply(store.Nodes.Update(&b))
	got := plan()
	if got == nil || string(got.RootCA.Cert) != "next" || got.RootCA.WorkerToken != "token of next" || string(got.RootCA.CrossSigned) != "b" || got.RootCA.Next != nil {
		t.Fatalf("%+v", got)
	}
	if !got.Gossip.Stale {
		t.Error("the gossip key is not replaced with the root")
	}
	apply(store.PutCluster(got))
	if again := plan(); again != nil {
		t.Errorf("planned again: %+v", again.RootCA)
	}
}
