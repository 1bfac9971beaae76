package control

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestPublishingLabelsAreValidated: labels with invalid values are refused.
func TestPublishingLabelsAreValidated(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	made := &cluster.Network{ID: "app", Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: "app"}}, Subnet: netip.MustParsePrefix("10.5.0.0/24")}
	s.propose(t, store.Networks.Create(made))
	web := swarm.PortConfig{TargetPort: 80, PublishedPort: 80}
	host := swarm.PortConfig{TargetPort: 81, PublishedPort: 81, PublishMode: swarm.PortConfigPublishModeHost}
	spec := func(label string, ports ...swarm.PortConfig) swarm.ServiceSpec {
		x := published(webSpec("x"), ports...)
		name, value, _ := strings.Cut(label, " ")
		x.Labels = map[string]string{name: value}
		return x
	}
	in := func(x swarm.ServiceSpec) swarm.ServiceSpec {
		x.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "app"}}
		return x
	}
	alone := func(x swarm.ServiceSpec, replicas uint64, order swarm.UpdateOrder) swarm.ServiceSpec {
		x.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR}
		x.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
		x.UpdateConfig = &swarm.UpdateConfig{Order: order}
		return x
	}
	for _, c := range []struct {
		spec swarm.ServiceSpec
		kind func(error) bool
		want string
	}{
		{spec("skep.publish.address here", web), errdefs.IsInvalidArgument, `"here" is not valid. Valid values: List of ADDRESS:PORT`},
		{spec("skep.publish.address 192.0.2.1:81", web), errdefs.IsInvalidArgument, "has 192.0.2.1:81/tcp, but the service does not publish port 81/tcp"},
		{spec("skep.publish.address 192.0.2.1"), errdefs.IsInvalidArgument, "publishes no port"},
		{spec("skep.publish.address fd00::1", web), errdefs.IsInvalidArgument, "the ingress network has no IPv6"},
		{spec("skep.publish.float 192.0.2.1", web, host), errdefs.IsInvalidArgument, "port 81 is published in host mode, where its task is"},
		{spec("skep.publish.float 192.0.2.1:80", web), errdefs.IsInvalidArgument, "Valid values: List of ADDRESS[/LENGTH]"},
		{spec("skep.publish.proxy 2", web), errdefs.IsInvalidArgument, "Valid values: v1, v2"},
		{spec("skep.publish.proxy v2", web, host), errdefs.IsInvalidArgument, "port 81 is published in host mode, where its task sees the address of the client"},
		{spec("skep.ip 10.5.0.9"), errdefs.IsInvalidArgument, "in none of the service's networks"},
		{alone(in(spec("skep.ip 10.5.0.9")), 2, ""), errdefs.IsInvalidArgument, "it can have one replica"},
		{alone(in(spec("skep.ip 10.5.0.9")), 1, swarm.UpdateOrderStartFirst), errdefs.IsInvalidArgument, "cannot start first"},
		{in(spec("skep.ip 10.5.0.9,10.5.0.10")), errdefs.IsInvalidArgument, "are in one network"},
		{spec("skep.weight web"), errdefs.IsInvalidArgument, "Valid values: SERVICE=PERCENT"},
		{spec("skep.weight web=101"), errdefs.IsInvalidArgument, "Valid values: SERVICE=PERCENT"},
		{spec("skep.weight x=10"), errdefs.IsInvalidArgument, "names the service itself"},
		{spec("skep.affinity cookie"), errdefs.IsInvalidArgument, "Valid values: source"},
		{spec("skep.unready.grace 1"), errdefs.IsInvalidArgument, "Valid values: Duration, 1s to 24h"},
	} {
		if _, err := a.Services.Create(t.Context(), c.spec, ServiceOptions{}); err == nil || !c.kind(err) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: %v, want %q", c.spec.Labels, err, c.want)
		}
	}
	for i, x := range []swarm.ServiceSpec{
		spec("skep.publish.address 192.0.2.1", web), spec("skep.publish.address 192.0.2.2:80", web), spec("skep.publish.sources 10.0.0.0/8", swarm.PortConfig{TargetPort: 80}),
		in(spec("skep.ip 10.5.0.9")), spec("skep.weight web=10"), spec("skep.publish.float 192.0.2.9/24", web), spec("skep.publish.proxy v2", swarm.PortConfig{TargetPort: 80}), spec("skep.publish.sources 10.0.0.0/8", host),
		alone(in(spec("skep.ip 10.5.0.11")), 1, swarm.UpdateOrderStopFirst),
	} {
		x.Name = string(rune('a' + i))
		if _, err := a.Services.Create(t.Context(), x, ServiceOptions{}); err != nil {
			t.Errorf("%v: %v", x.Labels, err)
		}
	}
	clash := spec("skep.publish.address 192.0.2.2", swarm.PortConfig{TargetPort: 80, PublishedPort: 80, Protocol: network.TCP})
	if _, err := a.Services.Create(t.Context(), clash, ServiceOptions{}); err == nil ||
		!strings.Contains(err.Error(), "port '80' is already in use by service 'b'") {
		t.Errorf("an address that another service has: %v", err)
	}
}

// TestRoutingMeshNeedsIngressNetwork checks that without an ingress network a service cannot publish ports
// in the routing mesh, in create or in update.
func TestRoutingMeshNeedsIngressNetwork(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	if _, err := a.Services.Create(t.Context(), webSpec("web"), ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := a.Networks.Remove(t.Context(), "ingress"); err != nil {
		t.Fatal(err)
	}
	mesh := swarm.PortConfig{TargetPort: 80, PublishedPort: 80}
	const want = "service needs ingress network, but no ingress network is present"
	_, err := a.Services.Create(t.Context(), published(webSpec("new"), mesh), ServiceOptions{})
	told(t, "create", err, want)
	_, err = a.Services.Update(t.Context(), "web", s.store.View().ServiceByName("web").Version, published(webSpec("web"), mesh), ServiceOptions{})
	told(t, "update", err, want)
	mesh.PublishMode = swarm.PortConfigPublishModeHost
	_, err = a.Services.Create(t.Context(), published(webSpec("host"), mesh), ServiceOptions{})
	told(t, "in host mode", err, "")
}
