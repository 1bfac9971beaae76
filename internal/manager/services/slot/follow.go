package slot

import (
	"path"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// FollowOf returns how a service follows its image, or nil if it does not. spec is the service's own, or one that is to
// replace it.
func FollowOf(s *cluster.Service, spec *swarm.ServiceSpec) *labels.Following {
	f, _ := ParseFollow(spec, s.OptionsOf(spec)) // the deploy has warned about the error
	return f
}

// ParseFollow is FollowOf with the reason why a service that asks for updates gets none. o are the options of spec.
func ParseFollow(spec *swarm.ServiceSpec, o *labels.Options) (*labels.Following, error) {
	var container map[string]string
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		container = c.Labels
	}
	return labels.ParseFollowing(o, spec.Labels, container)
}

// DigestOf returns the digest of the image in a spec, or "".
func DigestOf(spec *swarm.ServiceSpec) string {
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		_, digest, _ := strings.Cut(c.Image, "@")
		return digest
	}
	return ""
}

// CronjobProgram is the name of the program whose labels ScheduleOf reads.
const CronjobProgram = "swarm-cronjob"

// Running returns the service that runs a program, by the last part of its image's name, or nil. skep leaves
// services with that program's labels to it. A service written by a client that is limited to some stacks does not
// count, since it cannot serve the other stacks.
func Running(services []*cluster.Service, program string) *cluster.Service {
	for _, s := range services {
		c := s.Spec.TaskTemplate.ContainerSpec
		if c == nil || !strings.Contains(c.Image, program) || cluster.AuthorOf(s.Spec.Labels).Scoped() {
			continue
		}
		// Without replicas it is switched off, unless a schedule starts it.
		if noReplicas(s.Spec) && ScheduleOf(s) == nil {
			continue
		}
		if named, err := reference.ParseNormalizedNamed(c.Image); err == nil && path.Base(reference.Path(named)) == program {
			return s
		}
	}
	return nil
}
