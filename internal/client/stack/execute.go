package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// The leader cannot carry out a revision that is too large to be stored, nor any if the daemon has authorization plugins,
// which must see each request of the client. The client then runs the executor itself. The managers still judge a revision
// that is stored.

// executeLocally stores the revision and writes its services from this client, in place of the leader.
func (r *rollout) executeLocally(ctx context.Context, o cluster.DeployOptions) error {
	if o.Data {
		return errs.NotImplementedf("--data is not possible while the daemon has authorization plugins")
	}
	e := deploy.Executor{API: r.api, Revision: *r.plan.Revision, Order: cluster.DeployOrder{DeployOptions: o}, Show: r.progress.show}
	// Skip the backup before a migration, since no record of the deploy would name it for a rollback.
	e.Progress.BackedUp = true
	e.Save = func(_ context.Context, p cluster.DeployProgress) error {
		r.show(p)
		return nil
	}
	begin := cluster.DeployReport{Step: cluster.DeployBegin, Watch: deploy.Watched(r.plan.Stack) && o.BackTo == 0 && o.Edit == nil}
	for _, s := range r.plan.Steps {
		if s.Revision != nil {
			if err := r.writer.Write(ctx, s); err != nil {
				return err
			}
			e.Order.New = true
		} else if s.Kind == deploy.KindService && s.Verb != deploy.Keep {
			begin.Changed = append(begin.Changed, s.Name)
		}
		if s.Service != nil {
			begin.Services = append(begin.Services, s.Name)
		}
	}
	ctx, cancel := context.WithCancel(ctx) // ends the renewals
	defer cancel()
	if err := r.announce(ctx, begin); err != nil {
		return err
	}
	err := e.Run(ctx)
	r.show(e.Progress)
	hasBackups := slices.ContainsFunc(r.was.Services, func(s swarm.Service) bool { return s.Spec.Labels[labels.Backup] != "" })
	if e.Progress.Migrates && hasBackups {
		r.warn("no backup was made before the migration, since the managers have not carried out this deploy")
	}
	r.undos = append(r.undos, e.Undos...)
	managersJudge := r.configID != ""
	switch {
	case err == nil && managersJudge:
		_, err = r.report(ctx, cluster.DeployReport{Step: cluster.DeployApplied})
	case deploy.Failed(err) && managersJudge:
		_, reportErr := r.report(ctx, cluster.DeployReport{Step: cluster.DeployBlocked, Reason: deploy.Message(err)})
		err = errors.Join(err, reportErr)
	case err != nil && !deploy.Failed(err) && ctx.Err() != nil:
		err = fmt.Errorf("the deploy ended before all services were written: deploy again to complete it: %w", context.Cause(ctx))
	}
	return err
}

// announce tells the managers that a deploy begins, and renews its lease until ctx ends. It sets r.configID only if the
// managers will judge the deploy.
func (r *rollout) announce(ctx context.Context, begin cluster.DeployReport) error {
	d, err := r.report(ctx, begin)
	if errdefs.IsNotFound(err) { // the revision is too large to be stored
		return nil
	} else if err != nil {
		return err
	}
	r.configID = d.ConfigID
	go func() {
		for poll.Sleep(ctx, cluster.DeployLease/4) == nil {
			_, _ = r.report(ctx, cluster.DeployReport{Step: cluster.DeployRenew}) // the lease outlasts a lost renewal
		}
	}()
	return nil
}

func (r *rollout) report(ctx context.Context, step cluster.DeployReport) (d cluster.Deploy, err error) {
	err = rawapi.CallJSON(ctx, r.api, "POST", "/skep/revisions/"+r.plan.RevisionName+"/deploy", step, &d)
	return d, err
}

// awaitUnjudged waits for a deployment that the managers do not judge, because its revision is not stored or another
// deployment has begun. It returns the state of the stack for the summary, such as "serves", or "" with --quiet.
func (r *rollout) awaitUnjudged(ctx context.Context) (state string, err error) {
	if err := r.watcher.AwaitServing(ctx, r.services(), r.plan.Changes() || r.resumed, r.progress.show); err != nil {
		return "", err
	} else if err := checkSuperseded(ctx, r.api, r.plan, r.was); err != nil || r.quiet {
		return "", err
	}
	return r.writer.CheckSites(ctx, r.plan), nil
}
