package dispatch

import (
	"testing"
	"time"
)

func TestARepeatedJoinGetsTheSameNode(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.lead(w.manager("m1"))
		settle(time.Second)
		root := w.store.View().Cluster().RootCA
		join := func(token, id string) (*Issued, error) {
			return JoinSwarm(t.Context(), w.dial, "m1:2377", IssueRequest{Token: token, JoinID: id})
		}

		first, err := join(root.WorkerToken, "secret")
		if err != nil {
			t.Fatal(err)
		}
		again, err := join(root.WorkerToken, "secret")
		if nodes := len(w.store.View().Nodes()); err != nil || again.NodeID != first.NodeID || nodes != 2 {
			t.Fatalf("the swarm has %d nodes: %v", nodes, err)
		}

		if _, err := join(root.ManagerToken, "secret"); err == nil {
			t.Error("the node got another role")
		}

		w.node(first.NodeID, worker, "m1:2377")
		settle(time.Second)
		if _, err := join(root.WorkerToken, "secret"); err == nil {
			t.Error("a node that has connected was issued again")
		}
	})
}
