package allocate

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// newBank returns a stage with the service db in the network bank, which has 254 addresses. Its gateway and the virtual
// IP take two.
func newBank(t *testing.T) *stage {
	g := newStage(t)
	g.network("bank", subnet("10.1.0.0/24"))
	g.service("db", in("bank"))
	g.settle()

	return g
}

// guests seals stacks with a door to db. Each has one service with the stack's name.
func (g *stage) guests(stacks ...string) {
	for _, stack := range stacks {
		seal := &cluster.Seal{}
		seal.Doors = []cluster.Door{{Service: "db", Port: 5432, ServiceID: "db", NetworkID: "bank"}}
		g.apply(store.Stacks.Create(&cluster.Stack{Name: stack, Seal: seal}))
		g.service(stack, func(s *swarm.ServiceSpec) { s.Labels = map[string]string{cluster.LabelStack: stack} })
	}
	g.settle()
}

// asks creates tasks of a service, and checks how many get an address and why the others wait.
func (g *stage) asks(service string, tasks, want int, reason string) {
	g.t.Helper()
	for i := range tasks {
		g.task(fmt.Sprint(service, i), service)
	}
	g.settle()

	got := 0
	for _, t := range g.s.View().TasksOf(service) {
		if len(t.Networks) > 0 {
			got++
		} else if !strings.Contains(t.Status.Err, reason) {
			g.t.Fatalf("%s waits with %q, want %q", t.ID, t.Status.Err, reason)
		}
	}
	if got != want {
		g.t.Errorf("%d of %d tasks of %s have an address, want %d", got, tasks, service, want)
	}
}

func TestEachGuestHasItsShareOfANetwork(t *testing.T) {
	g := newBank(t)
	g.guests("shop", "blog")
	g.asks("shop", 130, 63, "stack shop has used its share of 63 addresses in network bank")
	g.asks("blog", 70, 63, "stack blog has used its share")

	g.end("shop0")
	g.settle()
	if len(g.addrs("shop63")) == 0 || len(g.addrs("shop64")) > 0 {
		t.Error("one ended task does not make room for exactly one more")
	}
}

func TestALaterGuestFindsAddressesAndTheOwnerKeepsAQuarter(t *testing.T) {
	g := newBank(t)
	g.guests("shop")
	g.asks("shop", 130, 127, "its share of 127")

	g.guests("blog")
	g.asks("blog", 70, 62, "keeps its remaining addresses")
	g.asks("db", 63, 63, "")
}

func TestSmallGuestsDoNotLimitALargerOne(t *testing.T) {
	g := newBank(t)
	g.guests(strings.Fields("a b c d e f g h i shop")...)
	g.asks("shop", 100, 63, "its share of 12")
	g.asks("a", 12, 12, "")
}
