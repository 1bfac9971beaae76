// Package problems makes the one list of what is wrong with a swarm, from its state, the conditions of this manager and
// the reports of all nodes. Alerts, `status`, `info`, the doctors and the metrics filter that list.
package problems

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// MaxReason limits the bytes of a problem's reason.
const MaxReason = 1000

// Source is what a manager knows besides the state.
type Source struct {
	NodeID, Hostname string // of this manager
	Health           *health.Board
	// Reports returns the conditions of nodes by their ids, and whether this manager leads.
	Reports func() (byNode map[string][]health.Condition, leads bool)
	// Gateways returns the checks of gateways and sites that have no result. It may be nil.
	Gateways func(store.View) health.Gaps
	// Answers reports whether a node answers gossip. It may be nil.
	Answers func(nodeID string) bool
}

// Found is a present problem, with what the planner of alerts needs.
type Found struct {
	skepapi.ProblemStatus
	// Delay is how long the problem must last before it is sent.
	Delay time.Duration
	// Attempt is when a failed update began. It tells a second failure from the first, which may still be reported.
	Attempt time.Time
	// Undone means that a failed change was rolled back, so that it explains no other problem.
	Undone bool
}

// Is reports whether the problem is of a kind.
func (p *Found) Is(kind health.Kind) bool { return p.Condition == string(kind) }

func (p *Found) rule() health.Rule { return health.Kind(p.Condition).Rule() }

// DelayOf returns how long an ordinary problem must last in a swarm, and how long it must be gone.
func DelayOf(v store.View) time.Duration {
	if c := v.Cluster(); c != nil && c.Spec != nil && c.Spec.Labels[labels.AlertAfter] != "" {
		return cmp.Or(labels.Parse(c.Spec.Labels).AlertAfter, health.DefaultDelay)
	}
	return health.DefaultDelay
}

// List returns the problems with their causes, the most severe first.
func (s Source) List(now time.Time, v store.View) []skepapi.ProblemStatus {
	found, open := s.Find(v), map[string]time.Time{}
	for _, a := range store.Alerts.List(v) {
		if a.Open() {
			open[a.Key()] = a.Since // an earlier leader may have seen it begin
		}
	}
	for i := range found {
		found[i].Since = cmp.Or(found[i].recordedStart(v), open[found[i].Key()], found[i].Since, now)
	}
	Explain(v, found)
	all := []skepapi.ProblemStatus{}
	for _, severity := range []skepapi.Severity{skepapi.SeverityError, skepapi.SeverityWarning, skepapi.SeverityNote} {
		for _, p := range found {
			if p.Severity == severity {
				all = append(all, p.ProblemStatus)
			}
		}
	}
	return all
}

// recordedStart returns when a problem began, if the state says so. Its alert may be older, since one alert covers faults
// that follow each other closely.
func (p *Found) recordedStart(v store.View) (since time.Time) {
	if n := v.Node(p.NodeID); p.Is(health.NodeDown) && n != nil && n.Down() {
		return n.Status.Since
	} else if p.Is(health.Commit) {
		return p.Attempt
	}
	return since
}

// Find returns the present problems without their causes, those of nodes first.
func (s Source) Find(v store.View) (all []Found) {
	own, usual := s.Health.List(), DelayOf(v)
	reports, leads := s.Reports()
	if !leads {
		all = append(all, Found{ProblemStatus: NoLeader(s.Hostname, own)})
	}
	add := func(c health.Condition, reporter *cluster.Node) {
		if p, exists := resolve(v, c, reporter, usual); exists {
			all = appendProblem(all, p)
		}
	}
	for _, n := range v.Nodes() {
		if p, lost := lostNode(v, n, own, usual); lost {
			if leads && n.Down() && !n.Halted() && s.Answers != nil && s.Answers(n.ID) {
				p.setCutOff(s.Hostname)
			} else if !leads && !n.Down() { // this manager may be the one that is cut off
				p.Title, p.Advice = "Manager "+p.Name+" does not answer "+s.Hostname, health.NoLeader.Rule().Remedy
			}
			all = append(all, p)
		}
		report := reports[n.ID]
		if n.ID == s.NodeID {
			report = own
		} else if n.Down() {
			report = nil
		}
		for _, c := range conditionsOf(n, report) {
			add(c, n)
		}
	}
	for _, c := range own {
		if !c.Kind.Rule().Scope.OfHost() {
			add(c, nil)
		}
	}
	return withoutUpdatesOfRevisions(v, append(all, s.overdue(v)...))
}

// appendProblem appends p to all, except that a service has one problem of memory and one of its seal for all nodes. A
// task that fails for such a reason is often replaced on another node, where it fails again.
func appendProblem(all []Found, p Found) []Found {
	if !p.Is(health.TaskMemory) && !p.Is(health.SealRefused) {
		return append(all, p)
	}
	p.About = "" // the node is no part of the key
	at := slices.IndexFunc(all, func(other Found) bool { return other.Key() == p.Key() })
	if at < 0 {
		return append(all, p)
	}
	all[at].Reason = sanitize.Shorten(all[at].Reason+"; "+p.Reason, MaxReason)
	all[at].Warning = all[at].Reason
	return all
}

// Describe returns the problem of a condition by its row in the table. name is that of its node, service or other subject.
func Describe(c health.Condition, name string) skepapi.ProblemStatus {
	c.Detail = sanitize.WithoutRPC(c.Detail)
	r := c.Kind.Rule()
	p := skepapi.ProblemStatus{Condition: string(c.Kind), Severity: skepapi.SeverityWarning, Warning: c.Text(), Problem: cluster.Problem{
		Kind: c.Kind.Alert(), Name: name, Since: c.Since, Reason: c.Detail,
		Title: strings.ReplaceAll(r.Title, "NAME", name), Advice: strings.ReplaceAll(r.Remedy, "NAME", name),
	}}
	// A host can have several conditions of a kind, and their details are no sentences. It has one alert of a filling disk.
	if r.Scope.OfHost() && c.Kind != health.DiskFilling {
		p.About, p.Reason = c.About, p.Warning
	}
	if r.Scope == health.Task {
		p.ServiceID = c.About
	}
	if p.Reason = sanitize.Shorten(p.Reason, MaxReason); r.Silent != "" {
		p.Severity = skepapi.SeverityNote
	} else if r.Severe {
		p.Severity = skepapi.SeverityError
	}
	return p
}

// resolve returns the problem of a condition, unless its subject is gone. node has reported it, and is nil for the
// conditions that managers set.
func resolve(v store.View, c health.Condition, node *cluster.Node, usual time.Duration) (p Found, exists bool) {
	r, name := c.Kind.Rule(), c.About
	var s *cluster.Service
	switch r.Scope {
	case health.Host:
		name = node.Hostname()
	case health.Node:
		if node = v.Node(c.About); node == nil {
			return p, false
		}
		name, c.About = node.Hostname(), node.Hostname()
	case health.Task: // a node speaks only for its own tasks
		s = v.Service(c.About)
		if s == nil || !slices.ContainsFunc(v.TasksOn(node.ID), func(t *cluster.Task) bool { return t.ServiceID == s.ID }) {
			return p, false
		}
		name = s.Spec.Name
	case health.Service:
		if s = store.Services.Named(v, c.About); s == nil || c.Kind == health.Replicas && ofUndoneDeploy(v, s) {
			return p, false
		}
	}
	p = Found{ProblemStatus: Describe(c, name), Delay: max(r.Delay.Of(usual), r.MinDelay)}
	if node != nil {
		p.NodeID = node.ID
	}
	switch r.Scope {
	case health.Host:
		p.Warning = "node " + name + ": " + p.Warning
	case health.Task:
		p.Warning = "node " + node.Hostname() + ": " + p.Warning
		p.About, p.Reason = node.Hostname(), p.Warning
	case health.Stack:
		p.Stack = name
		p.setRevision(store.History(v, name))
	}
	if s != nil {
		p.setService(v, s, usual)
	}
	if stack := store.Stacks.Get(v, p.Stack); stack.IsDisposable() && !p.Is(health.StackRemoval) {
		p.Severity = skepapi.SeverityNote // a branch is unfinished work, and a copy serves no visitor
	}
	return p, true
}

// setService adds what depends on the state of the problem's service.
func (p *Found) setService(v store.View, s *cluster.Service, usual time.Duration) {
	p.ServiceID, p.Stack = s.ID, s.Spec.Labels[cluster.LabelStack]
	switch u := s.Update; {
	case (p.Is(health.Update) || p.Is(health.Hook)) && u != nil && u.StartedAt != nil && u.State != swarm.UpdateStateUpdating:
		p.Attempt, p.Undone = *u.StartedAt, u.State == swarm.UpdateStateRollbackCompleted
	case p.Is(health.Backup) && v.Target("") == nil:
		p.Advice = "Add a place for backups with 'skep backup target add'."
	case p.Is(health.Database):
		p.Advice = databaseAdvice(v, s)
	case p.Is(health.Replicas) && s.Hold != "":
		p.Advice = "It starts again when its data is in place. 'skep stack history " + p.Stack + "' shows what that waits for."
	case p.Is(health.Replicas) && cluster.Job(s.Spec): // a job without a schedule
		job := Describe(health.Condition{Kind: health.Schedule}, p.Name)
		p.Kind, p.Title = job.Kind, job.Title
	}
	if p.Is(health.Site) {
		p.Advice += precedingDeploy(v, store.History(v, p.Stack), p.Since)
	}
	if (p.Is(health.Site) || p.Is(health.Replicas)) && mayBeUndone(store.History(v, p.Stack)) {
		p.Delay = max(p.Delay, health.DefaultDelay) // the deploy is undone before that, and its message has the reason
	}
	if p.Is(health.Replicas) || p.Is(health.Update) {
		p.Check = slot.FailedCheck(v.TasksOf(s.ID))
	}
	if p.Is(health.Replicas) && waitsForVolume(v, s) || (p.Is(health.Replicas) || p.Is(health.Schedule)) && p.fromReboot(v) {
		p.Delay = health.Patient.Of(usual)
	}
}

// waitsForVolume reports whether a task of a service has no node while its volume is moved, restored or backed up.
func waitsForVolume(v store.View, s *cluster.Service) bool {
	busy := func(u slot.Use) bool {
		return u.Volume != nil && u.Volume.Hold != nil ||
			slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool { return t.Busy() && t.Has(u.Name) })
	}
	// The other services of a group that stays on one node wait for the same transfer.
	moved := slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool { return t.Busy() && slices.Contains(t.Services, s.ID) })
	return slices.ContainsFunc(v.TasksOf(s.ID), func(t *cluster.Task) bool {
		return t.Status.State < cluster.StateAssigned && (moved || slices.ContainsFunc(slot.Uses(v, t), busy))
	})
}
