package stack

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
)

func stackOf(t testing.TB, text string, env ...string) *compose.Stack {
	t.Helper()
	p, err := reader.Load(t.Context(), "app", compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(text), Environ: env})
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	s, err := p.Stack("app")
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	for i, p := range s.Secrets {
		s.Secrets[i].Sum = deploy.ConfigSum(p.Data) // the real checksums are slow on purpose
	}
	for i, p := range s.Configs {
		s.Configs[i].Sum = deploy.ConfigSum(p.Data)
	}
	return s
}

// swarmed is the part of a swarm that plans see.
type swarmed struct {
	deploy.State
	ids int
}

func (s *swarmed) id() string { s.ids++; return fmt.Sprint("id", s.ids) }

// do applies a plan as a swarm would: it fills in defaults, and refuses to remove objects that are in use.
func (s *swarmed) do(t testing.TB, p *deploy.Plan) {
	t.Helper()
	for _, step := range p.Steps {
		switch step.Verb {
		case deploy.Keep:
		case deploy.Remove:
			s.remove(t, step)
		default:
			s.write(t, step)
		}
	}
}

func (s *swarmed) write(t testing.TB, step deploy.Step) {
	switch step.Kind {
	case deploy.KindNetwork:
		n := network.Summary{Network: network.Network{ID: s.id(), Name: step.Name, Driver: "overlay", Internal: step.Network.Internal, Attachable: step.Network.Attachable}}
		s.Networks, s.NetworkNames[n.ID] = append(s.Networks, n), n.Name
	case deploy.KindSecret:
		s.Secrets = append(s.Secrets, deploy.Payload{ID: s.id(), Name: step.Name, Labels: deploy.LabelsWithSum(step.Payload), Sum: step.Payload.Sum})
	case deploy.KindConfig:
		s.Configs = append(s.Configs, deploy.Payload{ID: s.id(), Name: step.Name, Labels: deploy.LabelsWithSum(step.Payload), Sum: step.Payload.Sum})
	case deploy.KindRevision:
		var r deploy.Revision // as it comes back from the swarm
		raw, err := json.Marshal(step.Revision)
		if err == nil {
			err = json.Unmarshal(raw, &r)
		}
		if err != nil {
			t.Fatal(err)
		}
		r.ID = s.id()
		s.Revisions = append(s.Revisions, r)
	case deploy.KindService:
		spec := s.filled(t, step.Service.Spec)
		if step.Verb == deploy.Create {
			s.Services = append(s.Services, swarm.Service{ID: s.id(), Spec: spec})
			return
		}
		i := slices.IndexFunc(s.Services, func(h swarm.Service) bool { return h.ID == step.ID })
		old := s.Services[i].Spec
		s.Services[i].PreviousSpec, s.Services[i].Spec = &old, spec
	}
}

func (s *swarmed) remove(t testing.TB, step deploy.Step) {
	used := func(name string) {
		for _, h := range s.Services {
			needed := map[string]bool{}
			deploy.AddReferences(h.Spec, needed)
			if needed[name] {
				t.Errorf("%s is removed while %s uses it", name, h.Spec.Name)
			}
		}
	}
	gone := func(p deploy.Payload) bool { return p.ID == step.ID }
	switch step.Kind {
	case deploy.KindNetwork:
		s.Networks = slices.DeleteFunc(s.Networks, func(n network.Summary) bool { return n.ID == step.ID })
	case deploy.KindSecret:
		used(step.Name)
		s.Secrets = slices.DeleteFunc(s.Secrets, gone)
	case deploy.KindConfig:
		used(step.Name)
		s.Configs = slices.DeleteFunc(s.Configs, gone)
	case deploy.KindRevision:
		s.Revisions = slices.DeleteFunc(s.Revisions, func(r deploy.Revision) bool { return r.ID == step.ID })
	case deploy.KindService:
		s.Services = slices.DeleteFunc(s.Services, func(h swarm.Service) bool { return h.ID == step.ID })
	}
}

// filled returns a spec with the defaults that a swarm fills in.
func (s *swarmed) filled(t testing.TB, spec swarm.ServiceSpec) swarm.ServiceSpec {
	t.Helper()
	raw, err := json.Marshal(spec)
	var out swarm.ServiceSpec
	if err == nil {
		err = json.Unmarshal(raw, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	grace, delay := 10*time.Second, 5*time.Second
	c := out.TaskTemplate.ContainerSpec
	if c.StopGracePeriod == nil {
		c.StopGracePeriod = &grace
	}
	if c.DNSConfig == nil {
		c.DNSConfig = &swarm.DNSConfig{}
	}
	if out.TaskTemplate.RestartPolicy == nil {
		out.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: "any", Delay: &delay, MaxAttempts: new(uint64)}
	}
	if out.UpdateConfig == nil {
		out.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, FailureAction: "pause", Monitor: 5 * time.Second, Order: "stop-first"}
	}
	if out.RollbackConfig == nil {
		out.RollbackConfig = &swarm.UpdateConfig{Parallelism: 1, FailureAction: "pause", Monitor: 5 * time.Second, Order: "stop-first"}
	}
	out.TaskTemplate.Runtime = swarm.RuntimeContainer
	for i, n := range out.TaskTemplate.Networks {
		for id, name := range s.NetworkNames {
			if name == n.Target {
				out.TaskTemplate.Networks[i].Target = id
			}
		}
	}
	for _, ref := range c.Secrets {
		i := slices.IndexFunc(s.Secrets, func(p deploy.Payload) bool { return p.Name == ref.SecretName })
		if i < 0 {
			t.Fatalf("%s refers to the secret %s, which does not exist", spec.Name, ref.SecretName)
		}
		ref.SecretID = s.Secrets[i].ID
	}
	return out
}

func (s *swarmed) deploy(t testing.TB, text string, prune bool, env ...string) *deploy.Plan {
	t.Helper()
	p := deploy.NewPlan(deploy.WithVersionNames(stackOf(t, text, env...), &s.State), &s.State, prune)
	s.do(t, p)
	return p
}

func newSwarmed() *swarmed { return &swarmed{State: deploy.State{NetworkNames: map[string]string{}}} }

func told(p *deploy.Plan) string {
	var b strings.Builder
	printPlan(p, &b, false)
	return b.String()
}

const shop = `
services:
  web: {image: "nginx:${TAG:-1}", ports: ["80:80"], secrets: [k], networks: [front], depends_on: {db: {condition: service_started, restart: true}}}
  db: {image: mysql, environment: {PASSWORD: "${PW:-a}", MODE: "${MODE:-x}"}, configs: [c], deploy: {replicas: 1}}
  old: {image: busybox, command: "sleep 5"}
networks: {front: {internal: true}}
secrets: {k: {environment: KEY}}
configs: {c: {content: "${KEY}"}}
`

func TestPlanSaysWhatItDoes(t *testing.T) {
	s := newSwarmed()
	want := `+ network   app_default
+ network   app_front
+ secret    app_k
+ config    app_c
+ service   app_db
+ service   app_old
+ service   app_web
New public ports: 80/tcp (app_web)

Stack app: 7 to create.
`
	if got := told(s.deploy(t, shop, false, "KEY=1")); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if got := told(s.deploy(t, shop, false, "KEY=1")); !strings.HasSuffix(got, "\nNothing to change in stack app.\n") {
		t.Errorf("a second deploy should change nothing, got:\n%s", got)
	}
	changed := strings.Replace(shop, `  old: {image: busybox, command: "sleep 5"}`, "", 1)
	changed = strings.Replace(changed, "internal: true", "internal: false", 1)
	changed = strings.Replace(changed, "replicas: 1", "replicas: 3", 1)
	want = `  network   app_default
  network   app_front  (stays as it is: a network cannot be changed, and the file differs in internal)
+ secret    app_k-SUM
+ config    app_c-SUM
- service   app_old
~ service   app_db
            configs.c             app_c → app_c-SUM
            environment.MODE      x → y
            environment.PASSWORD  (hidden) → (hidden)
            replicas              1 → 3
~ service   app_web
            image      nginx:1 → nginx:2
            secrets.k  app_k → app_k-SUM

Stack app: 2 to create, 2 to change, 1 to remove, 2 as they are.
`
	p := s.deploy(t, changed, true, "KEY=2", "TAG=2", "PW=b", "MODE=y")
	got := told(p)
	for _, list := range [][]compose.Payload{p.Stack.Secrets, p.Stack.Configs} {
		got = strings.ReplaceAll(got, list[0].Sum, "SUM")
	}
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if r := s.Revisions[1]; r.Number != 2 || r.Note != "old removed; db: configs.c, environment.MODE, environment.PASSWORD, replicas; web: image, secrets.k" {
		t.Errorf("revision: %d %q", r.Number, r.Note)
	}
}

// TestPlanShowsAddedSettingsAsWritten adds settings whose value could be taken for an unset one, or
// whose name or value could be taken for a field of the API.
func TestPlanShowsAddedSettingsAsWritten(t *testing.T) {
	for setting, want := range map[string]deploy.Change{
		`labels: {traefik.enable: "false"}`:                   {Field: "labels.traefik.enable", From: "none", To: "false"},
		`labels: {retries: 0}`:                                {Field: "labels.retries", From: "none", To: "0"},
		`labels: [marked]`:                                    {Field: "labels.marked", From: "none", To: `""`},
		`labels: {app.MaxMemory: "1"}`:                        {Field: "labels.app.MaxMemory", From: "none", To: "1"},
		`labels: {probe.timeout: 30}`:                         {Field: "labels.probe.timeout", From: "none", To: "30"},
		`sysctls: {net.ipv4.ip_unprivileged_port_start: 0}`:   {Field: "sysctls.net.ipv4.ip_unprivileged_port_start", From: "none", To: "0"},
		`logging: {driver: "", options: {compress: "false"}}`: {Field: "logging.options.compress", From: "none", To: "false"},
		`init: false`:                                         {Field: "init", From: "none", To: "false"},
		`ulimits: {core: 0}`:                                  {Field: "ulimits.core", From: "none", To: "hard=0 soft=0"},
	} {
		s := newSwarmed()
		s.deploy(t, `services: {web: {image: nginx}}`, false)
		text := `services: {web: {image: nginx, ` + setting + `}}`
		p := s.deploy(t, text, false)
		i := slices.IndexFunc(p.Steps, func(s deploy.Step) bool { return s.Kind == deploy.KindService })
		if got := p.Steps[i]; got.Verb != deploy.Update || !slices.Equal(got.Changes, []deploy.Change{want}) {
			t.Errorf("%s: %s with changes %q, want %q", setting, got.Verb, got.Changes, want)
		}
		if again := s.deploy(t, text, false); again.Changes() {
			t.Errorf("%s: a second deploy changes something:\n%s", setting, told(again))
		}
	}
}

// Text from files and other hosts is printed without control characters. Only the plan's own colours
// remain.
func TestPlanHasNoControlCharacters(t *testing.T) {
	s := newSwarmed()
	s.deploy(t, `services: {web: {image: nginx, environment: {A: "x"}}}`, false)
	p := deploy.NewPlan(deploy.WithVersionNames(stackOf(t, `services: {web: {image: nginx, environment: {A: "\e[2Jy"}}}`), &s.State), &s.State, false)
	var b strings.Builder
	printPlan(p, &b, true)
	if text := b.String(); !strings.Contains(text, "?[2Jy") || strings.Contains(text, "\x1b[2J") || !strings.Contains(text, "\x1b["+yellow+"m") {
		t.Errorf("output = %q, want colours but no control characters from the input", text)
	}
}

func TestRestartWithWhatItDependsOn(t *testing.T) {
	s := newSwarmed()
	s.deploy(t, shop, false, "KEY=1")
	p := s.deploy(t, shop, false, "KEY=1", "MODE=y")
	if !strings.Contains(told(p), "~ service   app_web  (restarts with db)\n") {
		t.Errorf("got\n%s", told(p))
	}
	if f := s.State.Service("app_web").Spec.TaskTemplate.ForceUpdate; f != 1 {
		t.Errorf("ForceUpdate of web = %d, want 1", f)
	}
	if p := s.deploy(t, shop, false, "KEY=1", "MODE=y"); p.Changes() {
		t.Errorf("again:\n%s", told(p))
	}
}

// TestAppliedPlanLeavesNothingToDo checks that for any earlier stack, planning again after applying yields
// nothing, old versions and revisions included.
func TestAppliedPlanLeavesNothingToDo(t *testing.T) {
	for seed := range uint64(8) {
		r, s := rand.New(rand.NewPCG(seed, 1)), newSwarmed()
		for range 15 {
			text, prune := someStack(r), r.IntN(2) == 0
			env := []string{fmt.Sprint("KEY=", r.IntN(4)), fmt.Sprint("TAG=", r.IntN(3))}
			want := stackOf(t, text, env...)
			s.do(t, deploy.NewPlan(deploy.WithVersionNames(want, &s.State), &s.State, prune))
			again := deploy.NewPlan(deploy.WithVersionNames(want, &s.State), &s.State, prune)
			if i := slices.IndexFunc(again.Steps, func(s deploy.Step) bool { return s.Verb != deploy.Keep }); i >= 0 {
				t.Fatalf("seed %d: %+v is left to do for\n%s\n%s", seed, again.Steps[i], text, told(again))
			}
			if len(s.Revisions) > deploy.MaxRevisions {
				t.Fatalf("%d revisions are kept", len(s.Revisions))
			}
			back := s.Revisions[r.IntN(len(s.Revisions))]
			p := deploy.NewPlan(back.Stack, &s.State, true)
			if slices.ContainsFunc(p.Steps, func(s deploy.Step) bool {
				return s.Verb == deploy.Create && (s.Kind == deploy.KindSecret || s.Kind == deploy.KindConfig)
			}) {
				t.Fatalf("seed %d: revision %d needs a removed secret or config:\n%s", seed, back.Number, told(p))
			}
			if r.IntN(4) == 0 {
				s.do(t, p)
			}
		}
	}
}

func someStack(r *rand.Rand) string {
	var b strings.Builder
	b.WriteString("services:\n")
	for i := range 1 + r.IntN(4) {
		fmt.Fprintf(&b, "  s%d: {image: 'busybox:${TAG}', deploy: {replicas: %d, update_config: {parallelism: %d}}, stop_grace_period: %ds", i, r.IntN(3), r.IntN(3), r.IntN(2)*10)
		if r.IntN(2) == 0 {
			b.WriteString(", secrets: [k], configs: [c]")
		}
		if r.IntN(2) == 0 {
			fmt.Fprintf(&b, ", networks: [n%d, default], ports: ['%d:80/udp', '%d:80']", r.IntN(2), 8000+i, 8000+i)
		}
		if r.IntN(3) == 0 {
			b.WriteString(", healthcheck: {test: 'true', interval: 3s}, tmpfs: /x, volumes: ['v:/v'], ulimits: {nofile: 9}, logging: {driver: json-file, options: {a: b}}")
		}
		b.WriteString("}\n")
	}
	b.WriteString("networks: {n0: , n1: {internal: true}}\nvolumes: {v: }\nsecrets: {k: {environment: KEY}}\nconfigs: {c: {content: 'x${KEY}'}}\n")
	return b.String()
}

// TestStackDeployedByDockerIsUnchanged compares a Compose file with what Docker's swarm shows
// after docker's own deploy of it.
func TestStackDeployedByDockerIsUnchanged(t *testing.T) {
	raw, err := os.ReadFile("testdata/docker-services.json")
	if err != nil {
		t.Fatal(err)
	}
	have := &deploy.State{NetworkNames: map[string]string{"whkxhb7ojyt47d3uzdgno3x0q": "app_front", "afi883z4rgy4hzikekiyiobhd": "app_back"}}
	if err := json.Unmarshal(raw, &have.Services); err != nil {
		t.Fatal(err)
	}
	p, err := reader.Load(t.Context(), "app", compose.Source{Files: []string{"testdata/app.yml"}})
	if err != nil {
		t.Fatal(err)
	}
	want, err := p.Stack("app")
	if err != nil {
		t.Fatal(err)
	}
	kept := 0
	for _, s := range deploy.NewPlan(want, have, false).Steps {
		if s.Kind == deploy.KindService && s.Verb != deploy.Keep {
			t.Errorf("%s %s: %v", s.Verb, s.Name, s.Changes)
		} else if s.Kind == deploy.KindService {
			kept++
		}
	}
	if kept != 2 {
		t.Errorf("%d services are unchanged, want 2", kept)
	}
}

func TestChecksumsDependOnSwarmAndName(t *testing.T) {
	seen := map[string]bool{}
	for _, swarm := range []string{"one", "two"} {
		s := &compose.Stack{Secrets: []compose.Payload{{Name: "a", Data: []byte("x")}, {Name: "b", Data: []byte("x")}, {Name: "a", Data: []byte("y")}}}
		for range 2 { // the same each time
			if err := deploy.SetSums(s, swarm); err != nil {
				t.Fatal(err)
			}
			for _, p := range s.Secrets {
				seen[p.Sum] = true
			}
		}
	}
	if len(seen) != 6 {
		t.Errorf("%d sums for 6 secrets", len(seen))
	}
}

// A node rejects a task whose volume options differ from the existing volume's, which would stop the
// service.
func TestAVolumeInUseKeepsItsOptions(t *testing.T) {
	const files = `
services:
  db: {image: b, volumes: ["data:/data/"]}
  new: {image: b, volumes: ["data:/old"]}
volumes: {data: {driver_opts: {type: nfs, device: "${DEVICE}"}}}
`
	s := newSwarmed()
	s.deploy(t, strings.Replace(files, "  new: {image: b, volumes: [\"data:/old\"]}\n", "", 1), false, "DEVICE=:/a")
	plan := s.deploy(t, files, false, "DEVICE=:/b")
	want := `  service   app_db  (volume app_data stays as it is: a volume cannot be changed, and the file differs in its driver or options; for a new, empty volume, give it another name)
+ service   app_new  (volume app_data stays as it is`
	if !strings.Contains(told(plan), want) {
		t.Errorf("got\n%swant\n%s", told(plan), want)
	}
	for _, name := range []string{"app_db", "app_new"} {
		if m := s.State.Service(name).Spec.TaskTemplate.ContainerSpec.Mounts[0]; m.VolumeOptions.DriverConfig.Options["device"] != ":/a" {
			t.Errorf("%s has the volume with %v", name, m.VolumeOptions.DriverConfig)
		}
	}
	if plan := s.deploy(t, files, false, "DEVICE=:/b"); plan.Changes() {
		t.Errorf("again:\n%s", told(plan))
	}
	if plan := s.deploy(t, strings.Replace(files, "nfs", "nfs, o: ro", 1)+"  # same\n", false, "DEVICE=:/a"); plan.Changes() {
		t.Errorf("other options:\n%s", told(plan))
	}
}

// Swarms migrated from Docker have mount targets with a trailing slash.
func TestTrailingSlashOfTargetIsIgnored(t *testing.T) {
	s := newSwarmed()
	const files = "services: {a: {image: b, volumes: ['data:/data/', '/x:/y/']}}\nvolumes: {data: }"
	s.deploy(t, files, false)
	for i := range s.Services[0].Spec.TaskTemplate.ContainerSpec.Mounts {
		s.Services[0].Spec.TaskTemplate.ContainerSpec.Mounts[i].Target += "/"
	}
	if plan := s.deploy(t, files, false); plan.Changes() {
		t.Errorf("got\n%s", told(plan))
	}
}

// TestANetworkKeepsTheSubnetThatItGot: a subnet given by its size is no change when the stack is
// deployed again.
func TestANetworkKeepsTheSubnetThatItGot(t *testing.T) {
	want := stackOf(t, "services: {a: {image: b, networks: [n]}}\nnetworks: {n: {ipam: {config: [{subnet: 0.0.0.0/22}, {subnet: '::/80'}]}}}").Networks[0]
	for subnets, differs := range map[[2]string]string{
		{"10.0.4.0/22", "fd00:1::/80"}: "",
		{"10.0.4.0/24", "fd00:1::/80"}: "its subnet 0.0.0.0/22",
		{"10.0.4.0/22", "10.0.8.0/24"}: "its subnet ::/80",
	} {
		have := network.Summary{Network: network.Network{Driver: want.Driver, Attachable: want.Attachable}}
		for _, s := range subnets {
			have.IPAM.Config = append(have.IPAM.Config, network.IPAMConfig{Subnet: netip.MustParsePrefix(s)})
		}
		if got := strings.Join(deploy.Differences(&want, have), ", "); got != differs {
			t.Errorf("%v: %q differs, want %q", subnets, got, differs)
		}
	}
}

func TestEncryptingAnExistingNetworkIsReported(t *testing.T) {
	s := newSwarmed()
	s.deploy(t, "services: {a: {image: b}}", false)
	p := s.deploy(t, "services: {a: {image: b}}\nnetworks: {default: {driver_opts: {encrypted: 'true'}}}", false)
	if !strings.Contains(told(p), "a network cannot be changed, and the file differs in its encryption") {
		t.Errorf("the plan says:\n%s", told(p))
	}
}

func TestARollbackRemovesOnlyServicesThatCameLater(t *testing.T) {
	s := newSwarmed()
	for i, name := range []string{"before", "listed", "later"} {
		s.deploy(t, "services: {"+name+": {image: b}}", false)
		s.Services[i].CreatedAt, s.Revisions[i].Made = time.Unix(int64(10*i), 0), time.Unix(int64(10*i+1), 0)
	}
	s.do(t, deploy.PlanOrder(s.Revisions[1].Stack, &s.State, cluster.DeployOrder{
		DeployOptions: cluster.DeployOptions{Prune: true, BackTo: s.Revisions[1].Number},
	}))
	if len(s.Services) != 2 || !strings.HasSuffix(s.Services[0].Spec.Name, "_before") || !strings.HasSuffix(s.Services[1].Spec.Name, "_listed") {
		t.Errorf("%d services are left, want before and listed", len(s.Services))
	}
}

func TestChangedOptionsOfANetworkAreNamed(t *testing.T) {
	const mtu = "com.docker.network.driver.mtu"
	type options = map[string]string
	for _, c := range []struct {
		want, have options
		named      string
	}{
		{options{mtu: "1400"}, options{mtu: "1300"}, "its option " + mtu},
		{options{mtu: "1400"}, nil, "its option " + mtu},
		{nil, options{mtu: "1400"}, "its option " + mtu},
		{options{"encrypted": ""}, nil, "its encryption"},
		{options{"encrypted": "true", mtu: "1400"}, options{"encrypted": "", mtu: "1400"}, ""},
		{nil, options{"com.docker.network.driver.overlay.vxlanid_list": "4097", "skep.waits": "x", "skep.encrypted.port": "x"}, ""},
	} {
		have := network.Summary{Network: network.Network{Options: c.have}}
		if got := strings.Join(deploy.Differences(&network.CreateRequest{Options: c.want}, have), ", "); got != c.named {
			t.Errorf("from %v to %v: got %q, want %q", c.have, c.want, got, c.named)
		}
	}
}

func TestTheLastGoodRevisionOutlastsFailedOnes(t *testing.T) {
	s := newSwarmed()
	for i := range 2 * deploy.MaxRevisions {
		s.deploy(t, fmt.Sprintf("services: {web: {image: 'web:%d'}}", i), false)
		if i > 0 {
			s.Revisions[len(s.Revisions)-1].Labels = map[string]string{"skep.stack.outcome": "failed"}
		}
	}
	if r, err := s.Revision("app", 0, false); err != nil || r.Number != 1 || len(s.Revisions) != deploy.MaxRevisions {
		t.Errorf("of %d revisions, a rollback takes %+v: %v", len(s.Revisions), r, err)
	}
}

func TestAnUnchangedDeployResumesAPausedUpdate(t *testing.T) {
	const text = "services: {web: {image: web}}"
	for state, want := range map[swarm.UpdateState]bool{
		swarm.UpdateStatePaused: true, swarm.UpdateStateUpdating: false, swarm.UpdateStateCompleted: false,
	} {
		s := newSwarmed()
		s.deploy(t, text, false)
		s.Services[0].UpdateStatus = &swarm.UpdateStatus{State: state}

		plan := s.deploy(t, text, false)
		if plan.Changes() != want || strings.Contains(told(plan), "its update resumes") != want {
			t.Errorf("%s:\n%s", state, told(plan))
		}
		if force := s.Services[0].Spec.TaskTemplate.ForceUpdate; force != 0 || len(s.Revisions) != 1 {
			t.Errorf("%s: ForceUpdate is %d, with %d revisions", state, force, len(s.Revisions))
		}
	}
}
