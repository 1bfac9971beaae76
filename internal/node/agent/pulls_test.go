package agent_test

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/agent/agenttest"
)

func withImage(ref string) change {
	return func(w *cluster.WantedTask) { w.Spec.ContainerSpec.Image = ref }
}

func TestASlowPullShowsInTheTask(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.Offer("big:1", nil)
		n.rt.Delay("pull", time.Minute)
		n.rt.Delay("create", time.Minute)
		n.assign(true, task("t1", cluster.StateRunning, withImage("big:1")))
		n.is("t1", cluster.StatePreparing, false, "")
		n.after(5 * time.Second)
		n.is("t1", cluster.StatePreparing, false, "waits for the pull of big:1")
		n.after(time.Minute)
		n.is("t1", cluster.StatePreparing, false, "")
	})
}

func TestASilentNameServerShowsInTheTask(t *testing.T) {
	h := newHost(t)
	silent, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	defer func(r *net.Resolver) { net.DefaultResolver = r }(net.DefaultResolver)
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp4", silent.LocalAddr().String())
	}}
	a := agent.New(agent.Config{
		Dir: filepath.Join(h.root, "agent"), RunDir: filepath.Join(h.root, "agent-run"), Runtime: h, Network: &agenttest.Network{},
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	if err := a.Assign(ctx, true, []cluster.Item{task("t1", cluster.StateRunning, withImage("registry.test/app:1"))}); err != nil {
		t.Fatal(err)
	}
	for a.Statuses()["t1"].Err == "" { // the lookup times out in the end
		<-a.Changed()
	}
	if got, want := a.Statuses()["t1"].Err, "waits for a name server to resolve registry.test"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestPullsThatKeepFailingSetACondition(t *testing.T) {
	for name, end := range map[string]func(*node){
		"another image":   func(n *node) { n.assign(false, task("good", cluster.StateRunning)) },
		"service removed": func(n *node) { n.assign(true) },
		"no more tasks":   func(n *node) { n.after(time.Hour) },
		"swarm left":      func(n *node) { n.stop(); n.boot() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *node) {
				warns := func(want ...string) {
					t.Helper()
					if d := cmp.Diff(strings.Join(want, "\n"), strings.Join(n.health.Warnings(), "\n")); d != "" {
						t.Error(d)
					}
				}
				fail := func(i int) {
					n.assign(false, task(fmt.Sprint("t", i), cluster.StateRunning, withImage("registry.test/app:1")))
				}
				fail(1)
				fail(2)
				warns()
				fail(3)
				fail(4)
				n.assign(false, cluster.Item{Kind: cluster.ItemTask, ID: "t1"}, task("o", cluster.StateRunning, ofService("o", "o")))
				warns("WARNING: pulls of a service's image from registry.test keep failing on this node; " +
					"'skep service ps --no-trunc svc' shows its tasks")
				end(n)
				warns()
			})
		})
	}
}
