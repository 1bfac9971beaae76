package agent_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// nameServer gets all lookups of the tests. While it is nil, they fail.
var nameServer atomic.Pointer[net.UDPAddr]

// TestMain replaces the resolver before any goroutine runs, because each dial reads that variable.
func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.DialUDP("udp4", nil, nameServer.Load())
	}}
	m.Run()
}

func withImage(ref string) change {
	return func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image = ref }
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

func TestAFailedPullOfAnImageThatTheNodeHasSetsACondition(t *testing.T) {
	const ref = "registry.test/app:1"
	withAuth := func(w *nodeapi.WantedTask) { w.RegistryAuth = "e30=" } // {}
	for name, end := range map[string]func(*node){
		"a pull succeeds": func(n *node) {
			n.rt.Offer(ref, nil)
			n.after(time.Hour)
			n.assign(false, task("t3", cluster.StateRunning, withImage(ref), withAuth))
		},
		"service removed": func(n *node) { n.assign(true) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *node) {
				warns := func(want string) {
					t.Helper()
					if got := strings.Join(n.health.Warnings(), "\n"); !strings.Contains(got, "service "+want+" ") && want != "" || want == "" && got != "" {
						t.Errorf("warnings = %q, want one about %q", got, want)
					}
				}
				n.assign(false, task("t1", cluster.StateRunning, withImage(ref), withAuth))
				warns("") // the task is rejected
				n.rt.AddImage(ref, agent.Image{})
				n.assign(false, task("t2", cluster.StateRunning, withImage(ref), withAuth))
				n.after(time.Hour)
				warns("svc")
				end(n)
				warns("")
			})
		})
	}
}

func TestAShippedImageIsNotPulled(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.AddImage(cluster.ShippedImage, agent.Image{})
		n.rt.Delay("pull", time.Minute)
		n.assign(true, task("t1", cluster.StateRunning, withImage(cluster.ShippedImage), func(w *nodeapi.WantedTask) { w.RegistryAuth = "e30=" }))
		n.after(5 * time.Second)
		n.is("t1", cluster.StateRunning, true, "")
	})
}
