package record

import (
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
)

// filter has the parsed filters of ps.
type filter struct {
	want          filters.Filters
	all           bool // also containers that do not run
	before, since *Record
	exited        map[int]bool
	names         []*regexp.Regexp
	images        map[string]bool // the ids of the ancestors and of the images built from them
	// One of the container's ports has to be in these ranges: a published or an exposed one.
	publish, expose []apinetwork.PortRange
}

// Filter returns a test for the containers that ps shows with the given filters. all includes those that
// do not run. descendants returns the ids of the image that a reference means, and of all images built from it.
func (s *Store) Filter(all bool, want filters.Filters, descendants func(ref string) []string) (func(Record) bool, error) {
	f := &filter{want: want, all: all, exited: map[int]bool{}, images: map[string]bool{}}
	for key, values := range want {
		for v := range values {
			if err := s.addFilter(f, key, v, descendants); err != nil {
				return nil, err
			}
		}
	}
	return f.passes, nil
}

func (s *Store) addFilter(f *filter, key, v string, descendants func(string) []string) error {
	bad := func() error { return errs.Invalidf("invalid filter '%s=%s'", key, v) }
	switch key {
	case "id", "label", "annotation", "network", "volume", "isolation": // any value is valid
	case "publish", "expose":
		ports, err := apinetwork.ParsePortRange(v)
		if err != nil {
			return errs.Invalidf("invalid filter '%s=%s': %v", key, v, err)
		}
		if key == "publish" {
			f.publish = append(f.publish, ports)
		} else {
			f.expose = append(f.expose, ports)
		}
	case "is-task":
		if _, err := strconv.ParseBool(v); err != nil {
			return bad()
		}
	case "name":
		re, err := regexp.Compile(v)
		if err != nil {
			return bad()
		}
		f.names = append(f.names, re)
	case "ancestor":
		f.images[""] = true // so that an unknown image matches no container
		for _, id := range descendants(v) {
			f.images[id] = true
		}
	case "exited":
		code, err := strconv.Atoi(v)
		if err != nil {
			return bad()
		}
		f.exited[code] = true
	case "status":
		if err := container.ValidateContainerState(container.ContainerState(v)); err != nil {
			return errs.Invalidf("invalid filter 'status=%s': %v", v, err)
		}
	case "health":
		if err := container.ValidateHealthStatus(container.HealthStatus(v)); err != nil {
			return errs.Invalidf("invalid filter 'health=%s': %v", v, err)
		}
	case "before", "since":
		e, err := s.Find(v)
		if err != nil {
			return err
		}
		rec := e.View()
		if key == "before" {
			f.before = &rec
		} else {
			f.since = &rec
		}
	default:
		return errs.Invalidf("invalid filter '%s'", key)
	}
	return nil
}

func (f *filter) passes(rec Record) bool {
	want := f.want
	all := f.all || len(want["status"]) > 0 // a filter for the state includes stopped containers
	if !all && !rec.State.Running() && rec.State.Status != container.StateRestarting {
		return false
	}
	switch { // each case is a reason to leave the container out
	case f.before != nil && !rec.Created.Before(f.before.Created):
	case f.since != nil && !rec.Created.After(f.since.Created):
	case len(f.exited) > 0 && !(f.exited[rec.State.ExitCode] && !rec.State.Running() && !rec.State.Finished.IsZero()):
	case len(f.names) > 0 && !slices.ContainsFunc(f.names, func(re *regexp.Regexp) bool { return re.MatchString(rec.Name) || re.MatchString("/"+rec.Name) }):
	case len(want["id"]) > 0 && !filters.HasName(want["id"], rec.ID, ""):
	case !filters.HasLabels(rec.Config.Labels, want["label"]):
	case !filters.HasLabels(rec.HostConfig.Annotations, want["annotation"]):
	case len(want["status"]) > 0 && !want["status"][string(rec.State.Status)]:
	case len(want["health"]) > 0 && !want["health"][string(healthOf(rec))]:
	case len(want["is-task"]) > 0 && !isTask(rec, want["is-task"]):
	case len(f.images) > 0 && !f.images[rec.ImageID]:
	case len(want["network"]) > 0 && !inNetwork(rec, want["network"]):
	case len(want["volume"]) > 0 && !hasVolume(rec, want["volume"]):
	case len(f.publish)+len(f.expose) > 0 && !slices.ContainsFunc(rec.ports(), f.hasPort):
	default:
		return true
	}
	return false
}

func healthOf(rec Record) container.HealthStatus {
	if rec.State.Health == nil {
		return container.NoHealthcheck
	}
	return rec.State.Health.Status
}

func isTask(rec Record, values map[string]bool) bool {
	for v := range values {
		if want, _ := strconv.ParseBool(v); want == rec.Swarm {
			return true
		}
	}
	return false
}

func inNetwork(rec Record, values map[string]bool) bool {
	return slices.ContainsFunc(rec.Endpoints, func(ep Endpoint) bool {
		return values[ep.Network] || ep.Settings.NetworkID != "" && filters.HasName(values, ep.Settings.NetworkID, "")
	})
}

func hasVolume(rec Record, values map[string]bool) bool {
	return slices.ContainsFunc(rec.Mounts, func(m Mount) bool {
		return values[m.Name] || values[m.Destination] || values[m.Source]
	})
}

// hasPort reports whether a port is in the requested ranges: the host's port for publish, the container's
// for expose.
func (f *filter) hasPort(p container.PortSummary) bool {
	among := func(ranges []apinetwork.PortRange, n uint16) bool {
		return slices.ContainsFunc(ranges, func(r apinetwork.PortRange) bool {
			return r.Start() <= n && n <= r.End() && string(r.Proto()) == p.Type
		})
	}
	return p.PublicPort > 0 && among(f.publish, p.PublicPort) || among(f.expose, p.PrivatePort)
}

// pruneGrace is how long a prune spares a new container: `docker run` creates it first, and then starts it.
const pruneGrace = 10 * time.Second

// Prunable returns a test for the containers that a prune removes: those that do not run and pass the
// filters (label, label!, until).
func Prunable(f filters.Filters) (func(Record) bool, error) {
	until, err := pruneUntil(f)
	return func(rec Record) bool {
		switch rec.State.Status {
		case container.StateCreated, container.StateExited, container.StateDead:
			if rec.State.Status == container.StateCreated && time.Since(rec.Created) < pruneGrace {
				return false
			}
			return (until.IsZero() || !rec.Created.After(until)) && filters.MatchesPrune(f, rec.Config.Labels)
		}
		return false
	}, err
}

// pruneUntil parses the filter "until": a time, or a duration before now.
func pruneUntil(f filters.Filters) (time.Time, error) {
	for key, values := range f {
		switch key {
		case "label", "label!":
		case "until":
			for v := range values {
				if t, ok := filters.ParseTime(v, time.Now()); ok {
					return t, nil
				}
				return time.Time{}, errs.Invalidf("invalid filter 'until=%s'", v)
			}
		default:
			return time.Time{}, errs.Invalidf("invalid filter '%s'", key)
		}
	}
	return time.Time{}, nil
}
