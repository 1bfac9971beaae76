package control

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// setIngress gives the ingress network an automatic subnet.
func (s *swarmOf) setIngress(t *testing.T, subnet string) {
	n := *s.store.View().Ingress()
	n.Subnet = netip.MustParsePrefix(subnet)
	s.propose(t, store.Networks.Update(&n))
}

func TestRenumberingChangesOnlyWhatItCanImprove(t *testing.T) {
	for name, c := range map[string]struct {
		from, host, subnet, want string
		updating, nodePaused     bool
	}{
		"an old default":  {from: "10.0.0.0/24", want: "10.236.0.0/20"},
		"too small":       {from: "10.236.0.0/24", want: "10.236.16.0/20"},
		"an overlap":      {from: "10.236.0.0/20", host: "10.236.0.0/16", want: "10.237.0.0/20"},
		"nothing wrong":   {from: "10.236.0.0/20", want: "10.236.0.0/20"},
		"a chosen subnet": {from: "10.0.0.0/24", subnet: "10.30.0.0/16", want: "10.30.0.0/16"},
		"docker0":         {from: "10.0.0.0/24", subnet: "172.17.0.0/16", want: "their bridges"},
		"in a route":      {from: "10.0.0.0/24", host: "10.5.0.0/16", subnet: "10.5.1.0/24", want: "of node manager1"},
		"in use":          {from: "10.0.0.0/24", subnet: "10.0.0.0/16", want: "of the network ingress"},
		"a name server":   {from: "10.0.0.0/24", host: "10.5.0.2/32", subnet: "10.5.0.0/16", want: "of node manager1"},
		"loopback":        {from: "10.0.0.0/24", subnet: "127.0.0.0/16", want: "not an IPv4 subnet"},
		"no room":         {from: "10.0.0.0/24", subnet: "10.5.0.0/29", want: "5 addresses, but 6"},
		"a failed update": {from: "10.0.0.0/24", updating: true, want: "unfinished update"},
		"a paused node":   {from: "10.0.0.0/24", nodePaused: true, want: "is paused"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			s.setIngress(t, c.from)
			before, node := s.store.View().Ingress(), *s.store.View().Node("m1")
			if c.host != "" {
				node.HostSubnets = []netip.Prefix{netip.MustParsePrefix(c.host)}
			}
			if c.nodePaused {
				node.Spec = &swarm.NodeSpec{Availability: swarm.NodeAvailabilityPause}
			}
			web := &cluster.Service{ID: "web", Spec: &swarm.ServiceSpec{}}
			if c.updating {
				web.Update = &swarm.UpdateStatus{State: swarm.UpdateStatePaused}
			}
			s.propose(t, store.Nodes.Update(&node), store.Services.Create(web))
			for _, id := range "abcdef" {
				s.propose(t, store.CreateTask(&cluster.Task{
					ID: string(id), ServiceID: "web", SpecVersion: s.store.View().Service("web").SpecVersion, NodeID: "m1",
					Desired: cluster.StateRunning, Networks: []cluster.Attachment{{NetworkID: before.ID}},
				}))
			}
			subnet, _ := netip.ParsePrefix(c.subnet) // zero if it is empty
			got, err := s.apis["m2"].Swarm.RenumberIngress(t.Context(), skepapi.RenumberRequest{Subnet: subnet})
			if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && got.To.String() != c.want {
				t.Errorf("got %s, %v; want %s", got.To, err, c.want)
			}
			if replaced := s.store.View().IngressID() != before.ID; replaced != (err == nil && c.want != c.from) {
				t.Errorf("the network was replaced: %v", replaced)
			}
		})
	}
}

func TestRenumberingEnlargesIngressInAChosenPool(t *testing.T) {
	s := newSwarm(t)
	c := *s.store.View().Cluster()
	c.DefaultAddrPool = []netip.Prefix{netip.MustParsePrefix("10.20.0.0/18")}
	s.propose(t, store.PutCluster(&c))
	s.setIngress(t, "10.20.0.0/24")
	got, err := s.apis["m2"].Swarm.RenumberIngress(t.Context(), skepapi.RenumberRequest{})
	if err != nil || got.To.String() != "10.20.4.0/22" {
		t.Fatalf("got %s, %v", got.To, err)
	}
	if sizes := s.store.View().Ingress().Sizes; len(sizes) != 1 || sizes[0].Bits() != 22 {
		t.Errorf("the allocator is asked for the sizes %v", sizes)
	}
}

func TestRestoreMovesOnlyAutomaticSubnets(t *testing.T) {
	s := newSwarm(t)
	s.setIngress(t, "10.0.0.0/24")
	for name, subnet := range map[string]string{
		"automatic": "10.0.4.0/22", "chosen": "10.0.1.0/24", "fixed": "10.0.2.0/24", "far": "10.237.0.0/24",
	} {
		n := &cluster.Network{ID: name, Subnet: netip.MustParsePrefix(subnet), Spec: &swarm.NetworkSpec{}}
		if n.Spec.Name = name; name == "chosen" {
			n.Spec.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: n.Subnet}}}
		}
		s.propose(t, store.Networks.Create(n))
	}
	fixed := &swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: map[string]string{"skep.ip": "10.0.2.9"}}}
	s.propose(t, store.Services.Create(&cluster.Service{ID: "db", Spec: fixed}))
	s.propose(t, RenumberRestored(s.store.View())...)
	for name, want := range map[string]string{
		"ingress": "10.236.0.0/20", "automatic": "10.236.16.0/22",
		"chosen": "10.0.1.0/24", "fixed": "10.0.2.0/24", "far": "10.237.0.0/24",
	} {
		if got := s.store.View().NetworkByName(name).Subnet; got.String() != want {
			t.Errorf("%s has %s, want %s", name, got, want)
		}
	}
}

func TestIngressIsNotReadyAfterATaskFailedForGood(t *testing.T) {
	s := newSwarm(t)
	s.setIngress(t, "10.236.0.0/20")
	spec := &swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}}
	spec.Name = "web"
	s.propose(t, store.Services.Create(&cluster.Service{ID: "web", Spec: spec}))
	v := s.store.View()
	s.propose(t, store.CreateTask(&cluster.Task{
		ID: "t", ServiceID: "web", SpecVersion: v.Service("web").SpecVersion, Slot: 1,
		Desired: cluster.StateShutdown, Status: cluster.Status{State: cluster.StateFailed, Err: "exit 1"},
		Networks: []cluster.Attachment{{NetworkID: v.IngressID(), Addr: netip.MustParseAddr("10.236.0.5")}},
	}))
	if got, err := s.apis["m2"].Swarm.Ingress(t.Context()); err != nil || got.Pending["web"] != "exit 1" {
		t.Errorf("got %+v, %v", got, err)
	}
}
