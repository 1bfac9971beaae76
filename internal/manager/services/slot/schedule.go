package slot

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/cronspec"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// DefaultLate is how long after its time a missed run may start.
const DefaultLate = time.Hour

// Schedule says when a service runs.
type Schedule struct {
	Times   string // as the user wrote it, with the time zone
	Overlap string // see package labels
	Late    time.Duration
	Paused  bool
	// Replicas is the number of tasks of a run if the service is replicated; 0 means the number of
	// its spec, or 1.
	Replicas uint64
	// Cronjob means that the schedule is for the program swarm-cronjob.
	Cronjob bool

	text, zone string
}

// ScheduleOf returns the schedule of a service, or nil if it has none.
func ScheduleOf(svc *cluster.Service) *Schedule { return schedule(svc.Spec, svc.Options()) }

// ScheduleIn is ScheduleOf for a spec without its service. It parses the labels.
func ScheduleIn(spec *swarm.ServiceSpec) *Schedule { return schedule(spec, labels.Parse(spec.Labels)) }

func schedule(spec *swarm.ServiceSpec, o *labels.Options) *Schedule {
	if spec.Labels[labels.Schedule] != "" {
		if o.Schedule == "" {
			return nil // only a newer release understands it
		}
		return &Schedule{
			Times: times(o.Schedule, o.Timezone), Overlap: cmp.Or(o.ScheduleOverlap, labels.OverlapForbid), Late: cmp.Or(o.ScheduleLate, DefaultLate),
			Paused: o.SchedulePaused, text: o.Schedule, zone: o.Timezone,
		}
	}
	c, ok := labels.ParseCronjob(spec.Labels)
	if !ok {
		return nil
	}
	s := &Schedule{Times: c.Schedule, Overlap: labels.OverlapReplace, Late: DefaultLate, Replicas: c.Replicas, Cronjob: true, text: c.Schedule}
	if c.SkipRunning {
		s.Overlap = labels.OverlapForbid
	}
	return s
}

// ZonedScheduleOf returns the schedule of a service like ScheduleOf. One for swarm-cronjob is in the time zone that the
// program had.
func ZonedScheduleOf(svc *cluster.Service) *Schedule {
	s := ScheduleOf(svc)
	if s != nil && s.Cronjob && !s.HasZone() {
		s.Times, s.zone = times(s.text, svc.CronjobZone), svc.CronjobZone
	}
	return s
}

// HasZone reports whether the schedule has a time zone. Otherwise it is in UTC.
func (s *Schedule) HasZone() bool { return s.zone != "" || strings.Contains(s.text, "TZ=") }

// ZoneOf returns the time zone in the variable TZ of a service, or "" if it has no valid one.
func ZoneOf(svc *cluster.Service) (zone string) {
	for _, variable := range svc.Spec.TaskTemplate.ContainerSpec.Env {
		if value, found := strings.CutPrefix(variable, "TZ="); found {
			zone = strings.TrimPrefix(value, ":")
		}
	}
	if _, err := cronspec.Parse("@daily", zone); err != nil {
		return ""
	}
	return zone
}

func times(text, zone string) string {
	if zone == "" {
		return text
	}
	return text + " " + zone
}

// Parse returns the times of the schedule.
func (s *Schedule) Parse() (*cronspec.Schedule, error) {
	if s.Cronjob {
		return cronspec.ParseRobfig(s.text, s.zone)
	}
	return cronspec.Parse(s.text, s.zone)
}

// Overlaps reports whether a run may start before the last one has ended. s may be nil.
func (s *Schedule) Overlaps() bool { return s != nil && s.Overlap == labels.OverlapAllow }

// Idle reports whether a service waits for its first run by a schedule, or for its first hook. It has no tasks.
func Idle(svc *cluster.Service) bool {
	return svc.Hook.BeforeFirstTask() || cluster.Job(svc.Spec) && svc.JobIteration == 0 && ScheduleOf(svc) != nil
}

// TriedOnce reports whether a schedule keeps the failed tasks of a job from being replaced: its restart policy does
// not ask for that, or has no limit and the schedule is paused.
func TriedOnce(spec *swarm.ServiceSpec) bool {
	p := spec.TaskTemplate.RestartPolicy
	if !cluster.Job(spec) || p != nil && p.MaxAttempts != nil && *p.MaxAttempts > 0 {
		return false
	}
	s := ScheduleIn(spec)
	return s != nil && (p == nil || p.Condition == "" || s.Paused)
}

// RunsByForce reports whether a service has a schedule and tasks that end, but is not a job. Each value of
// ForceUpdate is then one run, and other changes of the spec wait for the next one.
func RunsByForce(svc *cluster.Service) bool { return runsByForce(svc.Spec, svc.Options()) }

func runsByForce(spec *swarm.ServiceSpec, o *labels.Options) bool {
	return !cluster.Job(spec) && RestartOf(spec).Condition != swarm.RestartPolicyConditionAny && schedule(spec, o) != nil
}

// keepRun returns spec with the replicas of the last run in place of 0. Stack files have 0 for a service that a schedule
// starts, which would stop the run and delete the history. A spec that changes nothing but the number is meant to stop
// the run, and is returned as it is.
func keepRun(s *cluster.Service, spec *swarm.ServiceSpec) *swarm.ServiceSpec {
	// Both specs must run by forced updates. A schedule of swarm-cronjob counts only while skep runs it (Scheduled).
	if !noReplicas(spec) || !runsByForce(spec, s.OptionsOf(spec)) || !RunsByForce(s) || ScheduleIn(spec).Cronjob && s.Scheduled == nil {
		return spec // swarm-cronjob scales to 0 itself
	}
	c := *spec
	c.Mode = s.Spec.Mode
	x, err1 := json.Marshal(c)
	y, err2 := json.Marshal(s.Spec)
	if err1 != nil || err2 != nil || bytes.Equal(x, y) || c.TaskTemplate.ForceUpdate != s.Spec.TaskTemplate.ForceUpdate {
		return spec
	}
	return &c
}

// noReplicas reports whether a service is replicated and has 0 replicas.
func noReplicas(spec *swarm.ServiceSpec) bool {
	r := spec.Mode.Replicated
	return r != nil && r.Replicas != nil && *r.Replicas == 0
}
