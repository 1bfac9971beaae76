package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/client/taskwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// rollout submits a revision, and shows how the leader carries it out.
type rollout struct {
	*runFlags
	docker command.Cli
	plan   *Deployment

	progress *progress
	shown    map[string]bool // lines about the progress

	// mayHaveArrived means that the managers have not said whether they have stored a submission.
	mayHaveArrived bool
	// number is that of the revision. unchanged means that it is an earlier one, which has all that was asked for.
	number    int
	unchanged bool
	// history is the last answer about the revisions from number on.
	history skepapi.History
	// visit is the result of the request for a new site, or nil.
	visit *reach.Result
}

func newRollout(f *runFlags, docker command.Cli, d *Deployment) *rollout {
	return &rollout{runFlags: f, docker: docker, plan: d, progress: newProgress(docker, f.quiet), shown: map[string]bool{}}
}

func (r *rollout) revision() *cluster.Revision { return r.history.Revisions.Get(r.number) }

// start submits the revision. It waits for managers that have no leader, and for a revision that cannot be replaced.
func (r *rollout) start(ctx context.Context, planNow planner) error {
	objects := &objectWriter{api: r.plan.api, out: r.docker.Out(), warn: r.warn}
	key, answered := r.plan.request.Key, time.Now()
	announced, waited := false, false

	for err := r.submit(ctx, objects); err != nil; {
		switch {
		case ctx.Err() != nil:
			return notServing(context.Cause(ctx))
		case taskwait.Temporary(err) && time.Since(answered) < taskwait.MaxOutage:
			if !announced {
				fmt.Fprintf(r.docker.Err(), "%v\nThe deploy goes on once the managers answer again.\n", err)
			}
			announced = true
			_ = poll.Sleep(ctx, taskwait.PollInterval) // the next request reports the end of ctx
		case errdefs.IsConflict(err) && (r.awaitTurn(ctx, err) || !waited && ctx.Err() == nil): // the other one may just have ended
			waited, answered = true, time.Now()
		case r.mayHaveArrived: // and then it needs the objects that were created for it
			return err
		default:
			return objects.undo(context.WithoutCancel(ctx), err)
		}

		// The new plan continues with what has been created.
		var next *Deployment
		if next, err = planNow(ctx); err == nil {
			r.plan, next.request.Key = next, key
			err = r.submit(ctx, objects)
		}
	}
	return nil
}

// submit creates the networks, secrets and configs of the plan, and submits its revision.
func (r *rollout) submit(ctx context.Context, objects *objectWriter) (err error) {
	d := r.plan
	for _, s := range d.Steps {
		if s.Warning != "" {
			r.warn(fmt.Sprintf("%s %s: %s", s.Kind, s.Name, s.Warning))
		}
		if err := objects.write(ctx, s, d.Want); err != nil {
			return err
		}
		if s.Kind != skepapi.KindService {
			r.printNotes(s)
		}
	}

	d.request.Accepted = r.accepted
	if d.request.RegistryAuth, err = r.logins(r.docker, d); err != nil {
		return err
	}
	submitted, err := d.submit(ctx)
	if err != nil {
		r.mayHaveArrived = r.mayHaveArrived || taskwait.Temporary(err)
		return err
	}

	for _, s := range d.Steps {
		if d.Want == nil && s.Kind == skepapi.KindNetwork && s.Verb == skepapi.Create { // the leader does that unless files are deployed
			r.printOnce(r.docker.Out(), "Creating network "+s.Name)
		}
	}

	if d.request.Cause == cluster.ByPromotion {
		d.target = storedStack(ctx, d.api, submitted)
	}

	r.number, r.history.Revisions = submitted.Number, cluster.History{submitted}
	r.unchanged = d.Settled && submitted.Phase.Serves()
	return nil
}

// awaitTurn waits while the leader carries out another revision. It reports whether there was one, and that has ended.
func (r *rollout) awaitTurn(ctx context.Context, refusal error) (ended bool) {
	busy := false
	err := poll.Until(ctx, taskwait.PollInterval, func() (bool, error) {
		h, err := readHistory(ctx, r.plan.api, r.plan.Stack, 0)
		if err != nil || !h.Revisions.Current().Phase.UnderWay() {
			return true, err
		}

		busy = true
		r.printOnce(r.docker.Err(), "Waiting: "+Message(refusal))
		return false, nil
	})
	return busy && err == nil
}

// printOnce prints a line unless this rollout has printed it before, and reports whether this call has printed it.
func (r *rollout) printOnce(w io.Writer, line string) (printed bool) {
	if printed = !r.shown[line]; printed {
		r.shown[line] = true
		r.progress.clear()
		fmt.Fprintln(w, sanitize.Text(line))
	}
	return printed
}

// printNotes says how the object of a step differs from the files, unless the last deploy has said that.
func (r *rollout) printNotes(s skepapi.PlanStep) {
	for _, line := range r.plan.translations(s) {
		if !slices.Contains(r.plan.live.Notes, noteSum(s.Name, line)) {
			fmt.Fprintln(r.docker.Out(), " ", sanitize.Text(line))
		}
	}
}

// show prints what is new in the revision.
func (r *rollout) show() {
	now := r.revision()
	if r.unchanged { // the revision has the warnings of an earlier command
		for _, w := range r.plan.Warnings {
			r.warn(w)
		}
		return
	}

	if now.Waits != "" && !r.quiet {
		r.printOnce(r.docker.Err(), "Waiting for "+now.Waits)
	}
	for _, w := range now.Writes {
		if w.Done {
			r.showWrite(w)
		}
	}
	for _, object := range now.Removed {
		r.printOnce(r.docker.Out(), "Removing "+object)
	}
	for _, w := range now.Warnings {
		r.warn(w)
	}

	if now.Phase.UnderWay() || r.progress.lines > 0 && now.Phase.Serves() {
		r.progress.show(r.services())
	}
}

func (r *rollout) showWrite(w cluster.ServiceWrite) {
	line := map[skepapi.Verb]string{
		skepapi.Create: "Creating service " + w.Name,
		skepapi.Update: "Updating service " + w.Name + " (id: " + w.ID + ")",
		skepapi.Remove: "Removing service " + w.Name,
	}[skepapi.Verb(w.Verb)]
	if r.revision().Cause == cluster.ByRestart {
		line = "Restarting service " + w.Name
	}
	if !r.printOnce(r.docker.Out(), line) {
		return
	}

	at := slices.IndexFunc(r.plan.Steps, func(s skepapi.PlanStep) bool { return s.WritesService() && s.Name == w.Name })
	service := r.plan.Service(w.Name)
	if at < 0 || service == nil {
		return
	}

	s, image := r.plan.Steps[at], service.Spec.TaskTemplate.ContainerSpec.Image
	if r.plan.resolved && s.ImageChanges() && !strings.Contains(image, "@") {
		fmt.Fprintln(r.docker.Err(), sanitize.Text(unpinned(image)))
	}
	// The log of a deploy from git is stored, so it gets only the names of changed fields: values may contain secrets.
	if r.source != nil && r.source.Cloned {
		for _, c := range s.Changes {
			fmt.Fprintln(r.docker.Out(), "  ~", sanitize.Line(c.Field))
		}
	}
	r.printNotes(s)
}

// services returns the state of the services that must serve, as far as the revision has written them or keeps them.
func (r *rollout) services() []skepapi.ServiceProgress {
	now, wanted := r.revision(), &revision.Content{Stack: cmp.Or(r.plan.Want, r.plan.target, &compose.Stack{})}
	return slices.DeleteFunc(slices.Clone(r.history.Services), func(s skepapi.ServiceProgress) bool {
		at := slices.IndexFunc(now.Writes, func(w cluster.ServiceWrite) bool { return w.Name == s.Name })
		if at >= 0 {
			return !now.Writes[at].Done || now.Writes[at].Verb == string(skepapi.Remove)
		}
		return !now.Applied || wanted.Service(s.Name) == nil || slices.Contains(now.Skipped, s.Name)
	})
}
