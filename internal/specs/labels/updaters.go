package labels

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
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

// Following says how a service follows its image.
type Following struct {
	Every, Age time.Duration
	Window     Window
	// Program is the program whose labels ask for it, or "" for skep.follow.
	Program string
	// Jobs allows updates of a job without a schedule, each of which runs it.
	Jobs bool
	// Rollback rolls a failed update back, whatever the service's failure action is.
	Rollback bool
	// Ignored has the labels of the program that have no effect, sorted.
	Ignored []string
}

// ParseFollowing returns how a service follows its image, or nil if it does not, from its labels, their Options and the
// labels of its containers. The other programs update all services by default; skep only updates those that have one of
// their labels.
func ParseFollowing(o *Options, service, container map[string]string) (*Following, error) {
	if service[Follow] != "" {
		if o.Follow == 0 {
			return nil, nil // the value of skep.follow is one that only a newer release understands
		}
		return &Following{Every: o.Follow, Age: o.FollowAge, Window: o.FollowWindow}, nil
	}
	all := updaterLabels(service, container)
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
	f := &Following{Every: DefaultFollow, Jobs: is(gantryJobs, true)}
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
func updaterLabels(service, container map[string]string) (all map[string]string) {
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
	add(container, watchtower)
	add(service, watchtower, "gantry.", "shepherd.", swarmpitRedeploy)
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
