package slot

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// SiteView is what Checked needs of the state.
type SiteView interface {
	Gateway() *cluster.Service
	Routes() map[string]*route.Service
}

// Checked reports whether the new tasks of a service must pass the readiness check before they get connections. Those of the
// version that had visitors before the update need not, so that neither a restart nor a rollback keeps it out.
func Checked(v SiteView, s *cluster.Service) bool {
	if s.LiveVersion == "" {
		return false
	}

	return (IsSite(v, s) || len(TCPPorts(s.Spec)) > 0) && s.LiveVersion != VersionOf(s.Spec)
}

// IsSite reports whether the gateway has routes to a service.
func IsSite(v SiteView, s *cluster.Service) bool {
	return v.Gateway() != nil && v.Routes()[s.ID] != nil
}

// maxCheckedPorts bounds the work for a service that publishes a range of ports.
const maxCheckedPorts = 32

// TCPPorts returns the published ports of a spec that the readiness check covers. The gateway's have their own check.
func TCPPorts(spec *swarm.ServiceSpec) (ports []swarm.PortConfig) {
	if spec.EndpointSpec == nil || cluster.IsGateway(spec) {
		return nil
	}

	for _, p := range spec.EndpointSpec.Ports {
		isTCP := p.Protocol == network.TCP || p.Protocol == ""
		if isTCP && len(ports) < maxCheckedPorts {
			ports = append(ports, p)
		}
	}

	return ports
}

// noteLiveVersion sets LiveVersion before a service with routes or ports gets a new spec, unless an earlier update
// has not ended.
func noteLiveVersion(s *cluster.Service, next *swarm.ServiceSpec) {
	hasClients := route.Meant(s.Spec.Labels) || len(TCPPorts(s.Spec)) > 0

	switch {
	case !hasClients || cluster.Job(next) || ScheduleIn(next) != nil:
		s.LiveVersion = ""
	case s.LiveVersion == "" && VersionOf(s.Spec) != VersionOf(next):
		s.LiveVersion = VersionOf(s.Spec)
	}
}

// VersionOf returns the checksum of what the tasks of a spec run.
func VersionOf(spec *swarm.ServiceSpec) string {
	template, _ := json.Marshal(spec.TaskTemplate) // a spec can always be encoded
	return fmt.Sprintf("%.8x", sha256.Sum256(template))
}
