package control

import (
	"encoding/json"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// normalize converts a spec into the form in which it is stored. It only returns an error if the
// spec is too large to be checked.
func normalize(s *swarm.ServiceSpec) error {
	switch b, err := json.Marshal(s); {
	case err != nil:
		return errs.Invalidf("the service's spec cannot be written: %v", err)
	case len(b) > maxSpec:
		return errs.Invalidf("the service's spec is larger than %d bytes", maxSpec)
	}
	if n := len(portsOf(s)); n > cluster.MaxPorts {
		return invalid("EndpointSpec: %d ports are more than the %d a service may publish", n, cluster.MaxPorts)
	}
	s.Labels = orEmpty(s.Labels)
	t := &s.TaskTemplate
	if t.Runtime == "" {
		t.Runtime = swarm.RuntimeContainer
	}
	if c := t.ContainerSpec; c != nil {
		n := *c
		if n.Isolation == "" {
			n.Isolation = container.IsolationDefault
		}
		n.Image = cluster.OwnBuild(n.Image)
		t.ContainerSpec = &n
	}
	normalizeMode(&s.Mode)
	if s.EndpointSpec != nil {
		s.EndpointSpec = normalizeEndpoint(*s.EndpointSpec)
	}
	return nil
}

func normalizeMode(m *swarm.ServiceMode) {
	noMode := m.Replicated == nil && m.Global == nil && m.ReplicatedJob == nil && m.GlobalJob == nil
	if noMode || m.Replicated != nil && m.Replicated.Replicas == nil {
		one := uint64(1)
		m.Replicated = &swarm.ReplicatedService{Replicas: &one}
	}
	if j := m.ReplicatedJob; j != nil {
		job := *j
		if job.MaxConcurrent == nil {
			one := uint64(1)
			job.MaxConcurrent = &one
		}
		if job.TotalCompletions == nil {
			job.TotalCompletions = job.MaxConcurrent
		}
		m.ReplicatedJob = &job
	}
}

func normalizeEndpoint(e swarm.EndpointSpec) *swarm.EndpointSpec {
	if e.Mode == "" {
		e.Mode = swarm.ResolutionModeVIP
	}
	e.Ports = append([]swarm.PortConfig(nil), e.Ports...)
	for i := range e.Ports {
		p := &e.Ports[i]
		p.Protocol = network.IPProtocol(strings.ToLower(string(p.Protocol)))
		if p.Protocol == "" {
			p.Protocol = network.TCP
		}
		if p.PublishMode == "" {
			p.PublishMode = swarm.PortConfigPublishModeIngress
		}
	}
	return &e
}
