//go:build root

package agent_test

import (
	"context"
	"net"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/agent/agenttest"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestASilentNameServerShowsInTheTask(t *testing.T) {
	h := newHost(t)
	silent, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	nameServer.Store(silent.LocalAddr().(*net.UDPAddr))
	defer nameServer.Store(nil)
	a := agent.New(agent.Config{
		Dir: filepath.Join(h.root, "agent"), RunDir: filepath.Join(h.root, "agent-run"), Runtime: h, Network: &agenttest.Network{},
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	if err := a.Assign(ctx, true, []nodeapi.Item{task("t1", cluster.StateRunning, withImage("registry.test/app:1"))}); err != nil {
		t.Fatal(err)
	}
	for a.Statuses()["t1"].Err == "" { // the lookup times out in the end
		<-a.Changed()
	}
	if got, want := a.Statuses()["t1"].Err, "waits for a name server to resolve registry.test"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
