package control

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// TestStoredValuesStayAllowed checks that a rule added after an object was stored does not prevent updates
// of its other fields. TestUnrunnableSpecsAreRefused covers services.
func TestStoredValuesStayAllowed(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	labels := map[string]string{"old": strings.Repeat("x", maxLabels)}
	notes := swarm.Annotations{Name: "old", Labels: labels}
	sw := *s.store.View().Cluster()
	spec := *sw.Spec
	spec.Raft.ElectionTick = spec.Raft.HeartbeatTick
	sw.Spec = &spec
	s.propose(t, store.PutCluster(&sw),
		store.Nodes.Create(&cluster.Node{ID: "n", Spec: &swarm.NodeSpec{Annotations: notes, Role: "worker", Availability: "active"}}),
		store.Secrets.Create(&cluster.Secret{ID: "s", Spec: &swarm.SecretSpec{Annotations: notes, Data: []byte("x")}}),
		store.Configs.Create(&cluster.Config{ID: "c", Spec: &swarm.ConfigSpec{Annotations: notes, Data: []byte("x")}}))
	with := func(key string) swarm.Annotations {
		more := maps.Clone(labels)
		if key != "" {
			delete(more, "old")
			more["longer"] = strings.Repeat("x", maxLabels+1)
		}
		return swarm.Annotations{Name: "old", Labels: more}
	}
	v := func() store.View { return s.store.View() }
	for what, update := range map[string]func(swarm.Annotations) error{
		"node": func(n swarm.Annotations) error {
			return a.Nodes.Update(t.Context(), "n", v().Node("n").Version, swarm.NodeSpec{Annotations: n, Availability: "drain"})
		},
		"secret": func(n swarm.Annotations) error {
			return a.Secrets.Update(t.Context(), "s", store.Secrets.Get(v(), "s").Version, swarm.SecretSpec{Annotations: n})
		},
		"config": func(n swarm.Annotations) error {
			return a.Configs.Update(t.Context(), "c", store.Configs.Get(v(), "c").Version, swarm.ConfigSpec{Annotations: n})
		},
	} {
		told(t, what, update(with("")), "")
		told(t, what, update(with("longer")), "labels of 262151 bytes are more than 262144")
	}
	history := swarm.Spec{Orchestration: swarm.OrchestrationConfig{TaskHistoryRetentionLimit: ptr(int64(3))}}
	told(t, "swarm", a.Swarm.Update(t.Context(), v().Cluster().Version, history, UpdateFlags{}), "")
	history.Raft.HeartbeatTick = 9
	told(t, "swarm", a.Swarm.Update(t.Context(), v().Cluster().Version, history, UpdateFlags{}), "invalid election tick")
}

// TestPreviousSpecIsCheckedForConflicts checks that a service does not get back an earlier port, network
// or secret if another service now has it, or it was removed.
func TestPreviousSpecIsCheckedForConflicts(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	secret, err := a.Secrets.Create(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Networks.Create(t.Context(), network.CreateRequest{Name: "net"}); err != nil {
		t.Fatal(err)
	}
	port := swarm.PortConfig{TargetPort: 80, PublishedPort: 8080}
	withKey, inNet := webSpec("b"), webSpec("c")
	withKey.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: secret, SecretName: "key", File: &swarm.SecretReferenceFileTarget{Name: "key"}}}
	inNet.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "net"}}
	specs := map[string]swarm.ServiceSpec{ // by the expected error
		"port '8080' is already in use by service 'other'": published(webSpec("a"), port),
		"secret not found: key":                            withKey,
		"network net not found":                            inNet,
	}
	update := func(spec swarm.ServiceSpec) error {
		now := s.store.View().ServiceByName(spec.Name)
		_, err := a.Services.Update(t.Context(), now.ID, now.Version, spec, ServiceOptions{})
		return err
	}
	for _, spec := range specs {
		if _, err := a.Services.Create(t.Context(), spec, ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
		told(t, "without it", update(webSpec(spec.Name)), "")
	}
	if _, err := a.Services.Create(t.Context(), published(webSpec("other"), port), ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(a.Secrets.Remove(t.Context(), "key"), a.Networks.Remove(t.Context(), "net")); err != nil {
		t.Fatal(err)
	}
	for want, spec := range specs {
		told(t, "with it again", update(spec), want)
	}
}

// TestTheSameLabelIsNamed: if several labels are wrong, each run names the same one.
func TestTheSameLabelIsNamed(t *testing.T) {
	wrong := map[string]string{}
	for _, k := range []string{"a", "b", "c", "d", "e", "f"} {
		wrong[k] = "\xff"
	}
	for range 20 {
		if err := checkLabels(wrong); err == nil || !strings.Contains(err.Error(), `"a"`) {
			t.Fatal(err)
		}
	}
}
