package store

import (
	"bytes"
	"encoding/json"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// settleAllocation marks a new spec as allocated if the allocator would change nothing: the
// service needs no ports and addresses, or already has them for the previous spec. Most services
// then need no second log entry.
func (x *tx) settleAllocation(old, n *cluster.Service, was, is specText) {
	if old != nil && n.SpecVersion == old.SpecVersion {
		return
	}
	sameAllocation := old != nil && old.Allocated == old.SpecVersion && x.sameNeeds(was, is)
	weighted := labelsNeedAllocation(x.Format()) && cluster.Shares(n.Spec) // needs the allocator even without ports and networks
	if sameAllocation || needsNothing(n) && !weighted {
		n.Allocated, n.AllocErr = n.SpecVersion, ""
	}
}

func needsNothing(s *cluster.Service) bool {
	return len(s.Ports) == 0 && len(s.VIPs) == 0 && len(s.Spec.TaskTemplate.Networks) == 0 &&
		(s.Spec.EndpointSpec == nil || len(s.Spec.EndpointSpec.Ports) == 0)
}

// sameNeeds compares the parts of two specs that determine ports and addresses, in their logged
// form.
func (x *tx) sameNeeds(a, b specText) bool {
	needsA, err1 := comparedForm(x.Format(), a).needs()
	needsB, err2 := comparedForm(x.Format(), b).needs()
	return err1 == nil && err2 == nil && bytes.Equal(needsA.TaskTemplate.Networks, needsB.TaskTemplate.Networks) &&
		bytes.Equal(needsA.EndpointSpec, needsB.EndpointSpec) && (!labelsNeedAllocation(x.Format()) || needsA.sameLabels(needsB))
}

// needs has the parts of a spec's JSON that determine ports and addresses.
type needs struct {
	TaskTemplate struct{ Networks json.RawMessage }
	EndpointSpec json.RawMessage
	Labels       map[string]string
}

// sameLabels compares the labels that determine ports and addresses.
func (n needs) sameLabels(other needs) bool {
	for _, l := range []string{labels.PublishAddress, labels.PublishSources, labels.IP, labels.Weight, labels.PublishFloat, labels.PublishProxy} {
		if n.Labels[l] != other.Labels[l] {
			return false
		}
	}
	return true
}

func (s specText) needs() (n needs, err error) {
	b, err := s.json()
	if err != nil {
		return n, err
	}
	err = json.Unmarshal(b, &n)
	return n, err
}
