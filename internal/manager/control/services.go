package control

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// ServiceOptions are options of a write besides the spec.
type ServiceOptions struct {
	RegistryAuth string // in the format of the header
	AuthFrom     string // "spec" or "previous-spec": whose credentials to use if there are none
	Rollback     string // "previous" restores the previous spec and ignores the new one
	ExactVersion bool   // the update fails after any change of the service, not only of its spec
	Handover     bool   // the service may take host names that another one of its stack gives up next
	SkipHooks    bool   `json:",omitempty"` // the write runs no command before or after it
	// ByHand means that a user has changed the spec, and no deploy. See Services.KeepSettings.
	ByHand bool `json:",omitempty"`
}

type listServices struct {
	Filters     Filters
	Status      bool
	BehindHooks bool `json:",omitempty"` // see Services.BehindHooks
}

type getService struct {
	Ref      string
	Defaults bool
}

type createService struct {
	Spec swarm.ServiceSpec
	Opts ServiceOptions
}

type updateService struct {
	Ref     string
	Version uint64
	Spec    swarm.ServiceSpec
	Opts    ServiceOptions
}

// Services implements the calls about services.
type Services struct {
	Rules Rules
	// Registry admits images to sealed stacks. If it is nil, they get no new ones.
	Registry seal.Registry
	// KeepSettings returns the writes that make a change by hand outlast the next deploy of the service's stack. If it is
	// nil, none does.
	KeepSettings func(v store.View, old, next *swarm.ServiceSpec, rollback bool) ([]store.Change, error)

	calls *calls.Table
	store *store.Store
	log   *slog.Logger
}

// List lists services. If status is set, it includes the numbers of their tasks.
func (a *Services) List(ctx context.Context, f Filters, status bool) ([]swarm.Service, error) {
	return calls.Ask(ctx, a.calls, "services", listServices{Filters: f, Status: status}, a.list)
}

func (a *Services) list(_ context.Context, r listServices) ([]swarm.Service, error) {
	f := r.Filters
	if err := filters.Check(f, filters.Services); err != nil {
		return nil, err
	}
	v := a.store.View()
	var out []swarm.Service
	for _, s := range v.Services() {
		if !filters.Prefixed(f, "id", s.ID) || !filters.Prefixed(f, "name", s.Spec.Name) || !filters.Labels(f, "label", s.Spec.Labels) ||
			!filters.Exact(f, "mode", modeOf(s.Spec.Mode)) || !filters.Exact(f, "runtime", "container") || r.BehindHooks && !s.Hook.Before() {
			continue
		}
		svc := serviceAPI(v, s, false)
		if r.BehindHooks {
			svc.PreviousSpec = s.Previous
		}
		if r.Status {
			svc.ServiceStatus = statusOf(v, s)
		}
		out = append(out, svc)
	}
	return out, nil
}

func modeOf(m swarm.ServiceMode) string {
	switch {
	case m.Global != nil:
		return "global"
	case m.ReplicatedJob != nil:
		return "replicated-job"
	case m.GlobalJob != nil:
		return "global-job"
	}
	return "replicated"
}

// statusOf returns the numbers of a service's tasks.
func statusOf(v store.View, s *cluster.Service) *swarm.ServiceStatus {
	st := &swarm.ServiceStatus{}
	for _, t := range v.TasksOf(s.ID) {
		completed := t.Status.Outcome() == cluster.StateComplete && cluster.Job(s.Spec)
		switch {
		case t.Iteration != s.JobIteration: // from an earlier run of the job
			continue
		case completed:
			st.CompletedTasks++
		case t.Status.Outcome() == cluster.StateRunning && t.Desired <= cluster.StateRunning && !t.Unchecked:
			st.RunningTasks++
		}
		if t.Desired == cluster.StateRunning && !completed {
			st.DesiredTasks++
		}
	}
	switch m := s.Spec.Mode; {
	case m.Replicated != nil && m.Replicated.Replicas != nil:
		st.DesiredTasks = *m.Replicated.Replicas
	case m.ReplicatedJob != nil:
		st.DesiredTasks = *m.ReplicatedJob.MaxConcurrent
	}
	return st
}

// Get returns a service. If insertDefaults is set, the defaults of its spec are filled in.
func (a *Services) Get(ctx context.Context, ref string, insertDefaults bool) (swarm.Service, error) {
	return calls.Ask(ctx, a.calls, "service", getService{ref, insertDefaults}, a.get)
}

func (a *Services) get(_ context.Context, r getService) (swarm.Service, error) {
	v := a.store.View()
	s, err := findService(v, r.Ref)
	if err != nil {
		return swarm.Service{}, err
	}
	return serviceAPI(v, s, r.Defaults), nil
}

// Create creates a service. Without a name, it gets a random one.
func (a *Services) Create(ctx context.Context, spec swarm.ServiceSpec, opts ServiceOptions) (swarm.ServiceCreateResponse, error) {
	return calls.Ask(ctx, a.calls, "service.create", createService{spec, opts}, a.create)
}

func (a *Services) create(ctx context.Context, r createService) (swarm.ServiceCreateResponse, error) {
	spec := r.Spec
	if err := a.AdmitImage(ctx, &spec, nil, r.Opts.RegistryAuth); err != nil {
		return swarm.ServiceCreateResponse{}, err
	}
	v := a.store.View()
	if spec.Name == "" {
		spec.Name = randomName(v)
	}
	if err := (draft{Rules: a.Rules, v: v, spec: &spec, handover: r.Opts.Handover}).settle(); err != nil {
		return swarm.ServiceCreateResponse{}, err
	}
	setScaledReplicas(&spec, nil)
	s := &cluster.Service{ID: ident.New(), Spec: &spec, RegistryAuth: r.Opts.RegistryAuth}
	if slot.Create(s, time.Now()); r.Opts.SkipHooks {
		s.Hook = nil
	}
	if err := a.calls.Propose(ctx, store.Services.Create(s)); err != nil {
		return swarm.ServiceCreateResponse{}, err
	}
	a.log.Info("service created", "service", s.ID, "name", spec.Name)
	warnings := slices.Concat(labelWarnings(v, &spec), awaitPortConflicts(ctx, a.store, portsOf(&spec)))
	if !r.Opts.SkipHooks {
		warnings = append(warnings, firstHookWarnings(&spec)...)
	}
	return swarm.ServiceCreateResponse{ID: s.ID, Warnings: warnings}, nil
}

// Update changes the spec of a service, or restores the previous one. An unchanged spec resumes an update that is paused,
// and runs a job without a schedule again.
func (a *Services) Update(ctx context.Context, ref string, version uint64, spec swarm.ServiceSpec, opts ServiceOptions) (swarm.ServiceUpdateResponse, error) {
	return calls.Ask(ctx, a.calls, "service.update", updateService{ref, version, spec, opts}, a.update)
}

func (a *Services) update(ctx context.Context, r updateService) (resp swarm.ServiceUpdateResponse, err error) {
	if old, err := findService(a.store.View(), r.Ref); err == nil && r.Opts.Rollback != "previous" {
		if err := a.AdmitImage(ctx, &r.Spec, old, r.Opts.RegistryAuth); err != nil {
			return resp, err
		}
	}
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		old, err := findService(v, r.Ref)
		if err != nil {
			return nil, err
		}
		if old.OneOff() {
			return nil, invalid("service %s is a one-off command, which cannot be changed or repeated", old.Spec.Name)
		}
		// SpecVersion does not cover a spec that waits for its hook, so the version must then match exactly.
		if (old.Hook.Before() || r.Opts.ExactVersion) && r.Version != old.Version {
			return nil, outOfSequence()
		}
		n := *old
		if r.Opts.Rollback == "previous" {
			err = rollBack(a.Rules, v, &n, r)
		} else {
			err = update(a.Rules, v, &n, r)
		}
		if err != nil {
			return nil, err
		}
		// A write starts a new run of a job. If there is a schedule, only a forced update does.
		if slot.ScheduleOf(&n) == nil || n.Spec.TaskTemplate.ForceUpdate > old.Spec.TaskTemplate.ForceUpdate && r.Opts.Rollback != "previous" {
			n.Run(time.Now())
		}
		latestSpec, _ := n.Written()
		resp.Warnings = append(labelWarnings(v, latestSpec), findTakenPorts(v).warnings(portsOf(latestSpec))...)
		formerSpec, _ := old.Written()
		for _, w := range labels.SwitchedOff(formerSpec.Labels, latestSpec.Labels) {
			resp.Warnings = append(resp.Warnings, "service "+latestSpec.Name+": "+w)
		}
		if n.Spec.Labels[labels.Scale] != "" && r.Opts.Rollback != "previous" && replicasOf(&r.Spec) != replicasOf(n.Spec) {
			resp.Warnings = append(resp.Warnings, fmt.Sprintf("the service has %d replicas, because their number follows the load (%s)", replicasOf(n.Spec), labels.Scale))
		}

		changes := []store.Change{store.Services.Update(&n)}
		if !r.Opts.ByHand || a.KeepSettings == nil {
			return changes, nil
		}

		kept, err := a.KeepSettings(v, formerSpec, latestSpec, r.Opts.Rollback == "previous")
		return append(changes, kept...), err
	})
	return resp, err
}

// labelWarnings returns the labels of a service that will not have the effect that users may expect.
func labelWarnings(v store.View, spec *swarm.ServiceSpec) []string {
	return slices.Concat(foreignWarnings(v, spec), gateways.Warnings(v, spec), scaleWarnings(v, spec), dataWarnings(v, spec))
}

func portsOf(spec *swarm.ServiceSpec) []swarm.PortConfig {
	if spec.EndpointSpec == nil {
		return nil
	}
	return spec.EndpointSpec.Ports
}

// rollBack exchanges the spec and the previous spec in n, which is a copy of the current service. If an update still
// waits for its pre-update command, it only cancels that update.
func rollBack(rules Rules, v store.View, n *cluster.Service, r updateService) error {
	if stale(r.Version, n.SpecVersion, n.Version) {
		return outOfSequence()
	}
	now := time.Now()
	if n.Hook.Before() && !n.Hook.Initial { // no task has been replaced
		if n.Hook = n.Hook.Cancel(); n.Hook == nil && !n.Updating() {
			n.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, StartedAt: &now, CompletedAt: &now, Message: "rollback completed"}
		}
		return nil
	}
	if n.Previous == nil {
		return precondition("service %s does not have a previous spec", n.ID)
	}
	if err := rules.CheckRollback(v, n); err != nil {
		return fmt.Errorf("%w; service %s cannot return to its previous spec", err, n.Spec.Name)
	}
	n.Spec, n.Previous, n.Hook = n.Previous, n.Spec, nil
	n.RegistryAuth, n.PreviousAuth = n.PreviousAuth, n.RegistryAuth
	spec := *n.Spec
	setScaledReplicas(&spec, n.Previous)
	n.Spec = &spec
	if cluster.Job(n.Spec) {
		return nil // the job runs again
	}
	n.Update = &swarm.UpdateStatus{
		State: swarm.UpdateStateRollbackStarted, StartedAt: &now, Message: "manually requested rollback",
	}
	return nil
}

// update writes a new spec into n, which is a copy of the current service.
func update(rules Rules, v store.View, n *cluster.Service, r updateService) error {
	spec := r.Spec
	if spec.Name == "" {
		spec.Name = n.Spec.Name
	}
	if err := (draft{Rules: rules, v: v, spec: &spec, self: n, handover: r.Opts.Handover}).settle(); err != nil {
		return err
	}
	if stale(r.Version, n.SpecVersion, n.Version) {
		return outOfSequence()
	}
	auth := r.Opts.RegistryAuth
	// In a sealed stack, skep.follow would admit the images of any repository that the stored credentials can read.
	if auth == "" && (v.SealedStackOf(n) == nil || !changesRepository(n, &spec, r.Opts.AuthFrom)) {
		auth = inheritedAuth(n, &spec, r.Opts.AuthFrom)
	}
	setScaledReplicas(&spec, n.Spec)
	if store.Equal(&spec, n.Spec) && !n.Hook.BeforeFirstTask() {
		n.RegistryAuth = auth
		if r.Opts.SkipHooks {
			n.Hook = nil
		} else if n.Hook.Before() {
			n.Hook = n.Hook.Cancel()
		} else if n.Hook != nil && n.Hook.Failure != "" {
			n.Hook = &cluster.Hook{Since: time.Now()} // the command is tried again
		}
		slot.Resume(n, time.Now())
		return nil
	}
	if slot.Update(n, &spec, auth, time.Now()); r.Opts.SkipHooks {
		if h := n.Hook; h.Before() && !h.Initial {
			slot.Release(n, h.Next, auth, time.Now())
		}
		n.Hook = nil
	}
	slot.KeepRollbackTarget(n, v.Service(n.ID), v, time.Now())
	return nil
}

// setScaledReplicas sets the number of replicas of a service whose number follows the load. A deploy of the same
// stack file must not reset it, so it stays as it is in old, within the limits. old is nil for a new service.
func setScaledReplicas(spec, old *swarm.ServiceSpec) {
	limits := labels.Parse(spec.Labels).Scale
	if limits == (labels.Range{}) || spec.Mode.Replicated == nil {
		return
	}
	n := replicasOf(spec)
	if old != nil && old.Labels[labels.Scale] != "" {
		n = replicasOf(old)
	}
	n = min(max(n, limits.Lowest), limits.Highest)
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &n}
}

// replicasOf returns the number of replicas of a service, or 0 if it is not replicated.
func replicasOf(spec *swarm.ServiceSpec) uint64 {
	if r := spec.Mode.Replicated; r != nil && r.Replicas != nil {
		return *r.Replicas
	}
	return 0
}

// Remove removes a service. Its tasks are stopped afterwards.
func (a *Services) Remove(ctx context.Context, ref string) error {
	_, err := calls.Ask(ctx, a.calls, "service.remove", refReq{ref}, a.remove)
	return err
}

func (a *Services) remove(ctx context.Context, r refReq) (none, error) {
	var s *cluster.Service
	err := a.calls.Edit(ctx, func(v store.View) (changes []store.Change, err error) {
		if s, err = findService(v, r.Ref); err != nil {
			return nil, err
		}
		for _, job := range v.Services() {
			if job.HookOf != nil && job.HookOf.Service == s.ID { // it uses the service's networks and secrets
				changes = append(changes, store.Services.Delete(job))
			}
		}
		return append(changes, store.Services.Delete(s)), nil
	})
	if err != nil {
		return none{}, err
	}
	a.log.Info("service removed", "service", s.ID, "name", s.Spec.Name)
	return none{}, nil
}
