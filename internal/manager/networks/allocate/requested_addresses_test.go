package allocate

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Tests of ports and addresses that users choose.

// TestOnePortAtTwoAddresses checks that two services can share a port at different addresses, and that a
// service that needs it at all addresses waits.
func TestOnePortAtTwoAddresses(t *testing.T) {
	g := newStage(t)
	g.apply(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}))
	g.network("in", ingress)
	web := publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 80})
	at := func(a string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{labels.PublishAddress: a} }
	}
	state := func(id string) string {
		s := g.s.View().Service(id)
		if s.Allocated != s.SpecVersion {
			return s.AllocErr
		}
		return fmt.Sprint(s.Publishing.Where(s.Ports[0]))
	}
	const taken = "port '80' is already in use by service 'a' (a) as an ingress port"
	g.service("a", web, at("192.0.2.1,fd00::1"))
	g.service("b", web, at("192.0.2.2:80"))
	g.settle()
	g.service("c", web)
	g.service("d", web, at("fd00::1"))
	g.settle()
	if got := []string{state("a"), state("b"), state("c"), state("d")}; !slices.Equal(got, []string{"[192.0.2.1 fd00::1]", "[192.0.2.2]", taken, taken}) {
		t.Errorf("%q", got)
	}
	g.service("a", web, at("192.0.2.1"))
	g.settle()
	if got := state("d"); got != "[fd00::1]" {
		t.Errorf("once the address is free: %s", got)
	}
}

// TestChosenAddresses: a service gets the requested virtual IP when it is free, and keeps it.
func TestChosenAddresses(t *testing.T) {
	g := newStage(t)
	g.apply(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}))
	six := func(s *swarm.NetworkSpec) {
		s.IPv6Enabled = true
		s.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.1.0.0/24")}, {Subnet: netip.MustParsePrefix("fd01::/64")}}}
	}
	g.network("app", six)
	g.network("back", subnet("10.2.0.0/24"))
	g.settle()
	ip := func(a string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{labels.IP: a} }
	}
	vips := func(id string) string {
		s := g.s.View().Service(id)
		if s.Allocated != s.SpecVersion {
			return s.AllocErr
		}
		out := ""
		for _, v := range s.VIPs {
			out += v.Addr.String() + " "
		}
		return out
	}
	g.service("web", in("app", "back"), ip("10.2.0.50,fd01::32"))
	g.service("late", in("app"), ip("10.1.0.50"))
	g.settle()
	if got := vips("web") + vips("late"); got != "10.1.0.50 10.2.0.50 Address already in use: 10.1.0.50 in network app (10.1.0.0/24)" {
		t.Errorf("%s", got)
	}
	g.service("web", in("app", "back"), ip("10.1.0.60"))
	g.settle()
	if got := vips("web") + vips("late"); got != "10.1.0.60 10.2.0.50 10.1.0.50 " {
		t.Errorf("after a change: %s", got)
	}
	g.service("late", in("app"), ip("10.1.0.255"))
	g.settle()
	if got := vips("late"); got != "network app: no configured subnet contains IP address 10.1.0.255" {
		t.Errorf("the broadcast address: %s", got)
	}
}

// TestInheritedAddress checks that the only task of a service without a virtual IP gets the requested
// address after the previous task has ended or was lost with its node.
func TestInheritedAddress(t *testing.T) {
	g := newStage(t)
	g.network("app", subnet("10.1.0.0/24"))
	g.service("db", in("app"), dnsrr, func(s *swarm.ServiceSpec) { s.Labels = map[string]string{labels.IP: "10.1.0.50"} })
	g.settle()
	has := func(id, want string) {
		t.Helper()
		g.settle()
		if got := fmt.Sprint(g.addrs(id), g.s.View().Task(id).Status.Err); got != want {
			t.Errorf("%s: %s, want %s", id, got, want)
		}
	}
	const taken = "[]Address already in use: 10.1.0.50 in network app (10.1.0.0/24)"
	g.task("t1", "db")
	has("t1", "[10.1.0.50]")
	g.task("t2", "db")
	has("t2", taken)
	g.end("t1")
	has("t2", "[10.1.0.50]")
	g.task("t3", "db")
	g.apply(store.Nodes.Create(&cluster.Node{ID: "n", Spec: &swarm.NodeSpec{}, Status: cluster.NodeStatus{State: swarm.NodeStateDown}}))
	lost := *g.s.View().Task("t2")
	lost.NodeID = "n"
	g.apply(store.UpdateTask(&lost))
	has("t3", taken) // the address is still in use
	lost = *g.s.View().Task("t2")
	lost.Desired = cluster.StateShutdown
	g.apply(store.UpdateTask(&lost))
	has("t3", "[10.1.0.50]")
	g.task("t4", "db")
	has("t4", taken)
}

func TestAutomaticPortsTakeNoneOfOthers(t *testing.T) {
	g := newStage(t)
	g.apply(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}))
	g.network("in", ingress)
	at := func(a string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{labels.PublishAddress: a} }
	}
	fixed := publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 30000})
	g.service("a", fixed, at("192.0.2.1"))
	g.service("b", fixed, at("192.0.2.2"))
	g.service("host", publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 30001, PublishMode: swarm.PortConfigPublishModeHost}))
	g.settle()
	g.service("b", publish(swarm.PortConfig{TargetPort: 80}), at("192.0.2.1"))
	g.settle()
	if got := g.s.View().Service("b").Ports[0].PublishedPort; got != 30002 {
		t.Errorf("b has the port %d, want the first that no other service has", got)
	}
}
