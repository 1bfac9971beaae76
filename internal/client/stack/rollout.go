package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// rollout submits the revision of a plan, and shows how it is carried out.
type rollout struct {
	*runFlags
	docker  command.Cli
	api     client.APIClient
	plan    *deploy.Plan
	was     *deploy.State
	resumed bool // an earlier try may have made changes

	watcher  *deploy.Watcher
	progress *progress
	writer   *deploy.Writer
	shown    map[string]bool // lines about the progress
	// configID is the id of the revision's config. It is empty if the managers do not judge the deploy.
	configID string
	// written means that all services are written, and skipped are the jobs that did not run.
	written bool
	skipped []string
}

func newRollout(f *runFlags, docker command.Cli, plan *deploy.Plan, have *deploy.State) *rollout {
	r := &rollout{runFlags: f, docker: docker, api: docker.Client(), plan: plan, was: have, shown: map[string]bool{}}
	r.watcher, r.progress, r.writer = deploy.NewWatcher(r.api, plan.Stack.Name, have), newProgress(docker, f.quiet), deploy.NewWriter(have)
	r.writer.API, r.writer.Out, r.writer.Warn, r.writer.Undos = r.api, docker.Out(), f.warn, &f.undos
	return r
}

// errBusy means that the revision had to wait for another deploy, and needs a new plan.
var errBusy = errors.New("other deploys keep changing the stack")

// start creates the networks, secrets and configs, which change nothing that runs, and submits the revision.
func (r *rollout) start(ctx context.Context) (err error) {
	for _, s := range r.plan.Steps {
		if s.Warning != "" {
			r.warn(fmt.Sprintf("%s %s: %s", s.Kind, s.Name, s.Warning))
		}
		if s.Network != nil || s.Payload != nil {
			if err := r.writer.Write(ctx, s); err != nil {
				return err
			}
			r.printNotes(s)
		}
	}
	sub := cluster.Submission{DeployOptions: r.plan.DeployOptions}
	if sub.RegistryAuth, err = r.logins(r.docker, r.plan); err != nil {
		return err
	}
	for _, risk := range r.open(r.plan) {
		r.warn(risk.String())
		// The managers report these risks as a problem, except for a rollback, which is its remedy.
		if risk.OfData() && sub.BackTo == 0 {
			sub.Risks = append(sub.Risks, risk)
		}
	}
	if sub.Revision, err = deploy.RevisionSpec(r.plan.Revision); err != nil { // it is too large to be submitted
		return r.executeLocally(ctx, sub.DeployOptions)
	}
	var d cluster.Deploy
	switch err = rawapi.CallJSON(ctx, r.api, "POST", pathOf(r.plan.Stack.Name, "deploy"), sub, &d); {
	case errdefs.IsNotImplemented(err): // the daemon has authorization plugins
		return r.executeLocally(ctx, sub.DeployOptions)
	case errdefs.IsConflict(err):
		return r.awaitTurn(ctx, err)
	case deploy.Temporary(err): // the revision may have arrived, and then needs the objects that were created for it
		r.undos = nil
	}
	r.configID = d.ConfigID
	return err
}

// awaitTurn waits while the leader writes another revision, and then returns errBusy. If the leader writes none and this
// is not the first try, the conflict has another cause, and awaitTurn returns refusal.
func (r *rollout) awaitTurn(ctx context.Context, refusal error) error {
	result := refusal
	err := deploy.Poll(ctx, func() (bool, error) {
		st, err := statusOf(ctx, r.api, r.plan.Stack.Name)
		if err != nil || !st.Outcome.Pending() || st.Progress.Written {
			return true, err
		}
		result = errBusy
		r.printOnce(r.docker.Err(), "Waiting: "+deploy.Message(refusal))
		return false, nil
	})
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", refusal)
	} else if !r.resumed { // the other deploy may just have ended
		return errBusy
	}
	return result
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
func (r *rollout) printNotes(s deploy.Step) {
	for _, line := range r.plan.Stack.Translations[[2]string{string(s.Kind), s.Name}] {
		if !slices.Contains(r.was.Newest().Notes, noteSum(s.Name, line)) {
			fmt.Fprintln(r.docker.Out(), " ", sanitize.Text(line))
		}
	}
}

// show prints what is new in the progress of the deploy, and sets r.written once the leader has written all services.
func (r *rollout) show(p cluster.DeployProgress) {
	if p.Planned {
		r.written, r.skipped = p.Written, p.Skipped
	}
	if p.Waits != "" && !r.quiet {
		r.printOnce(r.docker.Err(), "Waiting for "+p.Waits)
	}
	for _, w := range p.Writes {
		line := map[deploy.Verb]string{
			deploy.Create: "Creating service " + w.Name,
			deploy.Update: "Updating service " + w.Name + " (id: " + w.ID + ")",
			deploy.Remove: "Removing service " + w.Name,
		}[deploy.Verb(w.Verb)]
		at := slices.IndexFunc(r.plan.Steps, func(s deploy.Step) bool { return s.WritesService() && s.Name == w.Name })
		if !w.Done || !r.printOnce(r.docker.Out(), line) || at < 0 {
			continue
		}
		s := r.plan.Steps[at]
		if image := s.Service.Spec.TaskTemplate.ContainerSpec.Image; r.plan.DigestsResolved && s.ImageChanges() && !strings.Contains(image, "@") {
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
	for _, object := range p.Removed {
		r.printOnce(r.docker.Out(), "Removing "+object)
	}
	for _, w := range p.Warnings {
		r.warn(w)
	}
}

// services returns the names of the services that must serve.
func (r *rollout) services() []string {
	return slices.DeleteFunc(r.plan.ServiceNames(), func(name string) bool { return slices.Contains(r.skipped, name) })
}

// finish waits for the outcome, or with --detach until all services are written. unlimited is ctx without the timeout,
// which does not apply to a watch.
func (r *rollout) finish(ctx, unlimited context.Context) error {
	name, state := r.plan.Stack.Name, "serves"
	d, err := r.await(ctx, cluster.OutcomeDeploying)
	if err == nil && d.Outcome == cluster.OutcomeWatching && !r.quiet && !r.detach {
		r.printOnce(r.docker.Out(), fmt.Sprintf("Stack %s runs, and %s.", name, strings.ReplaceAll(d.Reason, "\n", "; ")))
	}
	for err == nil && d.Outcome.Pending() && !r.detach {
		ctx = unlimited
		d, err = r.await(ctx, d.Outcome)
	}
	if err == nil && !r.detach && d.Outcome != cluster.OutcomeServed {
		state, err = r.awaitUnjudged(ctx)
	}
	if err != nil && !r.quiet { // the stack's ports may stay open, and a file may be the cause
		printSource(r.docker.Err(), r.plan)
	}
	notRolledBack := d.Outcome == cluster.OutcomeFailed && d.RolledBackTo == 0 && d.BackTo == 0
	served := func(earlier deploy.Revision) bool { return earlier.Outcome() == cluster.OutcomeServed }
	switch {
	case err != nil && ctx.Err() != nil:
		fmt.Fprintf(r.docker.Err(), "Stopped waiting. The deploy goes on in the background: see 'skep stack ps %s'.\n", name)
	case err != nil && notRolledBack && slices.ContainsFunc(r.was.Revisions, served) && r.plan.Changes():
		r.warn("the stack stays as this deploy has left it: correct the cause, or run 'skep stack rollback " + name + "'")
	case err == nil && !r.detach && !r.quiet:
		r.summarize(ctx, state, d)
	case err == nil && d.Outcome == cluster.OutcomeServed && d.Reason != "": // the reason may say that a watch came to no verdict
		fmt.Fprintln(r.docker.Err(), d.Reason)
	}
	return err
}
