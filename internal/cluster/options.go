package cluster

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// parsedLabels has the options of one spec, in memory only. Specs are immutable, so a copy of a service with other
// labels has another spec, for which these options are not used.
type parsedLabels struct {
	spec    *swarm.ServiceSpec
	options *labels.Options
}

// of returns the options of a spec.
func (p parsedLabels) of(spec *swarm.ServiceSpec) *labels.Options {
	if spec == p.spec {
		return p.options
	}
	return labels.Parse(spec.Labels)
}

// next returns the parsedLabels of a spec. It shares the options of p if the labels are the same, as after scaling.
func (p parsedLabels) next(spec *swarm.ServiceSpec) parsedLabels {
	if p.spec != nil && (p.spec == spec || maps.Equal(p.spec.Labels, spec.Labels)) {
		return parsedLabels{spec, p.options}
	}
	return parsedLabels{spec, labels.ParseShared(spec.Labels)}
}

// Options returns the parsed labels of the service's spec. The result must not be changed. The result is cached,
// except for a service or a spec that does not come from the store, which is parsed on each call.
func (s *Service) Options() *labels.Options { return s.labels.of(s.Spec) }

// OptionsOf is Options for a spec that may be the service's own, such as the result of Written.
func (s *Service) OptionsOf(spec *swarm.ServiceSpec) *labels.Options { return s.labels.of(spec) }

// ParseLabels parses the labels for Options. The store calls it before others can read s. old is the service that s
// replaces, or nil.
func (s *Service) ParseLabels(old *Service) { s.labels = labelsOf(old).next(s.Spec) }

// Options returns the parsed labels of the spec. The result must not be changed.
func (v *ServiceSpecVersion) Options() *labels.Options { return v.labels.of(v.Spec) }

// ParseLabels is Service.ParseLabels for a version of the spec of s, which may be nil.
func (v *ServiceSpecVersion) ParseLabels(s *Service) { v.labels = labelsOf(s).next(v.Spec) }

func labelsOf(s *Service) parsedLabels {
	if s == nil {
		return parsedLabels{}
	}
	return s.labels
}
