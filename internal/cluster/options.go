package cluster

import (
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// Options returns the parsed labels of the service's spec. The result must not be changed.
func (s *Service) Options() *labels.Options { return s.OptionsOf(s.Spec) }

// OptionsOf is Options for a spec that may be the service's own, such as the result of Written.
func (s *Service) OptionsOf(spec *swarm.ServiceSpec) *labels.Options {
	return labels.Parse(spec.Labels)
}

// Options returns the parsed labels of the spec. The result must not be changed.
func (v *ServiceSpecVersion) Options() *labels.Options { return labels.Parse(v.Spec.Labels) }
