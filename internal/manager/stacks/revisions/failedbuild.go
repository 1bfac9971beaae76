package revisions

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// addFailedBuild stores the revision of a deploy by hand whose build has failed. It has no text of the build, which may
// quote values that readers of the history must not see.
func (a *API) addFailedBuild(ctx context.Context, c submission) (skepapi.Plan, error) {
	answer := skepapi.Plan{Stack: c.Stack}
	if !c.Rights.HasStack(c.Stack) {
		return answer, errs.Deniedf("the stack %s is outside of your part of the swarm", c.Stack)
	}

	service := sanitize.Line(c.Body.FailedBuild)
	failure := cluster.Failure{Code: cluster.FailedBuild, Service: service}
	failure.Detail = "the image of service " + service + " could not be built"

	err := a.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		l := NewLedger(time.Now(), v, c.Stack)
		if l.Stack.Ending() {
			return nil, l.Stack.ErrRemoving()
		}

		r := l.Add(cluster.Revision{Cause: cluster.ByHand, Who: c.Who, Failure: &failure}, cluster.Failed)
		answer.Revision = r.ShownTo(c.Rights)
		l.postpone(awaitsTurn)

		return l.Changes(), nil
	})

	return answer, err
}

// checkFailedBuild returns an error if the submission of a failed build asks for more than its record.
func checkFailedBuild(s skepapi.Submission) error {
	deploys := s.Cause != cluster.ByHand || s.Content != nil || s.DryRun
	if deploys || len(s.FailedBuild) > maxName {
		return errs.Invalidf("a failed build names a service, is by hand, has no content and is no dry run")
	}

	return nil
}
