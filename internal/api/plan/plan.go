// Package plan compares what a revision should run with what its stack has, and returns the steps between them. It is
// pure: package stacks reads the state and carries the steps out.
package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// Step is an action on one object, with all that it needs. The first fields are those of skepapi.PlanStep.
type Step struct {
	Verb    skepapi.Verb
	Kind    skepapi.ObjectKind
	Name    string
	ID      string
	Version swarm.Version
	Changes []skepapi.FieldChange
	Why     string
	Warning string

	Network *network.CreateRequest
	Payload *compose.Payload
	Service *compose.Service
	// TakesNameOf is the id of a service of the stack whose host name this one gets, or "".
	TakesNameOf string

	claimed    bool      // the service has claims (see claims), so it is checked even if it is unchanged
	retries    bool      // the update only runs a failed hook again, or resumes a paused update
	late       bool      // the removal waits until the rest has passed its check
	successors []string  // of a removal that cannot wait; see successorsOf
	givesUp    []string  // see claimsOf
	created    time.Time // of a network, secret or config that is removed
}

// Shown returns the step for clients.
func (s Step) Shown() skepapi.PlanStep {
	return skepapi.PlanStep{Verb: s.Verb, Kind: s.Kind, Name: s.Name, ID: s.ID, Version: s.Version, Changes: s.Changes, Why: s.Why, Warning: s.Warning}
}

// WritesService reports whether the step creates or updates a service.
func (s Step) WritesService() bool { return s.Shown().WritesService() }

// Order says what to plan.
type Order struct {
	// Content is not nil. For the restart of a stack without one, it has only the stack's name.
	Content *revision.Content
	cluster.OrderOptions
	// These are those of cluster.Revision and cluster.Order.
	Cause                cluster.Cause
	BackTo               int
	Older                bool
	Only                 []string
	Culprit              string
	Planned              bool
	Writes               []cluster.ServiceWrite
	Values, FormerValues cluster.BoundValues
	OnlyValues           bool
	// Limit is the id of the config whose author's rights limit the writes, or "".
	Limit string
}

// Plan has the steps that change the swarm to a content, in their order.
type Plan struct {
	Order
	// Stack is that of the content, with the values and settings of this installation.
	Stack *compose.Stack
	Steps []Step
	// Exceptions say what a return to an older version leaves as it is.
	Exceptions []string
	// Skipped are the jobs that do not run.
	Skipped []string

	have *State
}

// New compares a content with the stack's state. After a plan is applied, the next one is empty.
func New(o Order, have *State) *Plan {
	p := &Plan{Order: o, Stack: revision.Bind(o.Content.Stack, o.Values, &have.State), have: have}
	if !o.Planned && o.Edit == nil {
		p.Older = o.Older || o.BackTo != 0 || have.staysBack(o.Content.Stack)
	}

	p.applySettings()

	switch {
	case o.Cause == cluster.ByRestart:
		p.restart(have)
	case o.Edit != nil:
		p.edit(have)
	case o.OnlyValues:
		p.values(have)
	default:
		p.whole(have)
		p.noteBlank()
	}

	if o.Planned {
		p.resume(have)
	}
	p.replaceRedisCommands()
	warnOfNewPasswords(p.Steps, have)
	p.limit()

	return p
}

func (p *Plan) whole(have *State) {
	p.networks(have)
	p.payloads(skepapi.KindSecret, p.Stack.Secrets, have.Secrets)
	p.payloads(skepapi.KindConfig, p.Stack.Configs, have.Configs)

	specsAfter := append(p.services(have), have.OneOffs...)
	if p.Prune {
		p.pruneNetworks(have, specsAfter)
	}

	p.removeUnused(skepapi.KindSecret, have.Secrets, specsAfter, have.Contents)
	p.removeUnused(skepapi.KindConfig, have.Configs, specsAfter, have.Contents)
}

// edit plans the update of the service in p.Edit.
func (p *Plan) edit(have *State) {
	if spec, live := p.Edit.Spec, have.Service(p.Edit.Spec.Name); live != nil {
		p.add(Step{
			Verb: skepapi.Update, Kind: skepapi.KindService, Name: spec.Name, ID: live.ID, Version: p.Edit.Version,
			Service: &compose.Service{Spec: spec}, Changes: specdiff.Compare(live.Spec, spec, have.NetworkNames),
		})
	}
}

// Changes reports whether the plan changes the stack.
func (p *Plan) Changes() bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Verb != skepapi.Keep })
}

// covers reports whether the plan may change a service.
func (p *Plan) covers(name string) bool {
	limited := p.Cause == cluster.ByAutoRollback || p.Cause == cluster.ByRestart || p.OnlyValues
	return !limited || slices.Contains(p.Only, name)
}

func (p *Plan) add(s Step) { p.Steps = append(p.Steps, s) }

// withLabel returns a copy of a service with a label that files do not have.
func withLabel(s *compose.Service, name, value string) *compose.Service {
	out := *s
	out.Spec.Labels = maps.Clone(s.Spec.Labels)
	out.Spec.Labels[name] = value
	return &out
}

// services plans the services. It returns the specs that the swarm has afterwards, including
// previous specs, to which a service can be rolled back.
func (p *Plan) services(have *State) (after []swarm.ServiceSpec) {
	after = p.unlisted(have)
	changed := map[string]bool{} // by their names in the file

	for i := range p.Stack.Services {
		want, warning := keepVolumes(&p.Stack.Services[i], have)
		live := have.Service(want.Spec.Name)

		if p.SkipsJobs() && have.runsOnce(want) {
			after = append(after, p.skipJob(want, have)...)
			continue
		}
		if p.Older && p.covers(want.Spec.Name) {
			want = p.keepData(want, have)
		}
		if p.Cause == cluster.ByAutoRollback && live != nil && p.covers(want.Spec.Name) {
			want = keepProtection(p, want, live)
		}

		s := Step{Verb: skepapi.Create, Kind: skepapi.KindService, Name: want.Spec.Name, Service: want, Warning: warning}
		if live != nil {
			compare(&s, live, have, restartsWith(want, changed), hasDependent(p.Stack, want.Name))
		}
		if s.Verb == skepapi.Keep && p.RunJobs && p.BackTo != 0 && !p.Planned && Hooked(&want.Spec) && have.History.Live().Older && !have.History.Live().Migrates {
			s.force(live, "its hook runs") // an earlier rollback has skipped it
		}
		p.restartForRestore(&s, live)
		if !p.covers(s.Name) {
			s.Verb, s.Changes, s.Why = skepapi.Keep, nil, ""
		}
		if s.Verb != skepapi.Keep {
			changed[want.Name] = !s.changesOnlyMasks()
			s.TakesNameOf = holderOfHostName(&want.Spec, have)
		}

		after = append(append(after, want.Spec), formerSpecs(live, s.Verb)...)
		p.add(s)
	}

	switch {
	case p.OnlyValues: // only the jobs that get a value run again
	case p.SkipsJobs():
		p.noteSkippedHooks()
	default:
		p.rerunAwaited(have)
	}

	return after
}

// formerSpecs returns the specs to which a service can be rolled back after a step. live may be nil.
func formerSpecs(live *swarm.Service, verb skepapi.Verb) (specs []swarm.ServiceSpec) {
	if live == nil {
		return nil
	}

	updating := live.UpdateStatus != nil && live.UpdateStatus.CompletedAt == nil
	if live.PreviousSpec != nil && (verb == skepapi.Keep || updating) {
		specs = append(specs, *live.PreviousSpec)
	}

	return append(specs, live.Spec)
}

// compare turns the step for an existing service into an update, or into one that keeps it. restartedBy is a changed
// service with which it restarts, or "", and awaited means that another service depends on it.
func compare(s *Step, live *swarm.Service, have *State, restartedBy string, awaited bool) {
	want := withManagedLabels(s.Service, live)
	s.Verb, s.ID, s.Version, s.Service = skepapi.Keep, live.ID, live.Version, want

	current, file := specdiff.Fields(live.Spec, have.NetworkNames), specdiff.Fields(want.Spec, have.NetworkNames)
	delete(current, "force_update")

	// The swarm sets the number of replicas with autoscaling, with a schedule of swarm-cronjob, and with a schedule of
	// skep if the file has none.
	has := func(label string) bool { return live.Spec.Labels[label] != "" && want.Spec.Labels[label] != "" }
	idleSchedule := has(labels.Schedule) && file["replicas"] == "0"
	if has(labels.Scale) || has("swarm.cronjob.schedule") || idleSchedule {
		delete(current, "replicas")
		delete(file, "replicas")
	}

	s.claimed = dropClaims(current, file, claims(live.Spec.Labels), "deploy.labels.", "labels.")
	s.Changes = specdiff.Mask(specdiff.Changes(current, file), live.Spec, want.Spec)

	force := live.Spec.TaskTemplate.ForceUpdate // files do not have this field
	unchanged := len(s.Changes) == 0
	switch {
	case unchanged && restartedBy != "":
		force++
		s.Why = "restarts with " + restartedBy
	case unchanged && have.FailedJobs[live.ID]:
		force++
		s.Why = "runs again: it has failed"
	case have.Ended[live.ID] && !s.changesTasks() && (!want.OneShot || awaited):
		force++
		s.Why = "starts again: it has ended"
	case unchanged:
		s.Why = whyRetried(*live)
		s.retries = s.Why != ""
	}

	if !unchanged || s.Why != "" {
		s.Verb, s.Service, s.givesUp = skepapi.Update, new(*want), givenUp(&live.Spec, &want.Spec)
		s.Service.Spec.TaskTemplate.ForceUpdate = force
	}
}

// force turns a step that keeps a service into one that replaces its tasks.
func (s *Step) force(live *swarm.Service, why string) {
	s.Verb, s.Why, s.Service = skepapi.Update, why, new(*s.Service)
	s.Service.Spec.TaskTemplate.ForceUpdate = live.Spec.TaskTemplate.ForceUpdate + 1
}

// withManagedLabels returns a service with the labels that the swarm has set, and that a deploy keeps.
func withManagedLabels(want *compose.Service, live *swarm.Service) *compose.Service {
	paused := live.Spec.Labels[labels.SchedulePaused]
	if paused != "" && want.Spec.Labels[labels.Schedule] != "" && want.Spec.Labels[labels.SchedulePaused] == "" {
		want = withLabel(want, labels.SchedulePaused, paused) // until `skep job resume`
	}

	if labels.Parse(live.Spec.Labels).Middlewares.Private() && want.Spec.Labels[labels.Middlewares] == "" {
		want = withLabel(want, labels.Middlewares, live.Spec.Labels[labels.Middlewares])
	}

	return want
}

// whyRetried returns why a service is written although its spec is unchanged, which resumes a paused update. It returns ""
// if its update is not paused.
func whyRetried(live swarm.Service) string {
	u := live.UpdateStatus
	switch {
	case u == nil || u.State != swarm.UpdateStatePaused:
		return ""
	case statustext.ReasonOfUpdate(u) == statustext.HookFailed:
		return "the command of its update runs again: it has failed"
	case compose.Job(&live.Spec): // a write would run it again
		return ""
	}
	return "its update resumes: it is paused"
}

// changesTasks reports whether a step creates a service, or changes more of one than its labels and its number of replicas.
func (s Step) changesTasks() bool {
	return s.Verb == skepapi.Create || slices.ContainsFunc(s.Changes, skepapi.FieldChange.ReplacesTasks)
}

// changesOnlyMasks reports whether a step changes nothing but how the variables of a service are shown.
func (s Step) changesOnlyMasks() bool {
	return s.Why == "" && len(s.Changes) == 1 && s.Changes[0].Field == "deploy.labels."+labels.StackReferences
}

// hasDependent reports whether another service of the stack depends on the named one.
func hasDependent(stack *compose.Stack, name string) bool {
	return slices.ContainsFunc(stack.Services, func(s compose.Service) bool {
		return slices.ContainsFunc(s.After, func(a compose.After) bool { return a.Service == name })
	})
}

// rerunAwaited runs an unchanged job again if a service that waits for its completion changes, or is such a job too.
func (p *Plan) rerunAwaited(have *State) {
	awaitedBy := map[string]string{}
	for i, s := range slices.Backward(p.Steps) { // dependents first
		if s.Service == nil {
			continue
		}
		if by := awaitedBy[s.Service.Name]; by != "" && s.Verb == skepapi.Keep && !readiness.Scheduled(&s.Service.Spec) {
			s.force(have.Service(s.Name), "runs again before "+by)
			p.Steps[i] = s
		} else if !s.changesTasks() || s.Verb == skepapi.Create && have.deployed(p.Content.Stack) { // an interrupted first deploy has run the job
			continue
		}
		for _, a := range s.Service.After {
			if a.Completed {
				awaitedBy[a.Service] = s.Service.Name
			}
		}
	}
}

// restartsWith returns the name of a changed service with which s must be restarted, or "".
func restartsWith(s *compose.Service, changed map[string]bool) string {
	for _, a := range s.After {
		if a.Restart && changed[a.Service] {
			return a.Service
		}
	}
	return ""
}
