// Package deploy compares a revision of a stack with the swarm, and carries it out. It uses only the Engine API. So the
// leader can run it with the rights of a client, and a client can run it where the leader cannot.
package deploy

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// Verb is the action of a step.
type Verb string

// The verbs of a plan.
const (
	Create Verb = "create"
	Update Verb = "update"
	Remove Verb = "remove"
	Keep   Verb = "keep"
)

// Kind is the kind of object that a step changes.
type Kind string

// The kinds of objects in a stack, in the order of their creation.
const (
	KindNetwork  Kind = "network"
	KindSecret   Kind = "secret"
	KindConfig   Kind = "config"
	KindService  Kind = "service"
	KindRevision Kind = "revision"
)

// Step is an action on one object, with all that it needs.
type Step struct {
	Verb    Verb
	Kind    Kind
	Name    string
	Changes []Change // of an update
	Why     string   // explains an action that the changes do not explain
	Warning string   // a difference between the files and the result

	ID       string
	Version  swarm.Version
	Network  *network.CreateRequest
	Payload  *compose.Payload
	Service  *compose.Service
	Revision *Revision

	claimed   bool      // the service has claims (see claims), so managers check it even if it is unchanged
	takesName bool      // see takesHostName
	retries   bool      // the update only runs a failed hook again, or resumes a paused update
	created   time.Time // of a network, secret or config that is removed
}

// Warn adds warnings to the step.
func (s *Step) Warn(warnings ...string) {
	for _, w := range warnings {
		s.Warning = strings.TrimPrefix(s.Warning+"; "+w, "; ")
	}
}

// Plan has the steps that change the swarm to the wanted stack, in their order.
type Plan struct {
	Stack *compose.Stack
	Steps []Step
	cluster.DeployOptions
	// Revision has Stack with its source. It is stored as the config RevisionName, unless that exists.
	Revision     *Revision
	RevisionName string
	Risks        []cluster.DeployRisk // see FindRisks
	// Exceptions say what a return to an older version leaves as it is.
	Exceptions []string

	DigestsResolved bool     // registries were asked for the digests of changed images
	MissingVolumes  []string // the external volumes that no node has, each with its service

	back     bool     // it returns to an older version
	skipped  []string // see cluster.DeployProgress
	handover bool     // a host name moves between services, and managers have found that none is shared in the end
}

// Changes reports whether the plan changes the stack. A new revision does not count.
func (p *Plan) Changes() bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Verb != Keep && s.Kind != KindRevision })
}

// Equal reports whether both plans have the same steps.
func (p *Plan) Equal(other *Plan) bool {
	return slices.EqualFunc(p.Steps, other.Steps, func(a, b Step) bool {
		return a.Verb == b.Verb && a.Name == b.Name && a.Kind == b.Kind && a.ID == b.ID && slices.Equal(a.Changes, b.Changes)
	})
}

// NewPlan compares the wanted stack with the present one. If prune is set, it removes services and
// networks that are no longer in the stack. It sends no requests. After a plan is applied, the next
// one is empty.
func NewPlan(want *compose.Stack, have *State, prune bool) *Plan {
	return PlanOrder(want, have, cluster.DeployOrder{DeployOptions: cluster.DeployOptions{Prune: prune}})
}

// PlanOrder is NewPlan with all options. A return to an older version needs State.ReadData.
func PlanOrder(want *compose.Stack, have *State, o cluster.DeployOrder) *Plan {
	p := &Plan{Stack: want, DeployOptions: o.DeployOptions}
	if o.Edit != nil {
		p.edit(have)
		return p
	}
	p.back = o.BackTo != 0 || o.Older || have.staysBack(want)
	// A rollback does not prune services that are older than its revision, since they ran beside it. Otherwise this is zero.
	var keepBefore time.Time
	if at := slices.IndexFunc(have.Revisions, func(r Revision) bool { return r.Number == o.BackTo }); at >= 0 {
		keepBefore = have.Revisions[at].Made
	}
	p.networks(have)
	p.payloads(KindSecret, want.Secrets, have.Secrets)
	p.payloads(KindConfig, want.Configs, have.Configs)
	firstServiceStep := len(p.Steps)
	specsAfter := append(p.services(have, o.Prune, keepBefore), have.oneOffs...)
	if o.Prune {
		p.pruneNetworks(have, specsAfter)
	}
	history := p.revisions(have, firstServiceStep)
	p.removeUnused(KindSecret, have.Secrets, specsAfter, history)
	p.removeUnused(KindConfig, have.Configs, specsAfter, history)
	return p
}

// edit plans the update of the service in p.Edit, which must not be nil.
func (p *Plan) edit(have *State) {
	if spec, live := p.Edit.Spec, have.Service(p.Edit.Spec.Name); live != nil {
		p.Add(Step{
			Verb: Update, Kind: KindService, Name: spec.Name, ID: live.ID, Version: p.Edit.Version,
			Service: &compose.Service{Spec: spec}, Changes: Compare(live.Spec, spec, have.NetworkNames),
		})
	}
	p.revisions(have, 0 /* firstServiceStep */)
}

// Watched reports whether a service of a stack has the label skep.update.watch.
func Watched(s *compose.Stack) bool {
	return slices.ContainsFunc(s.Services, func(s compose.Service) bool { return s.Spec.Labels[labels.UpdateWatch] != "" })
}

// Add appends a step.
func (p *Plan) Add(s Step) { p.Steps = append(p.Steps, s) }

func (p *Plan) networks(have *State) {
	for i := range p.Stack.Networks {
		want := &p.Stack.Networks[i]
		at := slices.IndexFunc(have.Networks, func(n network.Summary) bool { return n.Name == want.Name })
		if at < 0 {
			p.Add(Step{Verb: Create, Kind: KindNetwork, Name: want.Name, Network: want})
			continue
		}
		s := Step{Verb: Keep, Kind: KindNetwork, Name: want.Name}
		if other := Differences(want, have.Networks[at]); len(other) > 0 {
			s.Warning = "stays as it is: a network cannot be changed, and the file differs in " + strings.Join(other, ", ")
		}
		p.Add(s)
	}
}

// Differences returns the settings of a network that differ from the wanted ones.
func Differences(want *network.CreateRequest, have network.Summary) (out []string) {
	_, wantEncrypted := want.Options["encrypted"]
	_, isEncrypted := have.Options["encrypted"]
	for name, differs := range map[string]bool{
		"driver": want.Driver != have.Driver, "internal": want.Internal != have.Internal, "attachable": want.Attachable != have.Attachable,
		"its encryption": wantEncrypted != isEncrypted,
	} {
		if differs {
			out = append(out, name)
		}
	}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(want.Options)), slices.Collect(maps.Keys(have.Options))) {
		setByDaemon := strings.HasPrefix(key, "skep.") || key == "com.docker.network.driver.overlay.vxlanid_list"
		if !setByDaemon && key != "encrypted" && want.Options[key] != have.Options[key] {
			out = append(out, "its option "+key)
		}
	}
	if want.IPAM != nil {
		for _, c := range want.IPAM.Config {
			if !slices.ContainsFunc(have.IPAM.Config, func(h network.IPAMConfig) bool { return fits(h.Subnet, c.Subnet) }) {
				out = append(out, "its subnet "+c.Subnet.String())
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// fits reports whether a network has the wanted subnet. An unspecified address matches any subnet
// of that size: 0.0.0.0/24, for example.
func fits(subnet, want netip.Prefix) bool {
	if want.Addr().IsUnspecified() {
		return subnet.Addr().Is6() == want.Addr().Is6() && (want.Bits() == 0 || subnet.Bits() == want.Bits())
	}
	return !want.IsValid() || subnet == want
}

// payloads plans secrets or configs. Their names depend on their content, so existing ones have the
// right content.
func (p *Plan) payloads(kind Kind, want []compose.Payload, have []Payload) {
	for i := range want {
		w := &want[i]
		at := slices.IndexFunc(have, func(h Payload) bool { return h.Name == w.Name })
		if at < 0 {
			p.Add(Step{Verb: Create, Kind: kind, Name: w.Name, Payload: w})
			continue
		}
		h := have[at]
		current := maps.Clone(h.Labels)
		dropClaims(current, w.Labels, h.claims, "")
		if c := Changes(current, w.Labels); slices.ContainsFunc(c, func(c Change) bool { return c.Field != labelSum }) {
			p.Add(Step{Verb: Update, Kind: kind, Name: w.Name, Changes: c, Payload: w, ID: h.ID, Version: h.Version})
			continue
		}
		p.Add(Step{Verb: Keep, Kind: kind, Name: w.Name})
	}
}

// LabelsWithSum returns the labels of a secret or config, including the checksum of its content.
func LabelsWithSum(p *compose.Payload) map[string]string {
	out := map[string]string{} // a stored revision may have no labels
	maps.Copy(out, p.Labels)
	out[labelSum] = p.Sum
	return out
}

// withLabel returns a copy of a service with a label that files do not have.
func withLabel(s *compose.Service, name, value string) *compose.Service {
	out := *s
	out.Spec.Labels = maps.Clone(s.Spec.Labels)
	out.Spec.Labels[name] = value
	return &out
}

// services plans the services. It returns the specs that the swarm has afterwards, including
// previous specs, to which a service can be rolled back.
func (p *Plan) services(have *State, prune bool, keepBefore time.Time) (after []swarm.ServiceSpec) {
	after = p.unlisted(have, prune, keepBefore)
	changed := map[string]bool{} // by their names in the file
	for i := range p.Stack.Services {
		want, warning := keepVolumes(&p.Stack.Services[i], have)
		if p.skipsJobs() && have.runsOnce(want) {
			after = append(after, p.skipJob(want, have)...)
			continue
		} else if p.back {
			want = p.keepData(want, have)
		}
		after = append(after, want.Spec)
		at := slices.IndexFunc(have.Services, func(s swarm.Service) bool { return s.Spec.Name == want.Spec.Name })
		if at < 0 {
			changed[want.Name] = true
			p.Add(Step{Verb: Create, Kind: KindService, Name: want.Spec.Name, Service: want, Warning: warning, takesName: takesHostName(&want.Spec, have)})
			continue
		}
		h := have.Services[at]
		if p := h.Spec.Labels[labels.SchedulePaused]; p != "" && want.Spec.Labels[labels.Schedule] != "" && want.Spec.Labels[labels.SchedulePaused] == "" {
			want = withLabel(want, labels.SchedulePaused, p) // a paused schedule stays paused until `skep job resume`
		}
		if labels.Parse(h.Spec.Labels).Middlewares.Private() && want.Spec.Labels[labels.Middlewares] == "" {
			want = withLabel(want, labels.Middlewares, h.Spec.Labels[labels.Middlewares]) // keep the private group, which a manager has set
		}
		s := Step{Verb: Keep, Kind: KindService, Name: want.Spec.Name, ID: h.ID, Version: h.Version, Service: want, Warning: warning}
		force := h.Spec.TaskTemplate.ForceUpdate // files do not have this field, so keep it
		current, file := without(Fields(h.Spec, have.NetworkNames), "force_update"), Fields(want.Spec, have.NetworkNames)
		// The number of replicas is not compared if the swarm sets it: with autoscaling, with a schedule of
		// swarm-cronjob, or with a schedule of skep if the file has 0 replicas.
		if has := func(label string) bool { return h.Spec.Labels[label] != "" && want.Spec.Labels[label] != "" }; has(labels.Scale) ||
			has("swarm.cronjob.schedule") || has(labels.Schedule) && file["replicas"] == "0" {
			delete(current, "replicas")
			delete(file, "replicas")
		}
		s.claimed = dropClaims(current, file, claims(h.Spec.Labels), "deploy.labels.", "labels.")
		s.Changes = Changes(current, file)
		if on := restartsWith(want, changed); on != "" && len(s.Changes) == 0 {
			force++
			s.Verb, s.Why = Update, "restarts with "+on
		} else if have.FailedJobs[h.ID] && len(s.Changes) == 0 {
			force++
			s.Verb, s.Why = Update, "runs again: it has failed"
		} else if have.Ended[h.ID] && !s.changesTasks() && (!want.OneShot || p.hasDependent(want.Name)) {
			force++
			s.Verb, s.Why = Update, "starts again: it has ended"
		} else if why := whyRetried(h); why != "" && len(s.Changes) == 0 {
			s.Verb, s.Why, s.retries = Update, why, true
		}
		if len(s.Changes) > 0 || s.Verb == Update {
			s.Verb, changed[want.Name] = Update, true
			after = append(after, h.Spec)
			if u := h.UpdateStatus; u != nil && u.CompletedAt == nil && h.PreviousSpec != nil { // it may stay the target of a rollback
				after = append(after, *h.PreviousSpec)
			}
			next := *want
			next.Spec.TaskTemplate.ForceUpdate = force
			s.Service, s.takesName = &next, takesHostName(&next.Spec, have)
		} else if h.PreviousSpec != nil {
			after = append(after, *h.PreviousSpec)
		}
		p.Add(s)
	}
	if p.skipsJobs() {
		p.noteSkippedHooks()
	} else {
		p.rerunAwaited(have)
	}
	return after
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
	return s.Verb == Create || slices.ContainsFunc(s.Changes, func(c Change) bool {
		return c.Field != "replicas" && !strings.HasPrefix(c.Field, "deploy.labels.")
	})
}

// hasDependent reports whether another service of the stack depends on the named one.
func (p *Plan) hasDependent(name string) bool {
	return slices.ContainsFunc(p.Stack.Services, func(s compose.Service) bool {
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
		if by := awaitedBy[s.Service.Name]; by != "" && s.Verb == Keep && !readiness.Scheduled(&s.Service.Spec) {
			s.Verb, s.Why, s.Service = Update, "runs again before "+by, new(*s.Service)
			s.Service.Spec.TaskTemplate.ForceUpdate = have.Service(s.Name).Spec.TaskTemplate.ForceUpdate + 1
			p.Steps[i] = s
		} else if !s.changesTasks() || s.Verb == Create && have.deployed(p.Stack) { // an interrupted first deploy has run the job
			continue
		}
		for _, a := range s.Service.After {
			if a.Completed {
				awaitedBy[a.Service] = s.Service.Name
			}
		}
	}
}

// unlisted plans services that are not in the files. This comes first, because new services may use
// their ports. It returns the present and previous specs of those that stay.
func (p *Plan) unlisted(have *State, prune bool, keepBefore time.Time) (after []swarm.ServiceSpec) {
	for _, h := range have.Services {
		switch {
		case slices.ContainsFunc(p.Stack.Services, func(w compose.Service) bool { return w.Spec.Name == h.Spec.Name }):
			continue
		case prune && !h.CreatedAt.Before(keepBefore):
			p.Add(Step{Verb: Remove, Kind: KindService, Name: h.Spec.Name, ID: h.ID})
			continue
		}
		after = append(after, h.Spec)
		if h.PreviousSpec != nil {
			after = append(after, *h.PreviousSpec)
		}
		reason := "is in none of the files: --prune removes it"
		if prune {
			reason = "is not in that revision, but ran beside it"
		}
		p.Add(Step{Verb: Keep, Kind: KindService, Name: h.Spec.Name, Why: reason})
	}
	return after
}

func without(f map[string]string, key string) map[string]string {
	delete(f, key)
	return f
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

func (p *Plan) pruneNetworks(have *State, after []swarm.ServiceSpec) {
	for _, n := range have.Networks {
		wanted := slices.ContainsFunc(p.Stack.Networks, func(w network.CreateRequest) bool { return w.Name == n.Name }) ||
			slices.ContainsFunc(after, func(s swarm.ServiceSpec) bool {
				return slices.ContainsFunc(s.TaskTemplate.Networks, func(a swarm.NetworkAttachmentConfig) bool { return a.Target == n.ID || a.Target == n.Name })
			})
		if !wanted {
			p.Add(Step{Verb: Remove, Kind: KindNetwork, Name: n.Name, ID: n.ID, created: n.Created})
		}
	}
}

// removeUnused removes old versions of secrets or configs that no service, previous spec or
// revision uses. It leaves those without the checksum label, which a deploy of skep has not written.
func (p *Plan) removeUnused(kind Kind, have []Payload, after []swarm.ServiceSpec, history []*compose.Stack) {
	needed := map[string]bool{}
	for _, s := range after {
		AddReferences(s, needed)
	}
	for _, stack := range append(history, p.Stack) {
		for _, s := range stack.Services { // stack.Secrets and stack.Configs lack the external ones
			AddReferences(s.Spec, needed)
		}
		for _, list := range [][]compose.Payload{stack.Secrets, stack.Configs} {
			for _, w := range list {
				needed[w.Name] = true
			}
		}
	}
	for _, h := range have {
		if h.Labels[labelSum] != "" && !needed[h.Name] {
			p.Add(Step{Verb: Remove, Kind: kind, Name: h.Name, ID: h.ID, Why: "an old version that nothing uses", created: h.created})
		}
	}
}

// AddReferences adds the names of the secrets and configs of a spec to needed.
func AddReferences(s swarm.ServiceSpec, needed map[string]bool) {
	if c := s.TaskTemplate.ContainerSpec; c != nil {
		for _, ref := range c.Secrets {
			needed[ref.SecretName] = true
		}
		for _, ref := range c.Configs {
			needed[ref.ConfigName] = true
		}
	}
}

func (s Step) image() string { return s.Service.Spec.TaskTemplate.ContainerSpec.Image }

// ImageChanges reports whether an update gives its service another image.
func (s Step) ImageChanges() bool {
	return slices.ContainsFunc(s.Changes, func(c Change) bool { return c.Field == "image" })
}

// ServiceNames returns the names of the stack's services, sorted.
func (p *Plan) ServiceNames() (out []string) {
	for _, s := range p.Stack.Services {
		out = append(out, s.Spec.Name)
	}
	slices.Sort(out)
	return out
}
