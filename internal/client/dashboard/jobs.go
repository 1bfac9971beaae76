package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// job is a job or a service with a schedule, as GET /skep/jobs describes it.
type job struct {
	ID, Schedule      string
	Paused, Exclusive bool
	Next              time.Time
	Skips             []cluster.Skip
	Runs              []run // the newest first
}

// run is a run of a job, or a time of its schedule without one.
type run struct {
	Started, Ended time.Time
	State          swarm.TaskState
	Err, Task      string
}

const skipped = "skipped"

// History returns the runs and the skipped times, the newest first.
func (j *job) History() []run {
	all := slices.Clone(j.Runs)
	for _, s := range j.Skips {
		all = append(all, run{Started: s.At, State: skipped, Err: s.Reason})
	}
	slices.SortStableFunc(all, func(a, b run) int { return b.Started.Compare(a.Started) })
	return all
}

// Mark returns the condition of the run.
func (r run) Mark() overview.Mark {
	return cmp.Or(map[swarm.TaskState]overview.Mark{
		swarm.TaskStateComplete: overview.Good, swarm.TaskStateFailed: overview.Bad, skipped: overview.Off,
	}[r.State], overview.Busy)
}

// Took returns the duration of a run that has ended, or "".
func (r run) Took() string {
	if r.Ended.IsZero() {
		return ""
	}
	return max(0, r.Ended.Sub(r.Started)).Round(time.Second).String()
}

// scheduleOf returns the schedule in the labels of a service, or "".
func scheduleOf(s swarm.Service) string {
	return cmp.Or(s.Spec.Labels[labels.Schedule], s.Spec.Labels["swarm.cronjob.schedule"])
}

// jobsOf returns the jobs of the swarm by id. It returns nil without a request if none of services is a job or has a
// schedule.
func jobsOf(ctx context.Context, s *source, services []swarm.Service) map[string]*job {
	if !slices.ContainsFunc(services, func(s swarm.Service) bool { return compose.Job(&s.Spec) || scheduleOf(s) != "" }) {
		return nil
	}
	all, _ := readDetails[[]*job](ctx, s, "/skep/jobs") // after an error, the schedules are still known from the labels
	byID := map[string]*job{}
	for _, j := range all {
		byID[j.ID] = j
	}
	return byID
}

func runJob(ctx context.Context, v *visit) (*change, error) {
	svc, spec, err := v.current(ctx)
	if err != nil {
		return nil, err
	}
	var j job
	if err := v.get(ctx, "/skep/jobs/"+url.PathEscape(svc.ID), nil, &j); err != nil {
		return nil, err
	}
	if j.Exclusive && len(j.Runs) > 0 && j.Runs[0].State == swarm.TaskStateRunning && j.Runs[0].Err == "" {
		return nil, errs.Conflictf("%s is running, and its runs must not overlap: wait until it has ended", spec.Name)
	}
	spec.TaskTemplate.ForceUpdate++ // a forced update starts a run
	if r := spec.Mode.Replicated; r != nil && r.Replicas != nil && *r.Replicas == 0 {
		*r.Replicas = 1
	}
	return v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec}, &change{
		Title: "Run " + spec.Name + " now", Button: "Run now", Commands: equivalentCommand("job", "run", spec.Name), Said: spec.Name + " is starting",
	})
}

// pauseJob returns the form that pauses or resumes a schedule.
func pauseJob(paused bool) func(context.Context, *visit) (*change, error) {
	return func(ctx context.Context, v *visit) (*change, error) {
		svc, spec, err := v.current(ctx)
		if err != nil {
			return nil, err
		}
		if spec.Labels[labels.Schedule] == "" { // a schedule in swarm-cronjob's label cannot be paused
			return nil, errs.Invalidf("%s has no label %s", spec.Name, labels.Schedule)
		}
		verb, outcome, note := "Resume", " follows its schedule again", "Runs that were left out are not made up for."
		delete(spec.Labels, labels.SchedulePaused)
		if paused {
			verb, outcome, note = "Pause", " is paused", "Its schedule starts no runs until you resume it. A run that has begun goes on."
			spec.Labels[labels.SchedulePaused] = "true"
		}
		c, err := v.update(ctx, svc, client.ServiceUpdateOptions{Spec: spec}, &change{
			Title: verb + " " + spec.Name, Button: verb, Commands: equivalentCommand("job", strings.ToLower(verb), spec.Name),
			Said: spec.Name + outcome,
		})
		if err == nil {
			c.Warning, c.Notes = "", []string{note} // replaces the note that the next deploy reverts the change: a deploy keeps a pause
		}
		return c, err
	}
}

// commonSchedule matches the cron schedules for a time of each day, or of one day of the week.
var commonSchedule = regexp.MustCompile(`^(\d\d?) (\d\d?) \* \* ([0-7*])$`)

// scheduleText returns a cron schedule with its meaning, if it has one of the common forms.
func scheduleText(cron string) string {
	minute, rest, _ := strings.Cut(cron, " ")
	step, hasStep := strings.CutPrefix(minute, "*/")
	n, err := strconv.Atoi(step)
	switch m := commonSchedule.FindStringSubmatch(cron); {
	case m != nil && m[3] == "*":
		return fmt.Sprintf("daily at %s:%02d (%s)", m[2], n, cron)
	case m != nil:
		return fmt.Sprintf("%ss at %s:%02d (%s)", time.Weekday(m[3][0]-'0')%7, m[2], n, cron)
	case rest != "* * * *":
	case minute == "*":
		return "every minute (" + cron + ")"
	case err == nil && !hasStep:
		return fmt.Sprintf("hourly at :%02d (%s)", n, cron)
	case n > 1 && 60%n == 0:
		return fmt.Sprintf("every %d minutes (%s)", n, cron)
	}
	return cron
}
