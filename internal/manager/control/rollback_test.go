package control

import (
	"errors"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func (s *swarmOf) create(t *testing.T, spec swarm.ServiceSpec) {
	t.Helper()
	if _, err := s.apis["m1"].Services.Create(t.Context(), spec, ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
}

// write updates the service with the name of the spec. If rollback is "previous", it rolls it back.
func (s *swarmOf) write(t *testing.T, spec swarm.ServiceSpec, rollback string) error {
	now := s.store.View().ServiceByName(spec.Name)
	_, err := s.apis["m2"].Services.Update(t.Context(), now.ID, now.Version, spec, ServiceOptions{Rollback: rollback})
	return err
}

func TestRollbacksAreCheckedLikeUpdates(t *testing.T) {
	s := newSwarm(t)
	a, ctx := s.apis["m1"], t.Context()
	secret, err1 := a.Secrets.Create(ctx, swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte("x")})
	config, err2 := a.Configs.Create(ctx, swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "conf"}, Data: []byte("x")})
	_, err3 := a.Networks.Create(ctx, network.CreateRequest{Name: "net"})
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	port := swarm.PortConfig{TargetPort: 80, PublishedPort: 8080}
	withKey, withConf, inNet, named, sharing := webSpec("a"), webSpec("b"), webSpec("c"), webSpec("d"), webSpec("e")
	withKey.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: secret, SecretName: "key",
		File: &swarm.SecretReferenceFileTarget{Name: "key"}}}
	withConf.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{{ConfigID: config, ConfigName: "conf",
		File: &swarm.ConfigReferenceFileTarget{Name: "conf"}}}
	inNet.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "net"}}
	named.Labels = map[string]string{labels.HTTPHost: "example.com"}
	sharing.Labels = map[string]string{labels.Weight: "other=10"}
	specs := map[string]swarm.ServiceSpec{ // by the expected error
		"secret not found: key":                             withKey,
		"config not found: conf":                            withConf,
		"network " + s.store.View().NetworkByName("net").ID: inNet,
		"example.com is already in use":                     named,
		"of service other cannot be shared":                 sharing,
		"port '8080' is already in use":                     published(webSpec("f"), port),
	}
	for _, spec := range specs {
		s.create(t, spec)
		told(t, "update", s.write(t, webSpec(spec.Name), ""), "")
		told(t, "while it would work", a.Services.Rules.CheckRollback(s.store.View(), s.store.View().ServiceByName(spec.Name)), "")
	}
	other := published(webSpec("other"), port)
	other.Labels = map[string]string{labels.HTTPHost: "example.com", labels.Weight: "a=10"}
	s.create(t, other)
	if err := errors.Join(a.Secrets.Remove(ctx, "key"), a.Configs.Remove(ctx, "conf"), a.Networks.Remove(ctx, "net")); err != nil {
		t.Fatal(err)
	}
	for want, spec := range specs {
		before := s.store.View().ServiceByName(spec.Name)
		told(t, "automatic rollback", a.Services.Rules.CheckRollback(s.store.View(), before), want)
		told(t, "rollback", s.write(t, spec, "previous"), want)
		if s.store.View().ServiceByName(spec.Name) != before {
			t.Errorf("%s: the service has changed", want)
		}
	}
}

func TestWhatEveryNodeRejectsIsRefused(t *testing.T) {
	type spec = swarm.TaskSpec
	logs := func(driver string, opts ...string) func(*spec) {
		return func(s *spec) {
			s.LogDriver = &swarm.Driver{Name: driver, Options: map[string]string{}}
			for _, o := range opts {
				k, v, _ := strings.Cut(o, "=")
				s.LogDriver.Options[k] = v
			}
		}
	}
	mounts := func(kind mount.Type, source, target string) func(*spec) {
		return func(s *spec) { s.ContainerSpec.Mounts = []mount.Mount{{Type: kind, Source: source, Target: target}} }
	}
	for name, c := range map[string]struct {
		change func(*spec)
		want   string // "": it depends on the node, or is valid
	}{
		"signal": {func(s *spec) { s.ContainerSpec.StopSignal = "SIGNOPE" }, "invalid signal: SIGNOPE"},
		"capabilities": {func(s *spec) {
			s.ContainerSpec.CapabilityAdd, s.ContainerSpec.CapabilityDrop = []string{"NOPE"}, []string{"NO"}
		}, `unknown capability: "NOPE"`},
		"working directory":     {func(s *spec) { s.ContainerSpec.Dir = "app" }, "needs to be an absolute path"},
		"ulimit":                {func(s *spec) { s.ContainerSpec.Ulimits = []*container.Ulimit{{Name: "files"}} }, "invalid ulimit type: files"},
		"memory":                {func(s *spec) { s.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 5 << 20}} }, "6MB"},
		"many CPUs":             {func(s *spec) { s.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 512e9}} }, ""},
		"log size":              {logs("json-file", "max-size=ten"), "log driver json-file: invalid size: 'ten'"},
		"log driver":            {logs("json"), "no log driver named 'json'"},
		"option of a collector": {logs("syslog", "syslog-facility=nope"), "facility"},
		"daemon's max-file":     {logs("json-file", "compress=true", "max-buffer-size=1m"), ""},
		"daemon's address":      {logs("gelf", "tag=a"), ""},
		"daemon's driver":       {logs("", "gelf-address=udp://127.0.0.1:1"), ""},
		"node's socket":         {logs("syslog", "syslog-address=unix:///nowhere"), ""},
		"node's certificate":    {logs("syslog", "syslog-address=tcp+tls://127.0.0.1:1", "syslog-tls-ca-cert=/nowhere"), ""},
		"fluentd":               {logs("fluentd"), ""},
		"relative target":       {mounts(mount.TypeVolume, "v{{.Task.Slot}}", "data"), "mount path must be absolute"},
		"relative source":       {mounts(mount.TypeBind, "data", "/data"), "mount path must be absolute"},
		"node's directory":      {mounts(mount.TypeBind, "/nowhere", "/data"), ""},
		"path from a template":  {mounts(mount.TypeBind, `{{index .Service.Labels "dir"}}`, "/data"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			a := s.apis["m1"]
			a.Services.Rules.CheckTask = agent.CheckTask
			changed := func(name string) swarm.ServiceSpec {
				spec := webSpec(name)
				c.change(&spec.TaskTemplate)
				return spec
			}
			s.create(t, webSpec("good"))
			told(t, "dry run", a.Proposals.Check(t.Context(), skepapi.Proposal{Services: []skepapi.ProposedService{{Spec: changed("new")}}}), c.want)
			_, err := a.Services.Create(t.Context(), changed("new"), ServiceOptions{})
			told(t, "create", err, c.want)
			told(t, "update", s.write(t, changed("good"), ""), c.want)

			stored := changed("stored") // by a build without the rule
			if err := normalize(&stored); err != nil {
				t.Fatal(err)
			}
			s.propose(t, store.Services.Create(&cluster.Service{ID: "stored", Spec: &stored}))
			scaled := changed("stored")
			scaled.Mode.Replicated = &swarm.ReplicatedService{Replicas: ptr(uint64(3))}
			told(t, "scale", s.write(t, scaled, ""), "")
			told(t, "mend", s.write(t, webSpec("stored"), ""), "")
			told(t, "rollback", s.write(t, stored, "previous"), c.want)
		})
	}
}

func TestAServiceIsRemovedWithTheJobsOfItsHooks(t *testing.T) {
	s := newSwarm(t)
	long := strings.Repeat("x", maxNameLen)
	s.create(t, webSpec("taken-pre-update"))
	for service, job := range map[string]string{"web": "web-post-update", long: "pre-update-1", "taken": "pre-update-2"} {
		s.create(t, webSpec(service))
		spec := webSpec(job)
		of := &cluster.HookJob{Service: s.store.View().ServiceByName(service).ID}
		s.propose(t, store.Services.Create(&cluster.Service{ID: job, Spec: &spec, HookOf: of}))
		told(t, "remove", s.apis["m1"].Services.Remove(t.Context(), service), "")
		if left := s.store.View().Services(); len(left) != 1 || left[0].Spec.Name != "taken-pre-update" {
			t.Fatalf("%d services are left after %s", len(left), service)
		}
	}
}

func TestARunOfAJobKeepsTheTargetOfItsRollback(t *testing.T) {
	s := newSwarm(t)
	job := func(version string, runs uint64) swarm.ServiceSpec {
		spec := webSpec("job")
		spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}
		spec.TaskTemplate.ContainerSpec.Args, spec.TaskTemplate.ForceUpdate = []string{version}, runs
		return spec
	}
	s.create(t, job("v0", 0))
	told(t, "update", s.write(t, job("v1", 0), ""), "")
	told(t, "forced update", s.write(t, job("v2", 1), ""), "")
	told(t, "run", s.write(t, job("v2", 2), ""), "")
	told(t, "rollback", s.write(t, job("v2", 2), "previous"), "")
	if got := s.store.View().ServiceByName("job").Spec.TaskTemplate.ContainerSpec.Args[0]; got != "v1" {
		t.Errorf("after the rollback the job has %s, want v1", got)
	}
}
