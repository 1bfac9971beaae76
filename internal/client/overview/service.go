// Package overview is the view model of `skep status`, `skep top` and the dashboard. It describes services, stacks, sites,
// tasks and nodes from answers of the Engine API. What needs attention is decided by the managers' list of problems.
package overview

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// Mark is the condition of an object. The dashboard has an icon and a style of each name.
type Mark string

// Marks.
const (
	Good Mark = "ok"
	Busy Mark = "busy" // in transition, such as starting or updating
	Bad  Mark = "bad"
	Off  Mark = "off" // not meant to run
)

// Status is the condition of an object with its explanation.
type Status struct {
	Mark Mark
	Word string // the mark in words, such as "updating"
	Why  string // what is wrong; it may be empty
}

const needsAttention = "needs attention"

// Service is the status of a service.
type Service struct {
	Status
	Job   bool
	Tasks string // running or, for a job, completed tasks, as "2/3"
	Image string

	deployFailed bool   // that of its stack
	ended        uint64 // replicas that have ended as they should
}

// maxExplained is the number of services that TaskFilter selects.
const maxExplained = 100

// TaskFilter selects the tasks that ServiceOf needs to explain services. It returns nil if it needs none.
func TaskFilter(services []swarm.Service) client.Filters {
	filter := make(client.Filters).Add("_up-to-date", "true") // only tasks with their service's current spec
	for _, s := range services {
		if lacksTasks(s) && len(filter["service"]) < maxExplained {
			filter.Add("service", s.ID)
		}
	}
	if len(filter["service"]) == 0 {
		return nil
	}
	return filter
}

// ByService groups tasks by the id of their service.
func ByService(tasks []swarm.Task) map[string][]swarm.Task {
	groups := map[string][]swarm.Task{}
	for _, t := range tasks {
		groups[t.ServiceID] = append(groups[t.ServiceID], t)
	}
	return groups
}

// lacksTasks reports whether a service may have fewer tasks than it should, or has an update that was paused or rolled
// back. It is always true for a global job, and if the numbers of tasks are unknown.
func lacksTasks(s swarm.Service) bool {
	if u := s.UpdateStatus; u != nil && u.State != "" && u.State != swarm.UpdateStateCompleted && u.State != swarm.UpdateStateUpdating {
		return true
	}
	st := s.ServiceStatus
	if st == nil {
		return true
	}
	if compose.Job(&s.Spec) {
		return st.CompletedTasks < st.DesiredTasks || s.Spec.Mode.GlobalJob != nil
	}
	return st.RunningTasks < st.DesiredTasks
}

// ServiceOf describes a service. tasks are its part of those that TaskFilter selects.
func ServiceOf(svc swarm.Service, tasks []swarm.Task, problems Problems) Service {
	s := Service{Job: compose.Job(&svc.Spec)}
	if c := svc.Spec.TaskTemplate.ContainerSpec; c != nil {
		s.Image = ShortImage(c.Image)
	}
	var activity string
	if lacksTasks(svc) {
		ready := readiness.Of(svc, tasks)
		switch s.ended = uint64(ready.Ended); {
		case ready.Reason == statustext.TaskWaits, ready.Reason == statustext.AwaitsMove: // nothing has failed
			activity = ready.Why
		case !ready.Serves():
			s.Why, activity = ready.Why, ready.Now
		}
	}
	update, st := cmp.Or(svc.UpdateStatus, &swarm.UpdateStatus{}), cmp.Or(svc.ServiceStatus, &swarm.ServiceStatus{})
	own := problems.OfService(svc.ID, svc.Spec.Name)
	s.Why = cmp.Or(own.Reasons(), s.Why)
	s.deployFailed = problems.Filter(func(p *skepapi.ProblemStatus) bool {
		return p.Condition == string(health.Deploy) && p.Stack == svc.Spec.Labels[cluster.LabelStack]
	}).Wrong()
	if s.Why == "" && s.Job && update.State == swarm.UpdateStatePaused {
		s.Why = update.Message
	}
	have, want := st.RunningTasks, st.DesiredTasks
	if s.Job {
		if j := svc.Spec.Mode.ReplicatedJob; j != nil && j.TotalCompletions != nil {
			want = *j.TotalCompletions
		}
		have, want = st.CompletedTasks, max(want, st.CompletedTasks)
	}
	s.Tasks = fmt.Sprintf("%d/%d", have, want)
	switch {
	case own.Wrong(), s.Why != "" && !problems.Complete:
		s.Mark, s.Word = Bad, needsAttention
	case svc.Spec.Labels[labels.SchedulePaused] == "true" && st.RunningTasks == 0:
		s.Mark, s.Word = Off, "paused"
	case s.Job && svc.JobStatus != nil && svc.JobStatus.LastExecution.IsZero():
		s.Mark, s.Word = Off, "has not run yet"
	case s.Job && have == want && st.RunningTasks == 0:
		s.Mark, s.Word = Good, "job done"
	case statustext.ReasonOfUpdate(update) == statustext.AwaitsSchedule && st.RunningTasks == 0:
		s.Mark, s.Word = Off, statustext.WaitsForSchedule
	case s.Job && update.State == swarm.UpdateStatePaused:
		s.Mark, s.Word = Off, "job stopped"
	case s.Job:
		s.Mark, s.Word = Busy, cmp.Or(activity, "job runs")
	case s.ended > 0 && s.ended == want:
		s.Mark, s.Word = Off, "has ended"
	case have+s.ended < want:
		s.Mark, s.Word = Busy, cmp.Or(activity, "lacks tasks")
	case update.State == swarm.UpdateStateUpdating:
		s.Mark, s.Word = Busy, "updating"
	case want == 0:
		s.Mark, s.Word = Off, "scaled to 0"
	default:
		s.Mark, s.Word = Good, "running"
	}
	return s
}

// Stack is the status of a stack. The zero value has no services.
type Stack struct {
	Status
	Services        int
	Running, Wanted uint64 // tasks, without those of jobs and those that have ended as they should
}

// Add adds a service with its status.
func (s *Stack) Add(svc swarm.Service, status Service) {
	if s.Services++; s.Services == 1 {
		s.Mark, s.Word = Good, "running"
	}
	if st := svc.ServiceStatus; st != nil && !status.Job {
		s.Running, s.Wanted = s.Running+st.RunningTasks, s.Wanted+st.DesiredTasks-min(status.ended, st.DesiredTasks)
	}
	if status.Mark == Bad || status.Mark == Busy && s.Mark == Good { // the stack has the worst mark of its services
		s.Mark, s.Word = status.Mark, status.Word
	}
	if status.deployFailed {
		s.Mark, s.Word = Bad, "deploy failed"
	}
}

// SiteOf describes how the gateway serves a service, apart from its certificates.
func SiteOf(s skepapi.RoutedService, gatewayEnabled bool, problems Problems) Status {
	switch {
	case problems.OfService(s.ID, "").OfKind(health.Routes, health.Site).Wrong(), gatewayEnabled && s.Failing && !problems.Complete:
		return Status{Mark: Bad, Word: "fails"}
	case !gatewayEnabled:
		return Status{Mark: Off, Word: "no gateway"}
	case s.Maintenance:
		return Status{Mark: Off, Word: "in maintenance"}
	case s.Failing:
		return Status{Mark: Busy, Word: "not served yet"}
	case s.Idle:
		return Status{Mark: Good, Word: "idle"}
	case s.Serving == 0:
		return Status{Mark: Off, Word: "no task"}
	}
	return Status{Mark: Good, Word: "served"}
}

// ShortImage returns an image's name without its digest and without the registry that is implied.
func ShortImage(name string) string {
	name, _, _ = strings.Cut(name, "@")
	return strings.TrimPrefix(strings.TrimPrefix(name, "docker.io/"), "library/")
}
