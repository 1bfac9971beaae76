// Package autoscale changes the number of replicas of services with the load of their tasks. The leader runs
// it.
//
// The rules are those of the Kubernetes horizontal pod autoscaler: more tasks at once, fewer only after the load
// was low for five minutes, and no change for a difference of less than a tenth. A service whose lower limit is
// zero has no replicas while it is not in use.
package autoscale

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/traffic"
)

const (
	interval  = 2 * time.Second // between two passes
	tolerance = 0.1
	calm      = 5 * time.Minute // how long the load must be low before tasks are removed
	// Within stepTime the number grows to twice as many tasks, or by minStep if that is more.
	stepTime = 15 * time.Second
	minStep  = 4
	// reportDelay is the time that the report of a node may take.
	reportDelay = time.Second
	maxSteps    = 10 // in cluster.Service.ScaleSteps
)

// measurements are what the nodes have reported.
type measurements struct {
	task     func(node, id string) (traffic.TaskUse, bool)
	requests func(service string) traffic.Use
}

// wish is a number of replicas that the load of a service asked for.
type wish struct {
	at          time.Time
	n, replicas uint64 // the number that was asked for, and the number of replicas at that time
}

// watched is what the planner remembers about a service.
type watched struct {
	options *labels.Options
	wishes  []wish // of the last minutes
	// blind is the last time at which the use of the service may have gone unnoticed. Its idle time starts then
	// at the earliest.
	blind time.Time
	// failing is since when scaling has failed without a break, or zero.
	failing time.Time
}

// planner has the services that are scaled, by id.
type planner struct {
	changes  reconcile.ServiceChanges
	services map[string]*watched
}

func newPlanner() *planner { return &planner{services: map[string]*watched{}} }

// follow updates the services from the store, and returns those that are not scaled any more.
func (p *planner) follow(now time.Time, v store.View) (removedIDs []string) {
	updates, removals := p.changes.Since(v)
	for _, s := range updates {
		if !scaled(s) || s.Options().Scale == (labels.Range{}) {
			removals = append(removals, s)
			continue
		}
		if p.services[s.ID] == nil {
			p.services[s.ID] = &watched{}
		}
		w, o := p.services[s.ID], s.Options()
		// With another idle time, nodes have reported use by other rules, so the idle period starts again.
		if w.options == nil || cluster.IdleTime(o) != cluster.IdleTime(w.options) {
			w.blind = now
		}
		w.options = o
	}
	for _, s := range removals {
		if p.services[s.ID] != nil {
			delete(p.services, s.ID)
			removedIDs = append(removedIDs, s.ID)
		}
	}
	return removedIDs
}

// plan returns the writes that change the number of replicas. follow must have been called with v.
func (p *planner) plan(now time.Time, v store.View, m measurements) (todo reconcile.Todo) {
	// After a change of the leader, a node that has not connected yet may have requests.
	waiting := slices.ContainsFunc(v.Nodes(), func(n *cluster.Node) bool { return n.Status.State == swarm.NodeStateUnknown })
	for _, id := range slices.Sorted(maps.Keys(p.services)) {
		s, w := v.Service(id), p.services[id]
		if waiting || s.Updating() || store.MaintenanceOf(v, s) != nil {
			w.blind = now
		}
		current := *s.Spec.Mode.Replicated.Replicas
		n, reason := w.replicas(now, v, s, m)
		// During an update, replicas are added but not removed.
		if n == current || n < current && s.Updating() {
			if failure := w.failure(now, v, s, m); failure != s.ScaleErr && !waiting {
				c := *s
				c.ScaleErr = failure
				todo.Add(store.Services.Update(&c))
			}
			continue
		}
		c, spec := *s, *s.Spec
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &n}
		c.Spec, c.Scaled = &spec, fmt.Sprintf("from %d to %d replicas: %s", current, n, reason)
		steps := s.ScaleSteps[max(0, len(s.ScaleSteps)-maxSteps+1):]
		c.ScaleSteps = append(slices.Clip(steps), cluster.ScaleStep{At: now.UTC(), From: current, To: n, Reason: reason})
		todo.Add(store.Services.Update(&c))
	}
	return todo
}

// replicas returns the number of replicas that a service should have now, and the reason for a change.
func (w *watched) replicas(now time.Time, v store.View, s *cluster.Service, m measurements) (n uint64, cause string) {
	o, current, requests := w.options, *s.Spec.Mode.Replicated.Replicas, m.requests(s.ID)
	if idle := cluster.IdleTime(o); idle > 0 {
		canWake := cluster.WakesByPort(s.Spec) || v.RoutedIn(s.Spec) != nil
		if !canWake {
			w.blind = now
		}
		// quiet is the idle time plus how late the report of a connection can arrive.
		quiet := idle + cluster.ActivityInterval(idle) + reportDelay
		inUse := now.Sub(requests.Last) < quiet
		switch {
		case current == 0 && !canWake:
			return 1, "no gateway and no published TCP port could start it"
		case current == 0 && inUse:
			return 1, "a request or connection waits"
		case current == 0 || !inUse && now.Sub(w.blind) >= quiet:
			w.wishes = nil
			return 0, fmt.Sprintf("no requests or connections for %v", idle)
		}
	}
	desiredReplicas, cause, known := uint64(0), "", true
	if o.ScaleCPU > 0 || o.ScaleMemory > 0 {
		desiredReplicas, cause, known = demand(v, s, o, current, m)
	}
	if o.ScaleRequests > 0 {
		// The highest demand wins. While the usage of the tasks is unknown, requests can only add replicas.
		if n, reason := demandOfRequests(requests.Rate, o.ScaleRequests, current); !known && n > current || known && (cause == "" || n > desiredReplicas) {
			desiredReplicas, cause, known = n, reason, true
		}
	}
	if !known {
		return current, ""
	}
	if store.MaintenanceOf(v, s) != nil { // the load returns all at once when it ends
		desiredReplicas = max(desiredReplicas, current)
	}
	return w.steady(now, current, min(max(desiredReplicas, o.Scale.Lowest, 1), o.Scale.Highest)), cause
}

// demandOfRequests returns how many replicas a rate of requests asks for.
func demandOfRequests(rate float64, target int, current uint64) (desiredReplicas uint64, reason string) {
	desiredReplicas, exact := current, min(rate/float64(target), math.MaxInt32)
	if math.Abs(exact-float64(current)) > tolerance*float64(current) {
		desiredReplicas = uint64(math.Ceil(exact))
	}
	return desiredReplicas, fmt.Sprintf("%.0f requests per second, the target is %d for each task", rate, target)
}

// demand returns how many replicas the load asks for, by the target that asks for most. Tasks without values, such as
// new ones, count as idle if there should be more replicas, and as busy if there should be fewer.
func demand(v store.View, s *cluster.Service, o *labels.Options, current uint64, m measurements) (desiredReplicas uint64, reason string, known bool) {
	running := 0.0
	var usage []traffic.TaskUse
	for _, t := range v.TasksOf(s.ID) {
		if t.Desired != cluster.StateRunning || t.Status.State != cluster.StateRunning {
			continue
		}
		running++
		if u, has := m.task(t.NodeID, t.ID); has {
			usage = append(usage, u)
		}
	}
	if len(usage) == 0 {
		return 0, "", false
	}
	r := cluster.ReservationsOf(s.Spec)
	cores := float64(r.NanoCPUs) / 1e9
	for _, t := range []struct {
		name                       string
		target, reservation, usage float64
	}{
		{"CPU", o.ScaleCPU, cores, totalCPU(usage, o.ScaleCPU*cores)},
		{"memory", o.ScaleMemory, float64(r.MemoryBytes), totalMemory(usage)},
	} {
		if t.target == 0 || t.reservation == 0 {
			continue
		}
		sum, n := t.usage/t.reservation, float64(len(usage))
		ratio := sum / n / t.target
		if ratio > 1 {
			ratio = max(1, sum/running/t.target)
		} else {
			ratio = min(1, (sum+(running-n)*t.target)/running/t.target)
		}
		want := current
		if math.Abs(ratio-1) > tolerance {
			want = uint64(math.Ceil(running*ratio - 1e-9)) // 1e-9 keeps a rounding error from adding a replica
			if ratio > 1 {                                 // tasks that do not run yet are on their way
				want = max(want, current)
			}
		}
		if !known || want > desiredReplicas {
			desiredReplicas = want
			reason = fmt.Sprintf("tasks use %.0f%% of their reserved %s on average, the target is %.0f%%", 100*sum/n, t.name, 100*t.target)
		}
		known = true
	}
	return desiredReplicas, reason, known
}

// totalCPU returns the cores that tasks use. A young task counts at most as much as the older ones on average, or
// as the target, because otherwise the start of each task could ask for more tasks.
func totalCPU(usage []traffic.TaskUse, target float64) (total float64) {
	older := 0.0
	for _, u := range usage {
		if !u.Young {
			total, older = total+u.CPU, older+1
		}
	}
	limit := max(target, total/max(older, 1))
	for _, u := range usage {
		if u.Young {
			total += min(u.CPU, limit)
		}
	}
	return total
}

func totalMemory(usage []traffic.TaskUse) (total float64) {
	for _, u := range usage {
		total += float64(u.Memory)
	}
	return total
}

// steady records desiredReplicas and returns the number of replicas to have now. The number rises at once, within the
// limit for each stepTime, and falls only to the highest number that was desired during the period calm.
func (w *watched) steady(now time.Time, current, desiredReplicas uint64) uint64 {
	all := append(w.wishes, wish{now, desiredReplicas, current})
	for len(all) > 1 && !all[1].at.After(now.Add(-calm)) {
		all = all[1:] // keeps one wish older than calm, which shows that the service was watched for long enough
	}
	w.wishes = all
	highest, base := uint64(0), current
	for _, x := range all {
		highest = max(highest, x.n)
		if now.Sub(x.at) < stepTime {
			base = min(base, x.replicas)
		}
	}
	switch {
	case desiredReplicas >= current:
		return max(current, min(desiredReplicas, max(2*base, base+minStep)))
	case all[0].at.After(now.Add(-calm)):
		return current
	}
	return min(highest, current)
}
