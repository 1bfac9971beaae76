package cluster

import (
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	// OneOffTimeout is how long the job of a one-off command exists at most.
	OneOffTimeout = 24 * time.Hour
	// OneOffLease is how long an attached one-off command runs without a renewal by its client.
	OneOffLease = time.Minute
)

// OneOff reports whether a service is the job of a one-off command.
func (s *Service) OneOff() bool { return s.HookOf != nil && s.Spec.Labels[labels.OneOff] != "" }

// RunRequest is the body of POST /skep/services/{id}/run. If a field is empty, the service's setting applies.
type RunRequest struct {
	Entrypoint []string // if it is set, the service's arguments are not used
	Args       []string
	Env        []string // added to the service's variables
	User, Dir  string
	TTY, Stdin bool // the service's settings never apply
	// Detach makes the node start the container. Otherwise the client starts it, and must renew the job.
	Detach bool
	// Volumes also mounts the data that the service keeps.
	Volumes bool

	// Author and Version are set by package access for a limited client: the label skep.author of the job, and the
	// version of the service that it has checked.
	Author  string `json:"-"`
	Version uint64 `json:"-"`
}

// RunResponse describes the job of a one-off command.
type RunResponse struct {
	ID, Name string
	// Skipped has the paths in the container at which the service's data is not mounted.
	Skipped []string
}
