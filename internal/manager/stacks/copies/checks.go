package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/services/schedule"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// The restore check starts the newest backups of a stack in a temporary isolated copy. The swarm runs one at a time.

const (
	checkEvery = 7 * 24 * time.Hour
	// checkRetry is the time until the next check after one that has not worked, and the age of a stack's first backup at
	// its first check.
	checkRetry = 24 * time.Hour
	// checkLimit is the time after which a check is given up.
	checkLimit = 12 * time.Hour
	// measureTime is how long a new leader measures the use of memory before it begins a check by itself.
	measureTime = 10 * time.Minute
	// firstMeasureSeconds is how long a check waits until the memory of all nodes is known.
	firstMeasureSeconds = 60
	// keptMemory is the share of a node's memory that a check leaves free.
	keptMemory = 0.1
	// leastCheckMemory is what a check needs on a node, however little its source uses now.
	leastCheckMemory = 64 << 20
	// maxObstacle limits cluster.RestoreCheck.Obstacle.
	maxObstacle = 4000
)

// CheckRestore asks for the restore check of a stack now, and returns the result of the one before.
func (a *API) CheckRestore(ctx context.Context, c cluster.StackCall[struct{}]) (cluster.RestoreCheck, error) {
	return calls.Ask(ctx, a.calls, "stack.check", c, a.checkRestore)
}

func (a *API) checkRestore(ctx context.Context, c cluster.StackCall[struct{}]) (last cluster.RestoreCheck, err error) {
	err = a.editRecord(ctx, c.Stack, func(v store.View, s *cluster.Stack) error {
		switch {
		case !c.Rights.HasStack(c.Stack):
			return errs.Deniedf("the stack %s is outside of your part of the swarm", c.Stack)
		case !checksRun(v):
			return errs.Conflictf("the swarm is a drill or is being restored, and checks no backups")
		case len(store.ServicesOf(v, c.Stack)) == 0:
			return errs.NotFoundf("nothing found in stack: %s", c.Stack)
		case store.History(v, c.Stack).Live().Number == 0:
			return errs.NotFoundf("stack %s has no revisions: they begin with its next 'skep stack deploy'", c.Stack)
		case firstBackups(v)[c.Stack].IsZero() || !needsCheck(v, s):
			return errs.NotFoundf("the stack %s has no backup to check: see 'skep backup ls'", c.Stack)
		}

		last, s.RestoreCheck.Asked = s.RestoreCheck.ShownTo(c.Rights), true
		return nil
	})

	return last, err
}

func checksRun(v store.View) bool {
	return v.Cluster() != nil && !v.Cluster().Drill && v.Recovery() == nil
}

// wantsCheck reports whether a service has backups, on which a check starts it.
func wantsCheck(v store.View, s *cluster.Service) bool {
	return *cmp.Or(s.Options().BackupCheck, new(true)) && slot.HasBackups(v, s)
}

// needsCheck reports whether a stack runs, and has a service for which wantsCheck holds.
func needsCheck(v store.View, s *cluster.Stack) bool {
	runs := s.Revision > 0 && !s.IsDisposable() && !s.IsRemoved() && !s.Ending()
	return runs && slices.ContainsFunc(store.OwnServices(v, s.Name, nil), func(service *cluster.Service) bool {
		return wantsCheck(v, service)
	})
}

// firstBackups returns the time of the oldest stored backup of each stack.
func firstBackups(v store.View) map[string]time.Time {
	first := map[string]time.Time{}
	for _, b := range store.Backups.List(v) {
		if stack := b.Labels[cluster.LabelStack]; b.Stored() && b.OfService() {
			first[stack] = reconcile.Sooner(first[stack], b.Started)
		}
	}

	return first
}

// nextCheck returns the stack whose check comes next, and when. That is not before earliest unless a user has asked for
// it. It returns "" while a check runs, and if no stack needs one.
func nextCheck(v store.View, earliest time.Time) (stack string, due time.Time) {
	runs := func(s *cluster.Stack) bool { return s.Temporary != nil && s.Temporary.Check && s.RemovalErr == "" }
	if !checksRun(v) || slices.ContainsFunc(store.Stacks.List(v), runs) {
		return "", due
	}

	first := firstBackups(v)
	for _, s := range store.Stacks.List(v) {
		c := s.RestoreCheck
		if c.Asked {
			return s.Name, time.Time{}
		}

		at := cmp.Or(c.Tried, first[s.Name]).Add(checkRetry)
		if !c.Tried.IsZero() && c.Tried.Equal(c.Worked) {
			at = c.Worked.Add(checkEvery)
		}

		if !first[s.Name].IsZero() && (stack == "" || at.Before(due)) && needsCheck(v, s) {
			stack, due = s.Name, at
		}
	}

	if due.Before(earliest) {
		due = earliest
	}

	return stack, due
}

// beginCheck submits the temporary stack of a check, or records why there is none.
func (l *Loop) beginCheck(ctx context.Context, stack string) {
	t := temporary{TemporaryCopy: cluster.TemporaryCopy{For: stack, Check: true}}
	call := cluster.StackCall[skepapi.Submission]{
		Stack: cluster.TemporaryName(stack, "check", ident.New()),
		Body:  skepapi.Submission{Cause: cluster.ByCopy, From: stack, Time: time.Now()},
	}

	var usage skepapi.Usage
	var err error
	for range firstMeasureSeconds { // a user may ask right after the start of the leader
		usage, err = l.API.Revisions.Control.Usage.Get(ctx, skepapi.UsageQuery{})
		if err != nil || allMeasured(l.Store.View(), usage) || !reconcile.Sleep(ctx, time.Second) {
			break
		}
	}
	if err == nil {
		t.nodes, t.memory, err = placeCheck(l.Store.View(), stack, usage)
	}
	if err == nil {
		err = l.API.submit(ctx, call, t)
	}
	if err == nil || ctx.Err() != nil {
		return
	}

	err = l.API.editRecord(ctx, stack, func(_ store.View, s *cluster.Stack) error {
		s.RestoreCheck.Asked, s.RestoreCheck.Tried = false, time.Now().UTC()
		s.RestoreCheck.Obstacle = sanitize.Shorten(sanitize.Text(sanitize.WithoutRPC(err.Error())), maxObstacle)
		return nil
	})
	if err != nil && reconcile.Sleep(ctx, time.Minute) { // the loop starts it again
		l.Log.Warn("cannot write the record of a stack", "stack", stack, "err", err)
	}
}

// placeCheck returns cluster.DataCopy.Nodes for the check of a stack, and the memory that each of these nodes can spare.
// The copy is taken to need what the services with data use now.
func placeCheck(v store.View, stack string, usage skepapi.Usage) (nodes map[string]string, memory int64, _ error) {
	spare, used := spareMemory(v, usage), map[string]float64{}
	for _, t := range usage.Tasks {
		used[t.ID], _ = t.Memory.Last()
	}

	needs, specs := map[string]int64{}, map[string][]*cluster.Service{}
	for _, s := range store.OwnServices(v, stack, nil) {
		for _, t := range v.TasksOf(s.ID) {
			if t.Active() && t.NodeID != "" && slot.HasBackups(v, s) {
				needs[t.NodeID], specs[t.NodeID] = needs[t.NodeID]+int64(used[t.ID]), append(specs[t.NodeID], s)
			}
		}
	}

	nodes, left := map[string]string{}, maps.Clone(spare)
	for _, home := range slices.Sorted(maps.Keys(needs)) {
		best, need := "", max(needs[home], leastCheckMemory)
		for _, id := range slices.Sorted(maps.Keys(left)) {
			suits := !slices.ContainsFunc(specs[home], func(s *cluster.Service) bool { return !schedule.Suits(s.Spec, v.Node(id)) })
			if suits && left[id] >= max(need, left[best]) {
				best = id
			}
		}
		if best == "" {
			return nil, 0, fmt.Errorf("no suitable node is known to have %s of memory to spare", units.BytesSize(float64(need)))
		}

		nodes[home], left[best] = best, left[best]-need
		memory = min(cmp.Or(memory, spare[best]), spare[best])
	}
	if len(nodes) == 0 {
		return nil, 0, errors.New("no service with backups has a task")
	}

	return nodes, memory, nil
}

// spareMemory returns the memory that each active node can give to a check. It lacks the nodes that are not measured.
func spareMemory(v store.View, usage skepapi.Usage) map[string]int64 {
	spare := map[string]int64{}

	for _, measured := range usage.Nodes {
		n := v.Node(measured.ID)
		used, known := measured.Memory.Last()
		if known && n.Up() && !n.Draining() && !n.Paused() && n.Description != nil {
			spare[n.ID] = int64(float64(n.Description.Resources.MemoryBytes)*(1-keptMemory) - used)
		}
	}

	return spare
}

// allMeasured reports whether spareMemory has each node that could run a check.
func allMeasured(v store.View, usage skepapi.Usage) bool {
	spare := spareMemory(v, usage)

	return !slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool {
		_, measured := spare[n.ID]
		usable := !n.Down() && !n.Draining() && !n.Paused()
		return usable && !measured
	})
}

// endCheck reports whether the check in the temporary stack of a ledger is over, and then writes its result.
func endCheck(l *revisions.Ledger) bool {
	r, stored := l.History.Newest(), store.Stacks.Get(l.View, l.Stack.Temporary.For)
	if stored == nil {
		return true
	}
	if r.Phase.UnderWay() && l.Now.Sub(r.Began()) < checkLimit {
		return false
	}

	source := *stored
	c := &source.RestoreCheck
	c.Asked, c.Tried, c.Obstacle = false, l.Now, ""
	renamed := strings.NewReplacer(l.Stack.Name+"_", source.Name+"_").Replace

	switch f := r.Failure; {
	case r.Phase.Serves():
		c.Failure, c.Worked, c.Took, c.Unchecked = nil, l.Now, r.Settled().Sub(r.Began()), uncheckedServices(l)
	case r.Phase.UnderWay():
		c.Obstacle = fmt.Sprintf("it has not ended within %.0f hours", checkLimit.Hours())
	case f == nil:
		c.Obstacle = "its stack " + l.Stack.Name + " was changed"
	case slices.Contains(obstacleCodes, f.Code):
		c.Obstacle = renamed(f.Detail)
	default:
		c.Failure = &cluster.Failure{Code: f.Code, Service: renamed(f.Service), Detail: "in a copy from its backups, " + renamed(f.Detail), Output: f.Output}
	}

	l.Write(store.Stacks.Update(&source))

	return true
}

// obstacleCodes are the failures of a check that say nothing about the backups.
var obstacleCodes = []cluster.FailureCode{
	cluster.FailedNoRoom, cluster.FailedRefused, cluster.FailedCancelled, cluster.FailedInterrupted, cluster.FailedUnreachable,
}

// uncheckedServices returns cluster.RestoreCheck.Unchecked for the temporary stack of a ledger.
func uncheckedServices(l *revisions.Ledger) (names []string) {
	source := l.Stack.Temporary.For

	for _, s := range store.OwnServices(l.View, source, nil) {
		copied := l.View.ServiceByName(compose.SameServiceIn(l.Stack.Name, source, s.Spec.Name))
		if slot.HasBackups(l.View, s) && (copied == nil || !readiness.WantsTasks(copied.Spec)) {
			names = append(names, s.Spec.Name)
		}
	}
	slices.Sort(names)

	return names
}

// failedChecks returns the detail of the condition health.RestoreCheck, by stack.
func failedChecks(v store.View) map[string]string {
	failed := map[string]string{}
	for _, s := range store.Stacks.List(v) {
		if f := s.RestoreCheck.Failure; f != nil && needsCheck(v, s) {
			failed[s.Name] = sanitize.Line(f.Detail)
		}
	}

	return failed
}
