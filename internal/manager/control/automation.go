package control

import (
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/statustext"
)

// showAutomation adds to the update status of a service the state of its last scheduled run, and the failure of an
// update to its followed image.
func showAutomation(out *swarm.Service, v store.View, s *cluster.Service) {
	if cluster.Job(s.Spec) && slot.ScheduleOf(s) != nil || slot.RunsByForce(s) {
		showRun(out, v, s)
	}
	f, u := s.Followed, out.UpdateStatus
	// Add the failure only to a paused or rolled-back update whose message does not name the image yet.
	if f != nil && f.Failure != "" && u != nil && u.State != swarm.UpdateStateCompleted && u.State != swarm.UpdateStateUpdating &&
		!strings.Contains(u.Message, f.Digest) {
		status := *u
		status.Message += "; the followed image " + f.Failure
		out.UpdateStatus = &status
	}
}

// showRun sets the update status of a scheduled service so that clients stop waiting for it to converge, since its tasks
// do not keep running. Only a client that has started a run waits for that run, and gets its failure.
func showRun(out *swarm.Service, v store.View, s *cluster.Service) {
	runs := slot.Runs(s, v.TasksOf(s.ID), v)
	idle := &swarm.UpdateStatus{State: swarm.UpdateStateCompleted, Message: statustext.WaitsForSchedule}
	if len(runs) == 0 || !runs[0].Current {
		out.UpdateStatus = idle
		return
	}
	r := runs[0]
	switch t := v.Task(r.Task); {
	case t != nil && t.SpecVersion != s.SpecVersion:
		out.UpdateStatus = idle
	case cluster.Job(s.Spec): // serviceAPI has set the status of a job
	case r.State == swarm.TaskStateComplete:
		out.UpdateStatus = idle
	case r.State == swarm.TaskStateFailed:
		out.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, StartedAt: &r.Started, Message: "job failed: " + r.Err}
	}
}
