package control

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestNodes(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m2"]
	s.propose(t, store.Nodes.Create(&cluster.Node{ID: "w1", Spec: &swarm.NodeSpec{Role: "worker", Availability: "active"}, Role: "worker",
		Description: &swarm.NodeDescription{Hostname: "worker1"}, Status: cluster.NodeStatus{State: swarm.NodeStateReady}}))
	list, err := a.Nodes.List(t.Context(), Filters{"role": {"manager": true}})
	if err != nil || len(list) != 1 || !list[0].ManagerStatus.Leader || list[0].ManagerStatus.Reachability != "reachable" {
		t.Errorf("managers: %+v, %v", list, err)
	}
	n, err := a.Nodes.Get(t.Context(), "worker1")
	if err != nil {
		t.Fatal(err)
	}
	update := func(ref string, spec swarm.NodeSpec) error {
		n, err := a.Nodes.Get(t.Context(), ref)
		if err != nil {
			return err
		}
		return a.Nodes.Update(t.Context(), ref, n.Version.Index, spec)
	}
	check := func(what string, err error, want string) {
		t.Helper()
		if (err == nil) != (want == "") || err != nil && err.Error() != want {
			t.Errorf("%s: %v, want %q", what, err, want)
		}
	}
	check("drain", update("worker1", swarm.NodeSpec{Availability: "drain"}), "")
	check("stale", a.Nodes.Update(t.Context(), "worker1", n.Version.Index, swarm.NodeSpec{}), "rpc error: code = Unknown desc = update out of sequence")
	check("availability", update("worker1", swarm.NodeSpec{Availability: "bogus"}), `invalid Availability: "bogus"`)
	check("role", update("worker1", swarm.NodeSpec{Role: "bogus"}), `invalid Role: "bogus"`)
	check("the last manager", update("manager1", swarm.NodeSpec{Role: "worker"}), "rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm")
	check("promote", update("worker1", swarm.NodeSpec{Role: "manager"}), "")
	check("a manager that has not joined yet", update("worker1", swarm.NodeSpec{Role: "worker"}), "rpc error: code = NotFound desc = can't find manager in raft memberlist")
	s.members = append(s.members, raftlog.Member{ID: "w1"})
	check("the quorum", update("manager1", swarm.NodeSpec{Role: "worker"}), "rpc error: code = FailedPrecondition desc = can't remove member from the raft: this would result in a loss of quorum")
	check("rm of a manager", a.Nodes.Remove(t.Context(), "w1", true),
		"rpc error: code = FailedPrecondition desc = node w1 is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal")
	check("demote", update("worker1", swarm.NodeSpec{Role: "worker"}), "")
	s.members = s.members[:1]
	check("rm of a node that is up", a.Nodes.Remove(t.Context(), "worker1", false),
		"rpc error: code = FailedPrecondition desc = node w1 is not down and can't be removed")
	check("rm --force", a.Nodes.Remove(t.Context(), "worker1", true), "")
	check("gone", a.Nodes.Remove(t.Context(), "worker1", true), "node worker1 not found")
	if s.store.View().Cluster().RemovedNodes["w1"].Before(time.Now().Add(24 * time.Hour)) {
		t.Error("the removed node's certificate is not revoked")
	}
}

// TestRemovedNodeLosesAccess checks that a node is refused until its own certificate ends, even if new ones
// are shorter, and that the gossip key is replaced.
func TestRemovedNodeLosesAccess(t *testing.T) {
	s := newSwarm(t)
	ends := time.Now().Add(10 * s.store.View().Cluster().Spec.CAConfig.NodeCertExpiry)
	s.propose(t, store.Nodes.Create(&cluster.Node{ID: "w1", Spec: &swarm.NodeSpec{Role: "worker"}, CertificateEnds: ends}))

	if err := s.apis["m1"].Nodes.Remove(t.Context(), "w1", true); err != nil {
		t.Fatal(err)
	}

	c := s.store.View().Cluster()
	if !c.Gossip.Stale {
		t.Error("the gossip key is not stale")
	}
	if until := c.RemovedNodes["w1"]; !until.Equal(ends) {
		t.Errorf("the node is refused until %v, and its certificate ends at %v", until, ends)
	}
}

// TestRootRotationRightAfterInit checks that a rotation can start before the first manager has a session.
func TestRootRotationRightAfterInit(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	sw, err := a.Swarm.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	sw.Spec.CAConfig.ForceRotate++
	if err := a.Swarm.Update(t.Context(), sw.Version.Index, sw.Spec, UpdateFlags{}); err != nil || s.store.View().Cluster().RootCA.Next == nil {
		t.Errorf("no rotation has started: %v", err)
	}
}

// TestRemoveAfterDemote: the removal of a manager that was demoted a moment ago waits until it has
// left the Raft group.
func TestRemoveAfterDemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwarm(t)
		s.propose(t, store.Nodes.Create(&cluster.Node{ID: "m3", Spec: &swarm.NodeSpec{Role: "worker", Availability: "active"}, Manager: &cluster.Manager{}}))
		removed := make(chan error, 1)
		go func() { removed <- s.apis["m2"].Nodes.Remove(t.Context(), "m3", true) }()
		synctest.Wait()
		if len(removed) > 0 {
			t.Fatalf("Remove returned before the demotion finished: %v", <-removed)
		}
		n := *s.store.View().Node("m3")
		n.Manager = nil
		s.propose(t, store.Nodes.Update(&n))
		if err := <-removed; err != nil {
			t.Error(err)
		}
	})
}

// TestSwarmUpdateAfterANodeWasRemoved: an update is stale only if a user has changed the swarm since
// the version that it is based on.
func TestSwarmUpdateAfterANodeWasRemoved(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m2"]
	s.propose(t, store.Nodes.Create(&cluster.Node{ID: "w1", Spec: &swarm.NodeSpec{Role: "worker", Availability: "active"}, Role: "worker"}))
	read, err := a.Swarm.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Nodes.Remove(t.Context(), "w1", true); err != nil {
		t.Fatal(err)
	}
	if now, err := a.Swarm.Get(t.Context()); err != nil || now.Version.Index == read.Version.Index {
		t.Fatalf("the removal has not changed the swarm: %v", err)
	}
	if err := a.Swarm.Update(t.Context(), read.Version.Index, read.Spec, UpdateFlags{}); err != nil {
		t.Error(err)
	}
	if err := a.Swarm.Update(t.Context(), read.Version.Index, read.Spec, UpdateFlags{}); err == nil ||
		!strings.Contains(err.Error(), "update out of sequence") {
		t.Errorf("over another user's update: %v", err)
	}
}

func TestSwarmUpdate(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m2"]
	before, err := a.Swarm.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(DefaultSpec(), before.Spec, cmpopts.EquateEmpty()); d != "" || fmt.Sprint(before.DefaultAddrPool) != "[10.0.0.0/8]" || before.SubnetSize != 24 || before.DataPathPort != 4789 || before.TLSInfo.CertIssuerSubject == nil {
		t.Errorf("a new swarm: %s", d)
	}
	update := func(version uint64, change func(*swarm.Spec), flags UpdateFlags) error {
		spec := before.Spec
		change(&spec)
		return a.Swarm.Update(t.Context(), version, spec, flags)
	}
	same := func(*swarm.Spec) {}
	v := before.Version.Index
	for want, change := range map[string]func(*swarm.Spec){
		"rpc error: code = InvalidArgument desc = minimum certificate expiry time is: 1h0m0s":                          func(s *swarm.Spec) { s.CAConfig.NodeCertExpiry = time.Minute },
		"rpc error: code = InvalidArgument desc = heartbeat time period cannot be a negative duration":                 func(s *swarm.Spec) { s.Dispatcher.HeartbeatPeriod = -1 },
		"rpc error: code = InvalidArgument desc = modification of cluster name is not allowed":                         func(s *swarm.Spec) { s.Name = "mine" },
		`rpc error: code = InvalidArgument desc = the label skep.underlay stays as it was when the swarm was made: ""`: func(s *swarm.Spec) { s.Labels = map[string]string{"skep.underlay": "wireguard"} },
	} {
		if err := update(v, change, UpdateFlags{}); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if err := update(v, func(s *swarm.Spec) { s.Orchestration.TaskHistoryRetentionLimit = ptr(int64(3)) }, UpdateFlags{RotateWorkerToken: true}); err != nil {
		t.Fatal(err)
	}
	if err := update(v, same, UpdateFlags{}); err == nil || err.Error() != "rpc error: code = Unknown desc = update out of sequence" {
		t.Errorf("a stale update: %v", err)
	}
	after, err := a.Swarm.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if *after.Spec.Orchestration.TaskHistoryRetentionLimit != 3 || after.JoinTokens.Worker == before.JoinTokens.Worker || after.JoinTokens.Manager != before.JoinTokens.Manager {
		t.Errorf("after: %+v", after)
	}
}

func TestNetworks(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m2"]
	id, err := a.Networks.Create(t.Context(), network.CreateRequest{Name: "att", Driver: "overlay", Attachable: true,
		IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.77.0.0/24")}}}})
	if err != nil {
		t.Fatal(err)
	}
	list, err := a.Networks.List(t.Context())
	if err != nil || len(list) != 2 {
		t.Errorf("%d networks, %v; want ingress and att", len(list), err)
	}
	ingress := s.store.View().NetworkByName("ingress").ID
	for want, r := range map[string]network.CreateRequest{
		"network with name att already exists":                                                        {Name: "att"},
		"rpc error: code = AlreadyExists desc = ingress network (" + ingress + ") is already present": {Name: "ing2", Ingress: true},
		"rpc error: code = InvalidArgument desc = name must be valid as a DNS name component":         {Name: "a b"},
		"could not find plugin foo in v1 plugin registry: plugin not found":                           {Name: "mac", Driver: "foo"},
		`only one instance of "host" network is allowed`:                                              {Name: "again", Driver: "host"},
		"IPv4 cannot be disabled in a Swarm scoped network":                                           {Name: "six", EnableIPv4: new(bool)},
		"the subnet 10.0.0.0/31 must have a prefix of 8 to 29 bits":                                   {Name: "tiny", IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.0.0.0/31")}}}},
	} {
		if _, err := a.Networks.Create(t.Context(), r); err == nil || err.Error() != want {
			t.Errorf("%s: %v, want %s", r.Name, err, want)
		}
	}
	for _, c := range []struct {
		mtu         string
		ipv6, valid bool
	}{{"0", false, true}, {"67", false, false}, {"68", false, true}, {"65535", false, true}, {"65536", false, false}, {"1279", true, false}} {
		r := network.CreateRequest{Name: "mtu" + c.mtu, EnableIPv6: &c.ipv6, Options: map[string]string{"com.docker.network.driver.mtu": c.mtu}}
		if _, err := a.Networks.Create(t.Context(), r); c.valid != (err == nil) || err != nil && !strings.Contains(err.Error(), "mtu must be") {
			t.Errorf("%+v: %v", c, err)
		}
	}
	spec := webSpec("web")
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "att"}}
	svc, err := a.Services.Create(t.Context(), spec, ServiceOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := s.store.View().Service(svc.ID).Spec.TaskTemplate.Networks[0].Target; got != id {
		t.Errorf("the service refers to %q, want %q", got, id)
	}
	if err := a.Networks.Remove(t.Context(), "att"); err == nil ||
		err.Error() != "rpc error: code = FailedPrecondition desc = network "+id+" is in use by service "+svc.ID {
		t.Errorf("in use: %v", err)
	}
	if err := a.Services.Remove(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}
	s.propose(t, store.CreateTask(&cluster.Task{ID: "t", Desired: cluster.StateShutdown, Attach: &cluster.Attach{NetworkID: id},
		Status: cluster.Status{State: cluster.StateRunning}}))
	if err := a.Networks.Remove(t.Context(), "att"); err != nil {
		t.Fatal(err)
	}
	if n := s.store.View().Network(id); n == nil || !n.PendingDelete {
		t.Errorf("a network with an ending task: %+v", n)
	}
	if _, err := a.Networks.Get(t.Context(), "att"); !errdefs.IsNotFound(err) {
		t.Errorf("a removed network: %v", err)
	}
	if _, err := a.Networks.Create(t.Context(), network.CreateRequest{Name: "att"}); err != nil {
		t.Errorf("the name of the removed network cannot be reused: %v", err)
	}
	if err := a.Networks.Remove(t.Context(), "host"); !errdefs.IsPermissionDenied(err) {
		t.Errorf("removing the host network: %v, want permission denied", err)
	}
}

// TestNetworkCanBeRemovedRightAfterItsService: a network can be removed while tasks of a removed service
// are still in it, and its name can be used again at once.
func TestNetworkCanBeRemovedRightAfterItsService(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	overlay := network.CreateRequest{Name: "back", Driver: "overlay"}
	id, err := a.Networks.Create(t.Context(), overlay)
	if err != nil {
		t.Fatal(err)
	}
	spec := webSpec("web")
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "back"}}
	for range 2 { // as often as a stack is removed and deployed
		web, err := a.Services.Create(t.Context(), spec, ServiceOptions{})
		if err != nil {
			t.Fatal(err)
		}
		svc := s.store.View().Service(web.ID)
		s.propose(t, store.CreateTask(&cluster.Task{
			ID: ident.New(), ServiceID: svc.ID, SpecVersion: svc.SpecVersion, Slot: 1, NodeID: "m1", Desired: cluster.StateRunning,
			Networks: []cluster.Attachment{{NetworkID: id}}, Status: cluster.Status{State: cluster.StateRunning},
		}))
		if err := a.Networks.Remove(t.Context(), "back"); err == nil {
			t.Fatal("a network in use by a service was removed")
		}
		if err := a.Services.Remove(t.Context(), "web"); err != nil {
			t.Fatal(err)
		}
		if err := a.Networks.Remove(t.Context(), "back"); err != nil {
			t.Fatal(err)
		}
		if n := s.store.View().Network(id); n == nil || !n.PendingDelete {
			t.Errorf("network = %+v; want deletion pending until its last task ends", n)
		}
		if _, err := a.Services.Create(t.Context(), spec, ServiceOptions{}); !errdefs.IsNotFound(err) {
			t.Errorf("a service in a removed network: %v", err)
		}
		if id, err = a.Networks.Create(t.Context(), overlay); err != nil {
			t.Fatal("the name of the removed network cannot be reused:", err)
		}
	}
}

// TestNetworksSayWhatTheyWaitFor checks that inspect shows the reason in the options, since the API has no
// field for it.
func TestNetworksSayWhatTheyWaitFor(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	id, err := a.Networks.Create(t.Context(), network.CreateRequest{Name: "late"})
	if err != nil {
		t.Fatal(err)
	}
	for _, why := range []string{"Pool overlaps with other one on this address space", ""} {
		n := *s.store.View().Network(id)
		n.AllocErr = why
		s.propose(t, store.Networks.Update(&n))
		got, err := a.Networks.Get(t.Context(), "late")
		if err != nil || got.Options["skep.waits"] != why {
			t.Errorf("%v, %v; want %q", got.Options, err, why)
		}
	}
}

func TestSecretsAndConfigs(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m2"]
	id, err := a.Secrets.Create(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "my_secret"}, Data: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	cid, err := a.Configs.Create(t.Context(), swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "my_config"}, Data: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	const inv = "rpc error: code = InvalidArgument desc = "
	for want, spec := range map[string]swarm.SecretSpec{
		"rpc error: code = AlreadyExists desc = secret my_secret already exists":                                             {Annotations: swarm.Annotations{Name: "my_secret"}, Data: []byte("x")},
		inv + "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]": {Annotations: swarm.Annotations{Name: "bad/name"}, Data: []byte("x")},
		inv + "secret data must be larger than 0 and less than 512000 bytes":                                                 {Annotations: swarm.Annotations{Name: "big"}, Data: make([]byte, 512000)},
	} {
		if _, err := a.Secrets.Create(t.Context(), spec); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if _, err := a.Configs.Create(t.Context(), swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "big"}, Data: make([]byte, 1024000)}); err == nil ||
		err.Error() != inv+"config data must be larger than 0 and less than 1024000 bytes" {
		t.Error(err)
	}
	got, err := a.Secrets.Get(t.Context(), "my_secret")
	if err != nil || got.Spec.Data != nil {
		t.Errorf("a secret is shown: %q, %v", got.Spec.Data, err)
	}
	cfg, err := a.Configs.Get(t.Context(), cid[:10])
	if err != nil || string(cfg.Spec.Data) != "x" {
		t.Errorf("a config: %q, %v", cfg.Spec.Data, err)
	}
	if err := a.Secrets.Update(t.Context(), id, got.Version.Index,
		swarm.SecretSpec{Annotations: swarm.Annotations{Name: "my_secret", Labels: map[string]string{"a": "b"}}}); err != nil {
		t.Error(err)
	}
	if string(store.Secrets.Get(s.store.View(), id).Spec.Data) != "x" {
		t.Error("an update of the labels lost the secret")
	}
	if err := a.Configs.Update(t.Context(), cid, cfg.Version.Index, swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "my_config"},
		Data: []byte("y")}); err == nil || err.Error() != inv+"only updates to Labels are allowed" {
		t.Error(err)
	}
	spec := webSpec("u_secret")
	spec.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: id, SecretName: "my_secret", File: &swarm.SecretReferenceFileTarget{Name: "f"}}}
	spec.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{{ConfigID: cid, ConfigName: "my_config", File: &swarm.ConfigReferenceFileTarget{Name: "f"}}}
	if _, err := a.Services.Create(t.Context(), spec, ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := a.Secrets.Remove(t.Context(), "my_secret"); err == nil || err.Error() != inv+"secret 'my_secret' is in use by the following service: u_secret" {
		t.Error(err)
	}
	if err := a.Configs.Remove(t.Context(), "my_config"); err == nil || err.Error() != inv+"config 'my_config' is in use by the following service: u_secret" {
		t.Error(err)
	}
	if err := errors.Join(a.Services.Remove(t.Context(), "u_secret"), a.Secrets.Remove(t.Context(), id), a.Configs.Remove(t.Context(), cid)); err != nil {
		t.Error(err)
	}
	if err := a.Secrets.Remove(t.Context(), "nosuch"); err == nil || err.Error() != "secret nosuch not found" {
		t.Error(err)
	}
}

// TestSecretsWithADriver checks that such secrets have a driver and no data, and that updates do not
// change this.
func TestSecretsWithADriver(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m2"]
	spec := func(change func(*swarm.SecretSpec)) swarm.SecretSpec {
		out := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "db"}, Driver: &swarm.Driver{Name: "vault"}}
		change(&out)
		return out
	}
	for want, change := range map[string]func(*swarm.SecretSpec){
		"secret driver must have a name": func(s *swarm.SecretSpec) { s.Driver = &swarm.Driver{} },
		"has no data of its own":         func(s *swarm.SecretSpec) { s.Data = []byte("x") },
		"has no options": func(s *swarm.SecretSpec) {
			s.Driver = &swarm.Driver{Name: "vault", Options: map[string]string{"a": "b"}}
		},
		"unrecognized template type": func(s *swarm.SecretSpec) { s.Templating = &swarm.Driver{Name: "jinja"} },
	} {
		if _, err := a.Secrets.Create(t.Context(), spec(change)); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
	id, err := a.Secrets.Create(t.Context(), spec(func(*swarm.SecretSpec) {}))
	if err != nil {
		t.Fatal(err)
	}
	got, err := a.Secrets.Get(t.Context(), "db")
	if err != nil || got.Spec.Driver == nil || got.Spec.Driver.Name != "vault" {
		t.Errorf("%+v, %v", got.Spec, err)
	}
	if err := a.Secrets.Update(t.Context(), id, got.Version.Index,
		swarm.SecretSpec{Annotations: swarm.Annotations{Name: "db", Labels: map[string]string{"path": "x"}}}); err != nil {
		t.Error(err)
	}
	if kept := store.Secrets.Get(s.store.View(), id).Spec; kept.Driver == nil || kept.Labels["path"] != "x" {
		t.Errorf("spec after a label update = %+v, want the driver kept and the new label", kept)
	}
}

func TestNamelessServicesGetNames(t *testing.T) {
	s := newSwarm(t)
	for range 5 {
		created, err := s.apis["m1"].Services.Create(t.Context(), webSpec(""), ServiceOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if name := s.store.View().Service(created.ID).Spec.Name; checkName(name) != nil {
			t.Errorf("the generated name %q is invalid", name)
		}
	}
}
