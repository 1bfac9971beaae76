package slot

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Labels of programs that update images, which existing stack files have.
const (
	gantryExcluded = "gantry.services.excluded"
	gantryJobs     = "gantry.update.jobs"
	gantryRollback = "gantry.rollback.on_failure"

	shepherdEnable     = "shepherd.enable"
	shepherdAutodeploy = "shepherd.autodeploy"

	swarmpitRedeploy = "swarmpit.service.deployment.autoredeploy"

	watchtower            = "com.centurylinklabs.watchtower."
	watchtowerEnable      = watchtower + "enable"
	watchtowerMonitorOnly = watchtower + "monitor-only"
	watchtowerNoPull      = watchtower + "no-pull"
	watchtowerCooldown    = watchtower + "cooldown-delay"
)

// followLabels are the labels of these programs that skep honours.
var followLabels = []string{
	gantryExcluded, gantryJobs, gantryRollback, shepherdEnable, shepherdAutodeploy, swarmpitRedeploy,
	watchtowerEnable, watchtowerMonitorOnly, watchtowerNoPull, watchtowerCooldown,
}

// Follow says how a service follows its image.
type Follow struct {
	Every, Age time.Duration
	Window     labels.Window
	// Program is the program whose labels ask for it, or "" for skep.follow.
	Program string
	// Jobs allows updates of a job without a schedule, each of which runs it.
	Jobs bool
	// Rollback rolls a failed update back, whatever the service's failure action is.
	Rollback bool
	// Ignored has the labels of the program that have no effect, sorted.
	Ignored []string
}

// FollowOf returns how a service follows its image, or nil if it does not. The other programs update all services
// by default; skep only updates those that have one of their labels.
func FollowOf(spec *swarm.ServiceSpec) *Follow {
	if f, err := ParseFollow(spec); err == nil {
		return f
	}
	return nil
}

// ParseFollow is FollowOf with the reason why a service that asks for updates gets none.
func ParseFollow(spec *swarm.ServiceSpec) (*Follow, error) {
	if spec.Labels[labels.Follow] != "" {
		o := labels.Parse(spec.Labels)
		if o.Follow == 0 {
			return nil, nil // only a newer release understands it
		}
		return &Follow{Every: o.Follow, Age: o.FollowAge, Window: o.FollowWindow}, nil
	}
	all := updaterLabels(spec)
	if len(all) == 0 {
		return nil, nil
	}
	is := func(name string, want bool) bool {
		value, err := strconv.ParseBool(all[name])
		return err == nil && value == want
	}
	if is(gantryExcluded, true) || is(shepherdEnable, false) || is(shepherdAutodeploy, false) ||
		is(watchtowerEnable, false) || is(watchtowerMonitorOnly, true) || is(watchtowerNoPull, true) {
		return nil, nil
	}
	f := &Follow{Every: labels.DefaultFollow, Jobs: is(gantryJobs, true)}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if program, _, _ := strings.Cut(name, "."); program == "gantry" || program == "shepherd" {
			f.Program = program
		}
		if !slices.Contains(followLabels, name) {
			f.Ignored = append(f.Ignored, name)
		}
	}
	switch {
	case f.Program != "":
		f.Rollback = f.Program == "gantry" && !is(gantryRollback, false)
	case is(swarmpitRedeploy, true):
		f.Program = "swarmpit"
	case is(watchtowerEnable, true):
		f.Program = "watchtower"
	default:
		return nil, nil
	}
	if text, set := all[watchtowerCooldown]; set {
		var ok bool
		if f.Age, ok = cooldown(text); !ok {
			return nil, fmt.Errorf("the label %s: %.64q is not a duration such as 90m, 1d12h, 2w or 1M", watchtowerCooldown, text)
		}
	}
	return f, nil
}

// updaterLabels returns the labels for programs that update images. Those of watchtower may be on the container.
func updaterLabels(spec *swarm.ServiceSpec) (all map[string]string) {
	add := func(from map[string]string, prefixes ...string) {
		for name, value := range from {
			if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) }) {
				if all == nil {
					all = map[string]string{}
				}
				all[name] = value
			}
		}
	}
	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		add(c.Labels, watchtower)
	}
	add(spec.Labels, watchtower, "gantry.", "shepherd.", swarmpitRedeploy)
	return all
}

// cooldownPart matches a number with its unit at the beginning of a duration.
var cooldownPart = regexp.MustCompile(`^([0-9.]+)([a-zA-Zµ]+)`)

// cooldown parses a duration of Go that may also have days (d), weeks (w) and months of 30 days (M), such as "1d12h".
func cooldown(text string) (sum time.Duration, ok bool) {
	const day, longest = 24 * time.Hour, 100 * 365 * 24 * time.Hour
	for text = strings.TrimSpace(text); text != "" && text != "0"; {
		part := cooldownPart.FindStringSubmatch(text)
		if part == nil {
			return 0, false
		}
		n, err := strconv.ParseFloat(part[1], 64)
		unit := map[string]time.Duration{"d": day, "w": 7 * day, "M": 30 * day}[part[2]]
		if unit == 0 {
			unit, _ = time.ParseDuration("1" + part[2])
		}
		if err != nil || unit == 0 || n*float64(unit) > float64(longest-sum) {
			return 0, false
		}
		sum, text = sum+time.Duration(n*float64(unit)), text[len(part[0]):]
	}
	return sum, true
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
// services with that program's labels to it. That of a client of some stacks does not count, since it cannot serve the others.
func Running(services []*cluster.Service, program string) *cluster.Service {
	for _, s := range services {
		c := s.Spec.TaskTemplate.ContainerSpec
		if c == nil || !strings.Contains(c.Image, program) || cluster.AuthorOf(s.Spec.Labels).Scoped() {
			continue
		}
		// Without replicas it is switched off, unless a schedule starts it.
		if noReplicas(s.Spec) && ScheduleOf(s.Spec) == nil {
			continue
		}
		if named, err := reference.ParseNormalizedNamed(c.Image); err == nil && path.Base(reference.Path(named)) == program {
			return s
		}
	}
	return nil
}
