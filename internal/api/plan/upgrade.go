package plan

import (
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
)

// The tags of PostgreSQL begin with its version. Those of images with an extension may have it later, as in "0.8-pg18".
var postgresTags = []*regexp.Regexp{regexp.MustCompile(`(?:^|-)pg(\d{1,3})`), regexp.MustCompile(`^(\d{1,3})`)}

// hasPostgresImage reports whether the image of a spec has a name under which PostgreSQL is published.
func hasPostgresImage(spec *swarm.ServiceSpec) bool {
	return databasePorts[path.Base(repositoryOf(spec))] == databasePorts["postgres"]
}

// postgresVersion returns the major version of PostgreSQL that the tag of a spec's image names, or 0.
func postgresVersion(spec *swarm.ServiceSpec) int {
	name, _, _ := strings.Cut(spec.TaskTemplate.ContainerSpec.Image, "@")
	_, tag, _ := strings.Cut(path.Base(name), ":")

	for _, pattern := range postgresTags {
		if found := pattern.FindStringSubmatch(tag); found != nil && hasPostgresImage(spec) {
			version, _ := strconv.Atoi(found[1]) // it has only digits
			return version
		}
	}

	return 0
}

// dataVersion returns the major version of the files that a PostgreSQL from `skep stack add` would find. It returns 0
// for other services, and if the version is not known.
func (s *State) dataVersion(spec *swarm.ServiceSpec) int {
	if !dbpassword.IsPostgres(spec) || !hasPostgresImage(spec) {
		return 0
	}

	for _, v := range s.Volumes {
		m, named := revision.MountOf(spec, v.Name)
		whole := m.VolumeOptions == nil || m.VolumeOptions.Subpath == ""
		isData := named && whole && path.Clean(m.Target) == dbpassword.PostgresVolume
		if isData && (v.Kept || v.HoldsReplica()) {
			return v.DatabaseVersion
		}
	}

	return 0
}

// upgradeIn returns the upgrade that a step needs, or a zero one. It returns an error if the step gives a PostgreSQL from
// `skep stack add` a version that cannot get its data.
func (p *Plan) upgradeIn(s Step) (none cluster.Upgrade, _ error) {
	if !s.WritesService() || p.Data || p.Cause == cluster.ByAutoRollback {
		return none, nil
	}

	live := p.have.Service(s.Name)
	from, to := p.have.dataVersion(&s.Service.Spec), postgresVersion(&s.Service.Spec)
	if from == 0 || from == to || live != nil && postgresVersion(&live.Spec) == to {
		return none, nil
	}

	refuse := func(remedy string, args ...any) (cluster.Upgrade, error) {
		return none, errs.Invalidf("service %s: its data is that of PostgreSQL %d. %s", s.Name, from, fmt.Sprintf(remedy, args...))
	}

	switch {
	case to == 0:
		return refuse("Name the major version in the tag of its image")
	case to < from:
		return refuse("Version %d cannot read it: keep the tag %d, or return to the older data with 'skep stack rollback --data %s'",
			to, from, p.Stack.Name)
	case live == nil || p.have.dataVersion(&live.Spec) != from || postgresVersion(&live.Spec) != from:
		return refuse("Run 'skep stack deploy' with the tag %d first, and then with %d", from, to)
	case live.Spec.Mode.Replicated == nil:
		return refuse("Only a replicated service can be upgraded")
	}

	return cluster.Upgrade{From: from, To: to, Stage: cluster.UpgradeCheck}, nil
}
