package stacks

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/route"
)

// LocalSeals returns the seals in this manager's own state.
func (a *API) LocalSeals() cluster.Seals { return a.calls.Store.View().Seals() }

// LocalPreviews returns the previews in this manager's own state.
func (a *API) LocalPreviews() cluster.Previews { return store.Previews(a.calls.Store.View()) }

// Seals lists the sealed stacks.
func (a *API) Seals(ctx context.Context) ([]skepapi.SealStatus, error) {
	return calls.Ask(ctx, a.calls, "seals", struct{}{}, a.seals)
}

func (a *API) seals(context.Context, struct{}) ([]skepapi.SealStatus, error) {
	v, all := a.calls.Store.View(), []skepapi.SealStatus{}
	for _, s := range store.Stacks.List(v) {
		if s.Seal == nil {
			continue
		}
		st := skepapi.SealStatus{Stack: s.Name, Seal: *s.Seal, Closed: closedDoors(v, s.Seal), Warnings: sealWarnings(v, s.Name, s.Seal)}
		for _, t := range tasksBefore(v, s) {
			st.Replacing = append(st.Replacing, v.Service(t.ServiceID).Spec.Name)
		}
		st.Replacing = slices.Compact(st.Replacing)
		all = append(all, st)
	}
	return all, nil
}

type sealCall struct {
	skepapi.SealRequest
	Stack string
}

// Seal seals a stack, which need not exist yet, or changes its seal. A new seal replaces the stack's tasks as an update
// does. If anything does not fit, the error lists it and nothing changes.
func (a *API) Seal(ctx context.Context, stack string, r skepapi.SealRequest) (skepapi.SealStatus, error) {
	return calls.Ask(ctx, a.calls, "stack.seal", sealCall{r, stack}, a.seal)
}

func (a *API) seal(ctx context.Context, r sealCall) (st skepapi.SealStatus, err error) {
	// A task that is stopping does not get the limits. It is usually left from a deploy, and ends in a moment.
	waitCtx, cancel := context.WithTimeout(ctx, stopWait)
	defer cancel()
	_ = poll.Until(waitCtx, 100*time.Millisecond, func() (bool, error) { // planSeal lists those that remain
		v := a.calls.Store.View()
		return v.Seals()[r.Stack] != nil || len(stopping(v, r.Stack)) == 0, nil
	})
	var connections nodeapi.Connections
	var warnings []string
	if a.calls.Store.View().Seals()[r.Stack] == nil && !r.Force && a.AskNode != nil && len(r.Add.Doors) <= maxSealChanges {
		connections, warnings = a.connections(ctx, r)
	}
	plan := func(store.View) ([]store.Change, error) {
		var changes []store.Change
		st, changes, err = planSeal(a.calls.Store.Fork(), r, connections, time.Now().UTC())
		st.Warnings = append(st.Warnings, warnings...)
		return changes, err
	}
	if r.DryRun {
		_, err = plan(store.View{})
		return st, err
	}
	err = a.calls.Upsert(ctx, plan)
	return st, err
}

const stopWait = 12 * time.Second

// stopping returns the names of the services, also removed ones, with a task that is stopping and may be of a stack.
func stopping(v store.View, stack string) (names []string) {
	for _, n := range v.Nodes() {
		for _, t := range v.TasksOn(n.ID) {
			version := v.SpecOf(t.ServiceID, t.SpecVersion)
			if version != nil && n.Up() && t.Desired > cluster.StateRunning && t.MayBeAlive() &&
				(version.Spec.Labels[cluster.LabelStack] == stack || strings.HasPrefix(version.Spec.Name, stack+"_")) {
				names = append(names, version.Spec.Name)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// planSeal returns the changes that seal a stack. It applies them to fork.
func planSeal(fork *store.Store, r sealCall, connections nodeapi.Connections, now time.Time) (
	st skepapi.SealStatus, changes []store.Change, err error,
) {
	v := fork.View()
	// A node that is too old gets no assignments, so it would not confine the tasks that it runs.
	if err := store.RequireFormat(v, cluster.PreviousFormat, "sealing a stack"); err != nil {
		return st, nil, err
	}
	x := new(*cmp.Or(store.Stacks.Get(v, r.Stack), &cluster.Stack{Name: r.Stack}))
	if x.Preview != nil {
		return st, nil, errs.Conflictf("the stack %s is a preview, and gets its seal from the settings of %s", x.Name, x.Preview.Of)
	}
	first := x.Seal == nil
	draftOwnsSeal := first || x.Seal.ForDraft && x.Follow != nil && x.Follow.Draft
	if x.Seal, err = changedSeal(cmp.Or(x.Seal, seal.Default(v)), r.SealRequest); err != nil {
		return st, nil, err
	} else if x.Seal.Doors, err = changedDoors(v, x.Seal.Doors, r); err != nil {
		return st, nil, err
	} else if err := x.Seal.Validate(r.Stack); err != nil {
		return st, nil, err
	}
	x.Seal.ForDraft = r.ForDraft && draftOwnsSeal
	if host, _ := defaultHost(v, r.Stack); slices.Contains(r.Remove.HostNames, host) {
		x.Seal.NoDefaultHost = true
	}
	if first {
		x.Seal.Since, x.Images = now, imagesOf(v, r.Stack)
		if err := keepDefaultHost(v, x); err != nil {
			return st, nil, err
		}
	}
	if first || len(r.Add.Doors) > 0 {
		outdated := func(t *cluster.Task) bool { return first && t.Active() || lacksDoor(v, x.Seal, t) }
		changes, st.Replacing = replaceTasks(v, r.Stack, cluster.Seals{r.Stack: x.Seal}, outdated, now)
	}
	if x.Follow != nil {
		x.Follow = new(*x.Follow)
		x.Follow.PushersAreAdmins = false
	}
	st.Stack, st.Seal, st.Warnings = r.Stack, *x.Seal, sealWarnings(v, r.Stack, x.Seal)
	changes = append(changes, store.PutStack(v, x))
	if err := fork.Apply(v.Index()+1, store.Entry{Changes: changes}); err != nil {
		return st, nil, err
	}
	found := seal.Beyond(v, seal.Violations(fork.View()))
	advice := ""
	if first {
		cut := cutConnections(v, r.Stack, x.Seal, connections)
		if found = slices.Concat(found, unsettled(v, fork.View(), r.Stack), cut); len(cut) > 0 {
			advice = "\nGive the options for all connections that it needs in one command. With --force, the others are cut."
		}
	}
	if len(found) > 0 {
		return st, nil, errs.Invalidf("nothing was changed, because this does not fit the seal of the stack %s:%s%s", r.Stack, seal.List(found), advice)
	}
	return st, append(changes, store.ConfineGrants(v, fork.View().Seals())...), nil
}

func changedSeal(old *cluster.Seal, r skepapi.SealRequest) (*cluster.Seal, error) {
	s := *old
	s.Memory, s.NanoCPUs = cmp.Or(r.Memory, s.Memory), cmp.Or(r.NanoCPUs, s.NanoCPUs)
	return &s, cmp.Or(
		changeList(&s.HostNames, r.Add.HostNames, r.Remove.HostNames), changeList(&s.Ports, r.Add.Ports, r.Remove.Ports),
		changeList(&s.Addresses, r.Add.Addresses, r.Remove.Addresses), changeList(&s.Registries, r.Add.Registries, r.Remove.Registries),
		changeList(&s.Images, r.Add.Images, r.Remove.Images))
}

// maxSealChanges limits the changes of one list in a request.
const maxSealChanges = 1000

func changeList[T comparable](list *[]T, add, remove []T) error {
	if len(add)+len(remove) > maxSealChanges {
		return errs.Invalidf("a list of a seal cannot have %d changes", len(add)+len(remove))
	}
	for _, item := range remove {
		if !slices.Contains(*list, item) {
			return errs.NotFoundf("the seal does not have %.255s", fmt.Sprint(item))
		}
	}
	*list = slices.DeleteFunc(slices.Clone(*list), func(item T) bool { return slices.Contains(remove, item) })
	for _, item := range add {
		if !slices.Contains(*list, item) {
			*list = append(*list, item)
		}
	}
	return nil
}

// imagesOf returns the images that the services of a stack have, or can roll back to.
func imagesOf(v store.View, stack string) []string {
	images := map[string]bool{}
	own := store.ServicesOf(v, stack)
	for _, s := range v.Services() {
		isHook := s.HookOf != nil && slices.Contains(own, v.Service(s.HookOf.Service)) // the job of a failed one stays
		if !isHook && !slices.Contains(own, s) {
			continue
		}

		for _, spec := range s.Specs() {
			images[seal.ImageKey(cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Image)] = true
		}
	}
	return slices.Sorted(maps.Keys(images))
}

// replaceTasks returns the updates that give the services of a stack the labels and networks for its seal and replace
// outdated tasks, and the names of the services with such tasks. No hook runs, and no job or service that has ended runs again.
func replaceTasks(v store.View, stack string, seals cluster.Seals, outdated func(*cluster.Task) bool, now time.Time) (
	changes []store.Change, names []string,
) {
	fitted := func(spec swarm.ServiceSpec, dropDoorNetworks bool) swarm.ServiceSpec {
		if spec.Labels = seal.ServiceLabels(seals, &spec); dropDoorNetworks {
			spec.TaskTemplate.Networks = withoutDoorNetworks(seals[stack], &spec)
		}
		return spec
	}
	for _, s := range store.ServicesOf(v, stack) {
		scheduled := slot.ScheduleIn(s.Spec) != nil
		replace := !cluster.Job(s.Spec) && !scheduled && slices.ContainsFunc(v.TasksOf(s.ID), outdated)
		// A change of its networks would make a service that has ended run again.
		dropDoorNetworks := replace || scheduled || len(v.TasksOf(s.ID)) == 0
		n, spec := *s, fitted(*s.Spec, dropDoorNetworks)
		if replace {
			spec.TaskTemplate.ForceUpdate++
			names = append(names, spec.Name)
		} else if maps.Equal(spec.Labels, s.Spec.Labels) && len(spec.TaskTemplate.Networks) == len(s.Spec.TaskTemplate.Networks) {
			continue
		}
		slot.Release(&n, &spec, s.RegistryAuth, now)
		if n.Hook = s.Hook; n.Previous != nil {
			if previous := fitted(*n.Previous, dropDoorNetworks); !reflect.DeepEqual(&previous, n.Previous) {
				n.Previous = &previous // so that a rollback fits the seal
			}
		}
		changes = append(changes, store.Services.Update(&n))
	}
	slices.Sort(names)
	return changes, names
}

// unsettled returns what a new seal would interrupt or leave behind: updates, tasks with older specs, and routes that
// depend on a middleware or a service across the border.
func unsettled(before, after store.View, stack string) (found []seal.Violation) {
	add := func(r seal.Rule, s *cluster.Service, reason string) {
		found = append(found, seal.Violation{Stack: stack, Rule: r, Object: "service " + s.Spec.Name, Reason: reason})
	}
	for _, s := range before.Services() {
		if record := after.SealedStackOf(s); record == nil || record.Name != stack {
			continue
		}
		if s.Hook.Before() || s.Update != nil && s.Update.State == swarm.UpdateStatePaused {
			add(seal.Objects, s, "has an update that has not ended: wait for it, or roll it back")
		}
		checked := map[uint64]bool{s.SpecVersion: true}
		for _, t := range before.TasksOf(s.ID) {
			if t.MayBeAlive() && !checked[t.SpecVersion] {
				checked[t.SpecVersion] = true
				found = append(found, seal.OlderTask(after, s, before.SpecOf(s.ID, t.SpecVersion).Spec)...)
			}
		}
	}
	for _, name := range stopping(before, stack) {
		found = append(found, seal.Violation{Stack: stack, Rule: seal.Objects, Object: "service " + name, Reason: "has a task that is still stopping"})
	}
	refuses := func(s *route.Service) bool {
		return s != nil && slices.ContainsFunc(s.Routes, func(r route.Route) bool { return r.Refuse })
	}
	was, is := before.Routes(), after.Routes()
	for _, s := range after.Services() {
		if refuses(is[s.ID]) && !refuses(was[s.ID]) {
			add(seal.Border, s, "would stop serving: "+is[s.ID].Refusal())
		}
	}
	return found
}

// tasksBefore returns the tasks of a sealed stack that have not ended and are older than its seal, by service.
func tasksBefore(v store.View, s *cluster.Stack) (tasks []*cluster.Task) {
	for _, svc := range v.Services() {
		if v.SealedStackOf(svc) != s {
			continue
		}
		for _, t := range v.TasksOf(svc.ID) {
			if (t.Active() || t.MayBeAlive()) && t.CreatedAt.Before(s.Seal.Since) {
				tasks = append(tasks, t)
			}
		}
	}
	return tasks
}

// stopUnsealed stops the tasks that no update has replaced within cluster.SealGrace. Otherwise a client could keep one by
// making its update fail. It returns when to look again.
func stopUnsealed(now time.Time, v store.View, s *cluster.Stack, todo *reconcile.Todo) (again time.Time) {
	if end := reconcile.After(s.Seal.Since, cluster.SealGrace, now); now.Before(end) {
		return end
	}
	for _, t := range tasksBefore(v, s) {
		if stopped := *t; t.Active() {
			stopped.Desired = cluster.StateShutdown
			todo.Add(store.UpdateTask(&stopped))
		}
	}
	return time.Time{}
}
