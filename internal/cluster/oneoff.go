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
