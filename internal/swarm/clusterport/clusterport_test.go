package clusterport

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/pki"
)

// TestRecheckClosesRaftConnectionOfDemotedManager: a demoted manager loses the connection that it
// has, another one keeps its own.
func TestRecheckClosesRaftConnectionOfDemotedManager(t *testing.T) {
	root, err := pki.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	identity := func(node string) *pki.Identity {
		csr, key, err := pki.NewRequest()
		if err != nil {
			t.Fatal(err)
		}
		cert, err := root.Issue(csr, pki.Subject{NodeID: node, Role: swarm.NodeRoleManager, ClusterID: "c"}, time.Now(), 0)
		if err != nil {
			t.Fatal(err)
		}
		id, err := pki.NewIdentity("", root, cert, key)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var demoted atomic.Bool
	p := New(lis, identity("m1"), Guard{Raft: func(p pki.Peer) error {
		if p.NodeID == "m2" && demoted.Load() {
			return errors.New("demoted")
		}
		return nil
	}}, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	defer func() { cancel(); <-done }()

	open := map[string]net.Conn{}
	for _, node := range []string{"m2", "m3"} {
		c, err := DialRaft(t.Context(), DialTCP, identity(node), lis.Addr().String(), func(pki.Peer) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if open[node], err = p.Raft().Accept(); err != nil {
			t.Fatal(err)
		}
		defer open[node].Close()
	}
	for _, now := range []bool{false, true} {
		demoted.Store(now)
		p.Recheck()
		for node, c := range open {
			if _, err := c.Write([]byte("x")); (err != nil) != (now && node == "m2") {
				t.Errorf("%s, m2 demoted: %v: %v", node, now, err)
			}
		}
	}
}
