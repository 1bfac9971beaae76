package cluster

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/statustext"
)

// Hook is the command before or after an update of a service, until it has succeeded. Package hooks runs it.
type Hook struct {
	// Next is the spec that the service gets when the command has succeeded, and NextAuth has its registry
	// credentials. Until then all loops work with the old spec. Next is nil for a command after an update.
	Next     *swarm.ServiceSpec `json:",omitempty"`
	NextAuth string             `json:",omitempty"`
	// Initial means that the service is new, and gets no tasks until the command has succeeded. Next equals its spec.
	Initial bool `json:",omitempty"`
	// PostDue means that the post-update command of the previous update has not started yet.
	PostDue bool `json:",omitempty"`
	Since   time.Time
	// Job is the id of the service that runs the command. It is empty before the command has started.
	Job string `json:",omitempty"`
	// Lost is the number of times that the host of the command went down while it ran.
	Lost int `json:",omitempty"`
	// Failure says why the command has failed. The last lines of its log follow the first line.
	Failure string `json:",omitempty"`
}

// Before reports whether an update waits for the command. h may be nil.
func (h *Hook) Before() bool { return h != nil && h.Next != nil }

// BeforeFirstTask reports whether a new service waits for the command. h may be nil.
func (h *Hook) BeforeFirstTask() bool { return h != nil && h.Initial }

// Cancel returns the hook that is left if the update that waits for h is given up: the post-update command of the
// previous update if that is still due, and otherwise nil. It does not change h.
func (h *Hook) Cancel() *Hook {
	if !h.PostDue {
		return nil
	}
	return &Hook{Since: h.Since}
}

// Name returns "pre-update" or "post-update".
func (h *Hook) Name() string {
	if h.Before() {
		return "pre-update"
	}
	return "post-update"
}

// Fail sets the Failure of the hook. lines may be empty.
func (h *Hook) Fail(reason, lines string) {
	h.Failure = statustext.HookFailure(h.Name(), reason, lines)
}

// HookJob marks a service that runs the Hook or a one-off command of another one.
type HookJob struct {
	Service string // id
	Timeout time.Duration
	// Renewed is when the attached client of a one-off command last renewed it. It is zero for all other jobs.
	Renewed time.Time `json:",omitzero"`
}

// Written returns the spec that was written last, and its registry credentials. It differs from Spec while an
// update waits for its Hook.
func (s *Service) Written() (spec *swarm.ServiceSpec, auth string) {
	if s.Hook.Before() {
		return s.Hook.Next, s.Hook.NextAuth
	}
	return s.Spec, s.RegistryAuth
}

// Specs returns the specs that a service has or may get without a new write: the current one, the one that waits for a
// hook, and the previous one.
func (s *Service) Specs() []*swarm.ServiceSpec {
	written, _ := s.Written()
	return slices.Compact(slices.DeleteFunc([]*swarm.ServiceSpec{s.Spec, written, s.Previous}, func(spec *swarm.ServiceSpec) bool { return spec == nil }))
}

// Updating reports whether tasks are being replaced in an update or a rollback.
func (s *Service) Updating() bool {
	return s.Update != nil && (s.Update.State == swarm.UpdateStateUpdating || s.Update.State == swarm.UpdateStateRollbackStarted)
}
