package control

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// On any manager, a proposal is refused with the same errors as its parts. The swarm never changes.
func TestAProposalIsCheckedAndNotWritten(t *testing.T) {
	s := newSwarm(t)
	taken, err := s.apis["m1"].Services.Create(t.Context(),
		published(webSpec("taken"), swarm.PortConfig{TargetPort: 80, PublishedPort: 8080}), ServiceOptions{})
	if err != nil {
		t.Fatal(err)
	}
	config := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "page"}, Data: []byte("x")}
	web := published(webSpec("web"), swarm.PortConfig{TargetPort: 80, PublishedPort: 8080})
	web.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "front"}}
	web.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{{ConfigName: "page", File: &swarm.ConfigReferenceFileTarget{Name: "/page"}}}
	front := network.CreateRequest{Name: "front", Driver: "overlay"}
	renamed := webSpec("web.1")
	subnet := front
	subnet.IPAM = &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.5.0.0/24")}}}
	addressed := webSpec("web")
	addressed.Labels = map[string]string{labels.IP: "10.5.0.10"}
	addressed.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "front"}}
	for _, c := range []struct {
		name string
		p    skepapi.Proposal
		want string // "": it is accepted
	}{
		{"whole", skepapi.Proposal{Removed: []string{taken.ID}, Networks: []network.CreateRequest{front}, Configs: []swarm.ConfigSpec{config}, Services: []skepapi.ProposedService{{Spec: web}}}, ""},
		{"address in a network that has no subnet yet", skepapi.Proposal{Networks: []network.CreateRequest{subnet}, Services: []skepapi.ProposedService{{Spec: addressed}}}, ""},
		{"port", skepapi.Proposal{Networks: []network.CreateRequest{front}, Configs: []swarm.ConfigSpec{config}, Services: []skepapi.ProposedService{{Spec: web}}}, "service web: rpc error: code = InvalidArgument desc = port '8080' is already in use by service 'taken'"},
		{"network", skepapi.Proposal{Removed: []string{taken.ID}, Configs: []swarm.ConfigSpec{config}, Services: []skepapi.ProposedService{{Spec: web}}}, "service web: network front not found"},
		{"config", skepapi.Proposal{Removed: []string{taken.ID}, Networks: []network.CreateRequest{front}, Services: []skepapi.ProposedService{{Spec: web}}}, "service web: rpc error: code = InvalidArgument desc = malformed config reference"},
		{"name", skepapi.Proposal{Services: []skepapi.ProposedService{{Spec: renamed}}}, "service web.1: rpc error: code = InvalidArgument desc = name must be valid"},
		{"update", skepapi.Proposal{Services: []skepapi.ProposedService{{ID: taken.ID, Spec: webSpec("taken")}}}, ""},
		{"duplicate name", skepapi.Proposal{Networks: []network.CreateRequest{front, front}}, "network front: network with name front already exists"},
	} {
		for id, api := range s.apis {
			was := s.store.View().Index()
			err := api.Proposals.Check(t.Context(), c.p)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s at %s: got %v, want %q", c.name, id, err, c.want)
			}
			if v := s.store.View(); v.Index() != was || len(v.Services()) != 1 || v.NetworkByName("front") != nil {
				t.Errorf("%s at %s: something was written", c.name, id)
			}
		}
	}
}

// A misspelt label would be silently ignored. Services that already have one keep running and can be
// updated.
func TestMisspeltLabelsAreRefused(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	spec := webSpec("web")
	spec.Labels = map[string]string{"skep.fense": "30s"}
	if _, err := a.Services.Create(t.Context(), spec, ServiceOptions{}); err == nil || !strings.Contains(err.Error(), "the nearest is skep.fence") {
		t.Errorf("a service: %v", err)
	}
	spec = webSpec("web")
	spec.TaskTemplate.ContainerSpec.Labels = map[string]string{"skep.labels.templates": "maybe"}
	if _, err := a.Services.Create(t.Context(), spec, ServiceOptions{}); err == nil ||
		!strings.Contains(err.Error(), `"maybe" is not valid. Valid values: true, false`) {
		t.Errorf("invalid boolean label: got %v, want the valid values listed", err)
	}
	if _, err := a.Secrets.Create(t.Context(),
		swarm.SecretSpec{Annotations: swarm.Annotations{Name: "k", Labels: map[string]string{"skep.registri": "x"}}, Data: []byte("x")}); err == nil ||
		!strings.Contains(err.Error(), "the nearest is skep.registry") {
		t.Errorf("a secret: %v", err)
	}
	own := map[string]string{labels.Registry: "10.0.0.1:5000", labels.RegistryCA: "x"} // as skep registry enable writes them
	if _, err := a.Secrets.Create(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "registry", Labels: own}, Data: []byte("x")}); err != nil {
		t.Errorf("the secret of the swarm's registry: %v", err)
	}

	old := webSpec("old")
	old.Labels = map[string]string{"skep.fense": "30s"}
	stored := &cluster.Service{ID: "old", Spec: &old}
	if err := normalize(stored.Spec); err != nil {
		t.Fatal(err)
	}
	s.propose(t, store.Services.Create(stored))
	next := old
	next.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "busybox:2"}
	if _, err := a.Services.Update(t.Context(), "old", s.store.View().Service("old").Version, next, ServiceOptions{}); err != nil {
		t.Errorf("an update that leaves the label as it is: %v", err)
	}
	next.Labels = map[string]string{"skep.fense": "60s"}
	if _, err := a.Services.Update(t.Context(), "old", s.store.View().Service("old").Version, next, ServiceOptions{}); err == nil {
		t.Error("an update of the label is accepted")
	}
}

func TestMisspeltLabelsOfOtherObjectsAreRefused(t *testing.T) {
	s := newSwarm(t)
	a, now := s.apis["m1"], s.store.View().Cluster()
	misspelt := swarm.Annotations{Labels: map[string]string{"skep.underly": "wireguard"}}
	spec := *now.Spec
	spec.Annotations = misspelt
	_, err := a.Networks.Create(t.Context(), network.CreateRequest{Name: "n", Labels: misspelt.Labels})
	for on, err := range map[string]error{
		"a network": err,
		"a node":    a.Nodes.Update(t.Context(), "m1", s.store.View().Node("m1").Version, swarm.NodeSpec{Annotations: misspelt}),
		"the swarm": a.Swarm.Update(t.Context(), now.Version, spec, UpdateFlags{}),
	} {
		if err == nil || !strings.Contains(err.Error(), "there is no label skep.underly on "+on+": the nearest is skep.underlay") {
			t.Errorf("%s: %v", on, err)
		}
	}
}
