package control

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestUnrunnableSpecsAreRefused checks that a spec which would fail on every node is refused, in create
// and in update, and changes nothing.
func TestUnrunnableSpecsAreRefused(t *testing.T) {
	s := newSwarm(t)
	a := s.apis["m1"]
	if _, err := a.Services.Create(t.Context(), webSpec("good"), ServiceOptions{}); err != nil {
		t.Fatal(err)
	}
	secret, err := a.Secrets.Create(t.Context(), swarm.SecretSpec{Annotations: swarm.Annotations{Name: "db"}, Data: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Networks.Create(t.Context(), network.CreateRequest{Name: "att"}); err != nil {
		t.Fatal(err)
	}
	resources := func(l swarm.Limit, r swarm.Resources) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &l, Reservations: &r}
		}
	}
	hostname := func(name string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Hostname = name }
	}
	onHost := func(p swarm.PortConfig) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) {
			*s = published(*s, p)
			s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "host"}}
		}
	}
	backoff := func(longest string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{labels.RestartBackoff: longest} }
	}
	variable := func(label string, change func(*swarm.ContainerSpec)) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) {
			s.Labels = map[string]string{labels.SecretEnv: label}
			s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: secret, SecretName: "db", File: &swarm.SecretReferenceFileTarget{Name: "db"}}}
			change(s.TaskTemplate.ContainerSpec)
		}
	}
	as := func(*swarm.ContainerSpec) {}
	in := func(network string, opts map[string]string) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: network, DriverOpts: opts}}
		}
	}
	templated := func(label string, templates bool) func(*swarm.ServiceSpec) {
		return func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Labels = map[string]string{"l": label, labels.LabelTemplates: fmt.Sprint(templates)}
		}
	}
	long := strings.Repeat("h", cluster.MaxHostname+1)
	for name, c := range map[string]struct {
		make func(*swarm.ServiceSpec)
		want string // "": it is accepted
	}{
		"memory above its limit": {resources(swarm.Limit{MemoryBytes: 128 << 20}, swarm.Resources{MemoryBytes: 256 << 20}),
			"invalid memory reservation: 256MiB are more than the limit of 128MiB"},
		"CPU above its limit": {resources(swarm.Limit{NanoCPUs: 5e8}, swarm.Resources{NanoCPUs: 1e9}),
			"invalid cpu reservation: 1 are more than the limit of 0.5"},
		"as much as the limit":                   {resources(swarm.Limit{MemoryBytes: 128 << 20, NanoCPUs: 5e8}, swarm.Resources{MemoryBytes: 128 << 20, NanoCPUs: 5e8}), ""},
		"reserved without a limit":               {resources(swarm.Limit{NanoCPUs: 5e8}, swarm.Resources{MemoryBytes: 128 << 20}), ""},
		"a hostname too long":                    {hostname(long), "its 65 characters are more than the 64 a host's name can have"},
		"the longest hostname":                   {hostname(long[1:]), ""},
		"a long template":                        {hostname("{{.Service.Name}}-{{.Task.Slot}}-{{.Node.Platform.Architecture}}-{{.Node.Platform.OS}}"), ""},
		"valid restart backoff":                  {backoff("5m"), ""},
		"invalid restart backoff":                {backoff("soon"), `the label skep.restart.backoff: "soon" is not valid`},
		"ingress from the host":                  {onHost(swarm.PortConfig{TargetPort: 80, PublishedPort: 8220}), `port 8220:80 cannot be published from the network "host"`},
		"host network, different published port": {onHost(swarm.PortConfig{TargetPort: 80, PublishedPort: 8220, PublishMode: "host"}), "no task would answer"},
		"OOM score out of range":                 {func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.OomScoreAdj = 1001 }, "range for oom score adj is [-1000, 1000]"},
		"a secret as a variable":                 {variable("DB=db", as), ""},
		"invalid variable name":                  {variable("1=db", as), "Valid values: List of VARIABLE=TARGET"},
		"variable from an unknown secret":        {variable("DB=other", as), "no secret of the service is to be other (--secret source=NAME,target=other)"},
		"the container's label": {variable("DB=db", func(c *swarm.ContainerSpec) { c.Labels = map[string]string{labels.SecretEnv: "DB=db"} }),
			"skep.secret.env is a label of the service (--label)"},
		"an interface's name":          {in("att", map[string]string{"com.docker.network.endpoint.ifname": "bee0"}), ""},
		"invalid interface name":       {in("att", map[string]string{"com.docker.network.endpoint.ifname": "a/b"}), "invalid com.docker.network.endpoint.ifname"},
		"an option of another driver":  {in("att", map[string]string{"a": "b"}), ""},
		"an option without interface":  {in("host", map[string]string{"com.docker.network.endpoint.ifname": "bee0"}), "have no interface of their own"},
		"template in a foreign label":  {templated("{{.Bogus}}", false), ""},
		"a label's template":           {templated("{{.Task.Slot}}", true), ""},
		"invalid label template":       {templated("{{.Bogus}}", true), "can't evaluate field Bogus"},
		"host network, host-mode port": {onHost(swarm.PortConfig{TargetPort: 80, PublishedPort: 80, PublishMode: "host"}), ""},
	} {
		t.Run(name, func(t *testing.T) {
			before := s.state(t)
			spec := webSpec("new")
			c.make(&spec)
			_, err := a.Services.Create(t.Context(), spec, ServiceOptions{})
			told(t, "create", err, c.want)
			good := s.store.View().ServiceByName("good")
			spec.Name = "good"
			_, uerr := a.Services.Update(t.Context(), good.ID, good.Version, spec, ServiceOptions{})
			told(t, "update", uerr, c.want)
			if c.want == "" {
				if err := a.Services.Remove(t.Context(), "new"); err != nil {
					t.Error(err)
				}
				return
			}
			if d := cmp.Diff(before, s.state(t)); d != "" {
				t.Errorf("refused requests changed the state:\n%s", d)
			}
			stored := webSpec("stored")
			c.make(&stored)
			editable(t, s, stored)
		})
	}
}

// editable stores a service as a build without the rule would have. Updates that keep the invalid value
// must be accepted, and one that adds another must be refused.
func editable(t *testing.T, s *swarmOf, spec swarm.ServiceSpec) {
	t.Helper()
	a := s.apis["m1"]
	if err := normalize(&spec); err != nil {
		t.Fatal(err)
	}
	(&draft{v: s.store.View(), spec: &spec}).checkRules() // names its networks by id
	s.propose(t, store.Services.Create(&cluster.Service{ID: "stored", Spec: &spec}))
	update := func(change func(*swarm.ServiceSpec), opts ServiceOptions) error {
		now := s.store.View().Service("stored")
		next, container := *now.Spec, *now.Spec.TaskTemplate.ContainerSpec
		next.Labels, next.TaskTemplate.ContainerSpec = maps.Clone(next.Labels), &container
		change(&next)
		_, err := a.Services.Update(t.Context(), "stored", now.Version, next, opts)
		return err
	}
	for _, u := range []struct {
		name   string
		change func(*swarm.ServiceSpec)
		opts   ServiceOptions
	}{
		{"scale", func(s *swarm.ServiceSpec) { s.Mode.Replicated = &swarm.ReplicatedService{Replicas: ptr(uint64(3))} }, ServiceOptions{}},
		{"label", func(s *swarm.ServiceSpec) { s.Labels["a"] = "b" }, ServiceOptions{}},
		{"force", func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ }, ServiceOptions{}},
		{"rollback", func(*swarm.ServiceSpec) {}, ServiceOptions{Rollback: "previous"}},
		{"image", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "busybox:2" }, ServiceOptions{}},
	} {
		if err := update(u.change, u.opts); err != nil {
			t.Errorf("%s of a stored service: %v", u.name, err)
		}
	}
	told(t, "another wrong value", update(func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.StopSignal = "\x00" }, ServiceOptions{}), "zero byte")
	mended := func(s *swarm.ServiceSpec) {
		name := s.Name
		*s = webSpec(name)
	}
	told(t, "mended", update(mended, ServiceOptions{}), "")
	told(t, "rolled back by the client", update(func(n *swarm.ServiceSpec) { *n = *s.store.View().Service("stored").Previous }, ServiceOptions{}), "")
	if err := a.Services.Remove(t.Context(), "stored"); err != nil {
		t.Error(err)
	}
}

func told(t *testing.T, what string, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Errorf("%s: got %v, want %q", what, err, want)
	}
}
