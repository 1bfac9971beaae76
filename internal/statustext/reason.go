package statustext

import (
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// Reason says why a task does not run, or why an update does not proceed. Docker's types for their statuses have only a
// text, which is also all that nodes and managers of every release send and store. ReasonOfTask and ReasonOfUpdate derive
// the Reason from it, so the texts that they recognize must not change.
type Reason int

// The reasons. Those of tasks come first.
const (
	ReasonOther Reason = iota // nothing is wrong, or something that skep does not tell apart

	TaskWaits        // it has not failed, but cannot go on yet
	TaskStartsSlowly // it is unhealthy while it starts, and is not stopped because it has data
	TaskLostWithHost // a power cut or a crash of its host has ended it

	HookRuns         // the command before or after the update has not ended
	HookUnplaced     // no node can run that command
	HookFailed       // that command has failed; the update may have been rolled back since
	CheckFailed      // a new task has failed the readiness check; the update may have been rolled back since
	AwaitsAllocation // the ports or addresses cannot be assigned
	AwaitsMove       // the data is moving to a node that meets the new constraints
	MoveFailed       // the data cannot move there
	AwaitsSchedule   // the spec of a scheduled service has no run yet
)

// AwaitsHook reports whether an update waits for its hook, which either runs or has found no node yet.
func (r Reason) AwaitsHook() bool { return r == HookRuns || r == HookUnplaced }

// AtHook reports whether an update waits for its hook, or that hook has failed.
func (r Reason) AtHook() bool { return r.AwaitsHook() || r == HookFailed }

// ReasonOfTask returns the reason in the Err of a task's status.
func ReasonOfTask(err string) Reason {
	switch {
	case strings.HasPrefix(err, WaitsFor):
		return TaskWaits
	case strings.HasPrefix(err, SlowStart):
		return TaskStartsSlowly
	case strings.HasPrefix(err, HostWentDown):
		return TaskLostWithHost
	}
	return ReasonOther
}

// ReasonOfUpdate returns the reason in the status of an update. u may be nil.
func ReasonOfUpdate(u *swarm.UpdateStatus) Reason {
	switch {
	case u == nil:
	case strings.HasPrefix(u.Message, hookWaits) && strings.Contains(u.Message, hookUnplaced):
		return HookUnplaced
	case strings.HasPrefix(u.Message, hookWaits):
		return HookRuns
	case strings.HasPrefix(u.Message, WaitsForAllocation):
		return AwaitsAllocation
	case u.Message == WaitsForMove:
		return AwaitsMove
	case strings.HasPrefix(u.Message, DataCannotGo):
		return MoveFailed
	case u.Message == WaitsForSchedule:
		return AwaitsSchedule
	case strings.Contains(u.Message, hookFailed): // a rollback puts its own words first
		return HookFailed
	case strings.Contains(u.Message, FailedCheck):
		return CheckFailed
	}
	return ReasonOther
}
