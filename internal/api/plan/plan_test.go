package plan_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// contentOf returns the content of a Compose file for the stack app.
func contentOf(t testing.TB, src compose.Source) revision.Content {
	t.Helper()
	files, err := reader.Load(t.Context(), "app", src)
	if err != nil {
		t.Fatal(err)
	}
	s, err := files.Stack("app")
	if err != nil {
		t.Fatal(err)
	}

	for _, all := range [][]compose.Payload{s.Secrets, s.Configs} {
		for i, p := range all {
			all[i].Sum = revision.ConfigSum(p.Data) // the real checksums of secrets are slow on purpose
		}
	}
	return revision.Content{Stack: s, Texts: files.Texts(), Inactive: s.Inactive}
}

func stackOf(t testing.TB, text string, env ...string) *compose.Stack {
	t.Helper()
	return contentOf(t, compose.Source{Files: []string{"-"}, Stdin: strings.NewReader(text), Environ: env}).Stack
}

func deploy(t testing.TB, s *plantest.Swarm, text string, prune bool, env ...string) *plan.Plan {
	t.Helper()
	p := s.Plan(stackOf(t, text, env...), prune)
	s.Apply(t, p)
	return p
}

// told returns a line for each step of a plan.
func told(p *plan.Plan) (text string) {
	for _, s := range p.Steps {
		text += fmt.Sprintf("%s %s %s", s.Verb, s.Kind, s.Name)
		if remark := s.Why + s.Warning; remark != "" {
			text += " (" + remark + ")"
		}
		text += "\n"
	}
	return text
}

// brief describes steps as in "create web, remove db".
func brief(steps []plan.Step) string {
	var words []string
	for _, s := range steps {
		words = append(words, string(s.Verb)+" "+strings.TrimPrefix(s.Name, "app_"))
	}
	return strings.Join(words, ", ")
}

// runTask adds a task with the present spec of a service, which has reached its state some time ago.
func runTask(s *plantest.Swarm, service string, state swarm.TaskState, ago time.Duration) {
	live := s.Service("app_" + service)
	task := swarm.Task{Spec: live.Spec.TaskTemplate, DesiredState: swarm.TaskStateRunning}
	task.Status = swarm.TaskStatus{State: state, Timestamp: s.Now.Add(-ago), ContainerStatus: &swarm.ContainerStatus{ContainerID: "c"}}
	s.Tasks[live.ID] = append(s.Tasks[live.ID], task)
}

// keptVolume returns a volume with the data of a service. database may be empty.
func keptVolume(name, service, database string) skepapi.NodeVolume {
	return skepapi.NodeVolume{Name: name, Services: []string{"app_" + service}, Kept: true, OnDrain: skepapi.DrainMoves, Database: database}
}

// TestPlanShowsAddedSettingsAsWritten adds settings whose value could be taken for an unset one, or
// whose name or value could be taken for a field of the API.
func TestPlanShowsAddedSettingsAsWritten(t *testing.T) {
	for setting, want := range map[string]skepapi.FieldChange{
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
		s := plantest.New()
		deploy(t, s, `services: {web: {image: nginx}}`, false)
		text := `services: {web: {image: nginx, ` + setting + `}}`
		p := deploy(t, s, text, false)
		i := slices.IndexFunc(p.Steps, func(s plan.Step) bool { return s.Kind == skepapi.KindService })
		if got := p.Steps[i]; got.Verb != skepapi.Update || !slices.Equal(got.Changes, []skepapi.FieldChange{want}) {
			t.Errorf("%s: %s with changes %q, want %q", setting, got.Verb, got.Changes, want)
		}
		if again := deploy(t, s, text, false); again.Changes() {
			t.Errorf("%s: a second deploy changes something:\n%s", setting, told(again))
		}
	}
}

func TestRestartWithWhatItDependsOn(t *testing.T) {
	const shop = `services:
  web: {image: nginx, depends_on: {db: {condition: service_started, restart: true}}}
  db: {image: mysql, environment: {MODE: "${MODE:-x}"}}`
	s := plantest.New()
	deploy(t, s, shop, false)

	p := deploy(t, s, shop, false, "MODE=y")
	if !strings.Contains(told(p), "update service app_web (restarts with db)\n") {
		t.Errorf("got\n%s", told(p))
	}
	if f := s.Service("app_web").Spec.TaskTemplate.ForceUpdate; f != 1 {
		t.Errorf("ForceUpdate of web = %d, want 1", f)
	}
	if p := deploy(t, s, shop, false, "MODE=y"); p.Changes() {
		t.Errorf("again:\n%s", told(p))
	}
}

// TestAppliedPlanLeavesNothingToDo checks that for any earlier stack, planning again after applying yields
// nothing, old versions and revisions included.
func TestAppliedPlanLeavesNothingToDo(t *testing.T) {
	for seed := range uint64(8) {
		r, s := rand.New(rand.NewPCG(seed, 1)), plantest.New()
		for range 15 {
			text, prune := someStack(r), r.IntN(2) == 0
			env := []string{fmt.Sprint("KEY=", r.IntN(4)), fmt.Sprint("TAG=", r.IntN(3))}
			want := stackOf(t, text, env...)
			s.Apply(t, s.Plan(want, prune))
			again := s.Plan(want, prune)
			if i := slices.IndexFunc(again.Steps, func(s plan.Step) bool { return s.Verb != skepapi.Keep }); i >= 0 {
				t.Fatalf("seed %d: %+v is left to do for\n%s\n%s", seed, again.Steps[i], text, told(again))
			}

			back := s.Contents[r.IntN(len(s.Contents))]
			p := planRollback(s, back.Number, cluster.OrderOptions{})
			if err := p.CheckPayloads(); err != nil {
				t.Fatalf("seed %d: %v\n%s", seed, err, told(p))
			}
			if r.IntN(4) == 0 {
				s.Apply(t, p)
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

// A node rejects a task whose volume options differ from the existing volume's, which would stop the
// service.
func TestAVolumeInUseKeepsItsOptions(t *testing.T) {
	const files = `
services:
  db: {image: b, volumes: ["data:/data/"]}
  new: {image: b, volumes: ["data:/old"]}
volumes: {data: {driver_opts: {type: nfs, device: "${DEVICE}"}}}
`
	s := plantest.New()
	deploy(t, s, strings.Replace(files, "  new: {image: b, volumes: [\"data:/old\"]}\n", "", 1), false, "DEVICE=:/a")
	p := deploy(t, s, files, false, "DEVICE=:/b")
	want := `keep service app_db (volume app_data stays as it is: a volume cannot be changed, and the file differs in its driver or options; for a new, empty volume, give it another name)
create service app_new (volume app_data stays as it is`
	if !strings.Contains(told(p), want) {
		t.Errorf("got\n%swant\n%s", told(p), want)
	}
	for _, name := range []string{"app_db", "app_new"} {
		if m := s.Service(name).Spec.TaskTemplate.ContainerSpec.Mounts[0]; m.VolumeOptions.DriverConfig.Options["device"] != ":/a" {
			t.Errorf("%s has the volume with %v", name, m.VolumeOptions.DriverConfig)
		}
	}
	if p := deploy(t, s, files, false, "DEVICE=:/b"); p.Changes() {
		t.Errorf("again:\n%s", told(p))
	}
	if p := deploy(t, s, strings.Replace(files, "nfs", "nfs, o: ro", 1)+"  # same\n", false, "DEVICE=:/a"); p.Changes() {
		t.Errorf("other options:\n%s", told(p))
	}
}

// Swarms migrated from Docker have mount targets with a trailing slash.
func TestTrailingSlashOfTargetIsIgnored(t *testing.T) {
	s := plantest.New()
	const files = "services: {a: {image: b, volumes: ['data:/data/', '/x:/y/']}}\nvolumes: {data: }"
	deploy(t, s, files, false)
	for i := range s.Services[0].Spec.TaskTemplate.ContainerSpec.Mounts {
		s.Services[0].Spec.TaskTemplate.ContainerSpec.Mounts[i].Target += "/"
	}
	if p := deploy(t, s, files, false); p.Changes() {
		t.Errorf("got\n%s", told(p))
	}
}

func TestAnUnchangedDeployResumesAPausedUpdate(t *testing.T) {
	const text = "services: {web: {image: web}}"
	for state, want := range map[swarm.UpdateState]bool{
		swarm.UpdateStatePaused: true, swarm.UpdateStateUpdating: false, swarm.UpdateStateCompleted: false,
	} {
		s := plantest.New()
		deploy(t, s, text, false)
		s.Services[0].UpdateStatus = &swarm.UpdateStatus{State: state}

		p := deploy(t, s, text, false)
		if p.Changes() != want || strings.Contains(told(p), "its update resumes") != want {
			t.Errorf("%s:\n%s", state, told(p))
		}
		if force := s.Services[0].Spec.TaskTemplate.ForceUpdate; force != 0 || len(s.Contents) != 1 {
			t.Errorf("%s: ForceUpdate is %d, with %d contents", state, force, len(s.Contents))
		}
	}
}

func TestPrivateMiddlewaresAreNoChange(t *testing.T) {
	const file = "services:\n  web:\n    image: busybox\n"
	for value, want := range map[string]skepapi.Verb{"private:app": skepapi.Keep, "shared": skepapi.Update} {
		s := plantest.New()
		deploy(t, s, file, false)
		s.Services[0].Spec.Labels[labels.Middlewares] = value
		for _, step := range deploy(t, s, file, false).Steps {
			if step.Kind == skepapi.KindService && step.Verb != want {
				t.Errorf("with %s the plan is to %v the service", value, step.Verb)
			}
		}
	}
}
