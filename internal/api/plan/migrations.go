package plan

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
	"github.com/skep-dev/skep/internal/statustext"
)

// Migrations go forward only. Any job or hook may be one, so one that has begun runs to its end, and those of an older
// version do not run.

// SkipsJobs reports whether the plan runs no hook and no job, other than those that a restart names.
func (p *Plan) SkipsJobs() bool { return (p.Older || p.Cause == cluster.ByRestart) && !p.RunJobs }

// SkipsHooks reports whether the plan runs no hook. A change of values brings no code that could have a new migration.
func (p *Plan) SkipsHooks() bool { return p.SkipsJobs() || p.OnlyValues }

// staysBack reports whether the live revision is a rollback and want is still that older version, perhaps with other
// values, so that its jobs and hooks stay skipped. If want differs from that revision, it must have the same
// migrationCode, and the version that was rolled back must have another.
func (s *State) staysBack(want *compose.Stack) bool {
	live := s.Live().Stack
	if live == nil || !s.History.RolledBack() {
		return false
	}
	if s.deployed(want) {
		return true
	}

	code := migrationCode(want)
	for r, c := range s.applied() { // the version that was rolled back is the newest that is no rollback
		if r.Older {
			continue
		}
		if migrationCode(c.Stack) == code { // want may be that version, if the two differ only in a variable
			return false
		}
		break
	}

	return code != "" && code == migrationCode(live)
}

// migrationCode returns a text for comparisons that says what the jobs and hooks of a stack run, and which volumes all
// its services write to. It returns "" if the stack has neither jobs nor hooks.
func migrationCode(stack *compose.Stack) (code string) {
	for _, s := range stack.Services {
		c := s.Spec.TaskTemplate.ContainerSpec
		if isJob(&s.Spec) || Hooked(&s.Spec) {
			text, _ := json.Marshal([]any{s.Name, cmp.Or(s.Source, c.Image), c.Command, c.Args, c.Mounts, c.Configs, s.Spec.Labels[labels.HookPre], s.Spec.Labels[labels.HookPost]})
			code += string(text)
		}
	}
	for _, s := range stack.Services {
		if code != "" {
			code += strings.Join(volumePaths(&s.Spec), " ")
		}
	}
	return code
}

// MigrationSum returns the value of cluster.Stack.Migrated for a stored stack.
func MigrationSum(stack *compose.Stack) string {
	return revision.ConfigSum([]byte(migrationCode(stack)))
}

// isJob reports whether writing a spec starts a job.
func isJob(spec *swarm.ServiceSpec) bool { return compose.Job(spec) && !readiness.Scheduled(spec) }

// runsOnce reports whether a service is a job, or a one-shot service whose tasks have ended by themselves. A server
// whose new version exits at once is neither, since an earlier task had to be stopped.
func (s *State) runsOnce(want *compose.Service) bool {
	live := s.Service(want.Spec.Name)
	hasTask := func(state swarm.TaskState) bool {
		return slices.ContainsFunc(s.Tasks[live.ID], func(t swarm.Task) bool { return t.Status.State == state })
	}
	neverRestarts := cmp.Or(want.Spec.TaskTemplate.RestartPolicy, &swarm.RestartPolicy{}).Condition == swarm.RestartPolicyConditionNone
	mayBeOneShot := (want.OneShot || neverRestarts) && !readiness.Scheduled(&want.Spec) && !route.Meant(want.Spec.Labels)
	return isJob(&want.Spec) || mayBeOneShot && live != nil && hasTask(swarm.TaskStateComplete) && !hasTask(swarm.TaskStateShutdown)
}

// skipJob plans a job that must not run. It returns the job's present and previous spec, or nil if the job does not
// exist after the plan.
func (p *Plan) skipJob(want *compose.Service, have *State) []swarm.ServiceSpec {
	name, live := want.Spec.Name, have.Service(want.Spec.Name)
	p.Skipped = append(p.Skipped, name)
	differs := live == nil ||
		slices.ContainsFunc(specdiff.Compare(live.Spec, want.Spec, have.NetworkNames), func(c skepapi.FieldChange) bool { return c.Field != "force_update" })
	if p.covers(name) && (differs || hasDependent(p.Stack, want.Name)) { // a deploy may also run an unchanged job, for a service that waits for it
		p.noteSkipped("the job " + name)
	}
	switch {
	case live == nil:
		return nil
	case differs && p.Data: // the restore undoes its work, so the next deploy must run it
		p.add(Step{Verb: skepapi.Remove, Kind: skepapi.KindService, Name: name, ID: live.ID, Why: "its work is undone"})
		return nil
	}
	p.add(Step{Verb: skepapi.Keep, Kind: skepapi.KindService, Name: name, Why: "does not run"})
	return []swarm.ServiceSpec{live.Spec, *cmp.Or(live.PreviousSpec, &live.Spec)}
}

func (p *Plan) noteSkippedHooks() {
	for _, s := range p.Steps {
		if s.runsHook() {
			p.noteSkipped("the hook of " + s.Name)
		}
	}
}

// noteSkipped adds an exception for a job or hook that a rollback does not run. An undo never runs one.
func (p *Plan) noteSkipped(what string) {
	if p.Data || p.Cause == cluster.ByAutoRollback { // with data, the job or hook had already run on what is restored
		return
	}

	number := "REVISION"
	if p.BackTo != 0 {
		number = strconv.Itoa(p.BackTo)
	}
	p.Exceptions = append(p.Exceptions, what+" is skipped, since a later version may have migrated the data. "+
		"'skep stack rollback --run-jobs "+p.Stack.Name+" "+number+"' runs it")
}

// Hooked reports whether a service has a command before or after its updates.
func Hooked(spec *swarm.ServiceSpec) bool {
	return spec.Labels[labels.HookPre]+spec.Labels[labels.HookPost] != ""
}

// runsHook reports whether the step starts a hook of its service. An update with a Why restarts the service, repeats
// its hook or resumes an update, so it counts even if no field changes.
func (s Step) runsHook() bool {
	return s.WritesService() && Hooked(&s.Service.Spec) && (s.changesTasks() || s.Why != "")
}

// Migrates reports whether the plan runs a hook or a job, or changes the image of a database.
func (p *Plan) Migrates() bool { return slices.ContainsFunc(p.Steps, p.migratesIn) }

func (p *Plan) migratesIn(s Step) bool {
	if p.SkipsJobs() || !s.WritesService() {
		return false
	}

	return p.RunsHook(s) || p.have.runsOnce(s.Service) || s.Shown().ImageChanges() && p.have.IsDatabase(s.Service)
}

// RunsHook reports whether a step of the plan starts a hook.
func (p *Plan) RunsHook(s Step) bool { return !p.SkipsHooks() && s.runsHook() }

// HooksBefore returns the services whose pre-update hooks must end before a step. They have the same code as its service,
// which therefore needs their migration, and they do not wait for it.
func (p *Plan) HooksBefore(s Step) (names []string) {
	if p.SkipsHooks() || s.Verb != skepapi.Update || len(s.givesUp) > 0 || s.Service.Spec.Labels[labels.HookPre] != "" || isJob(&s.Service.Spec) {
		return nil
	}

	dependents := map[string]bool{s.Service.Name: true}
	for _, other := range p.Stack.Services { // each comes after those that it depends on
		if slices.ContainsFunc(other.After, func(a compose.After) bool { return dependents[a.Service] }) {
			dependents[other.Name] = true
		}
	}

	for _, other := range p.Stack.Services {
		if other.Spec.Labels[labels.HookPre] == "" {
			continue
		}
		if dependents[other.Name] { // a wait for another hook might close a circle
			return nil
		}

		sameImage := other.Spec.TaskTemplate.ContainerSpec.Image == s.Service.Spec.TaskTemplate.ContainerSpec.Image
		if sameImage || other.Source != "" && other.Source == s.Service.Source {
			names = append(names, other.Spec.Name)
		}
	}

	return names
}

// Busy reports whether a step would interrupt a job, whose failed run may have restarted since the first plan.
func (p *Plan) Busy(s Step) bool {
	return s.Verb == skepapi.Update && p.have.runsOnce(s.Service) && jobIsActive(p.have.Tasks[s.ID])
}

// RestorePoints returns the services to back up before a migration: those that want backups, and have data or run.
func (p *Plan) RestorePoints(wantsBackups func(serviceID string) bool) (points []cluster.RestorePoint) {
	for _, s := range p.have.Services {
		name := s.Spec.Name
		hasVolume := slices.ContainsFunc(p.have.Volumes, func(v skepapi.NodeVolume) bool { return slices.Contains(v.Services, name) })
		runs := slices.ContainsFunc(p.have.Tasks[s.ID], func(t swarm.Task) bool { return t.Status.State == swarm.TaskStateRunning })

		if wantsBackups(s.ID) && (hasVolume || runs) {
			points = append(points, cluster.RestorePoint{Service: name})
		}
	}

	return points
}

// Endangered describes a running hook or job that the plan could cut short, or returns "". A job
// that no service awaits may take days, so it counts only if the plan changes the job, one of its dependencies, or data.
func (p *Plan) Endangered() string {
	have := p.have
	changed, touchesData := map[string]bool{}, p.Data
	for _, s := range p.Steps {
		if s.Kind == skepapi.KindService && s.Verb != skepapi.Keep {
			changed[s.Name], touchesData = true, touchesData || len(have.Databases(s.Name)) > 0
		}
	}
	if len(changed) == 0 && !touchesData && p.BackTo == 0 { // a rollback always waits, so that it is judged on the migrated data
		return ""
	}
	for _, live := range have.Services {
		name := live.Spec.Name
		if statustext.ReasonOfUpdate(live.UpdateStatus) == statustext.HookRuns {
			return "the hook of " + name
		}
		awaitedOrDependencyChanges := slices.ContainsFunc(p.Stack.Services, func(s compose.Service) bool {
			return s.Spec.Name == name && (hasDependent(p.Stack, s.Name) ||
				slices.ContainsFunc(s.After, func(a compose.After) bool { return changed[compose.ServiceName(p.Stack.Name, a.Service)] }))
		})
		affected := touchesData || changed[name] || awaitedOrDependencyChanges
		if affected && have.runsOnce(&compose.Service{Spec: live.Spec, OneShot: have.OneShot(name)}) && jobIsActive(have.Tasks[live.ID]) {
			return "the job " + name
		}
	}
	return ""
}

// jobIsActive reports whether one of a job's tasks runs, or is about to. A job that has failed three times counts only while it runs.
func jobIsActive(tasks []swarm.Task) bool {
	const maxFailures = 3
	return slices.ContainsFunc(tasks, func(t swarm.Task) bool {
		failures := 0
		for _, other := range tasks {
			if failed(other) && reflect.DeepEqual(other.JobIteration, t.JobIteration) {
				failures++
			}
		}
		inRestartDelay, stuck := t.DesiredState == swarm.TaskStateReady, t.Status.Err != ""
		aboutToRun := !readiness.Ended(t) && !inRestartDelay && !stuck && failures < maxFailures
		return readiness.Wanted(t) && (t.Status.State == swarm.TaskStateRunning || aboutToRun)
	})
}

func failed(t swarm.Task) bool {
	return t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected
}
