package slot

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// SiteView is what Checked needs of the state.
type SiteView interface {
	Gateway() *cluster.Service
	Routes() map[string]*route.Service
	Format() uint32
}

// Checked reports whether the new tasks of a service must pass the readiness check before they get connections. Those of the
// version that had visitors before the update need not, so that neither a restart nor a rollback keeps it out.
func Checked(v SiteView, s *cluster.Service) bool {
	if s.LiveVersion == "" || v.Gateway() == nil || v.Routes()[s.ID] == nil {
		return false
	}

	// A manager of the previous release would drop the mark of a task.
	return v.Format() >= cluster.CurrentFormat && s.LiveVersion != VersionOf(s.Spec)
}

// noteLiveVersion sets LiveVersion before a site gets a new spec, unless an earlier update has not ended.
func noteLiveVersion(s *cluster.Service, next *swarm.ServiceSpec) {
	switch {
	case !route.Meant(s.Spec.Labels) || cluster.Job(next) || ScheduleIn(next) != nil:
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
