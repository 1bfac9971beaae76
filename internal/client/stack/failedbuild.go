package stack

import (
	"cmp"
	"context"
	"errors"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// buildError is the failure of the build of a service.
type buildError struct {
	error
	stack, service string
}

func (e buildError) Unwrap() error { return e.error }

// asBuildError returns the error of a build as a buildError, unless the build was refused or interrupted.
func asBuildError(ctx context.Context, stack string, s *compose.Service, err error) error {
	refused := errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err)
	interrupted := ctx.Err() != nil || client.IsErrConnectionFailed(err) || rawapi.IsNoAnswer(err)
	if refused || interrupted {
		return err
	}

	return buildError{error: err, stack: stack, service: s.Spec.Name}
}

// recordFailedBuild adds the revision of a deploy by hand if its error is a buildError, and prints that as the format
// says. It returns the error of the command.
func (f *runFlags) recordFailedBuild(ctx context.Context, api client.APIClient, err error) error {
	build, failed := errors.AsType[buildError](err)
	if !failed {
		return err
	}

	var answer skepapi.Plan
	s := skepapi.Submission{Cause: cluster.ByHand, FailedBuild: build.service}
	if recordErr := rawapi.CallJSON(ctx, api, "POST", pathOf(build.stack, "revisions"), s, &answer); recordErr != nil {
		f.warn("the failed build is not in the stack's history: " + Message(recordErr))
		return notWorking(Message(err))
	}

	if r := answer.Revision; r != nil && r.Failure != nil {
		r.Failure.Output = Message(build) // the managers do not get it, since it may have values
	}

	return cmp.Or(f.printResult(answer.Revision), notWorking(Message(err)))
}
