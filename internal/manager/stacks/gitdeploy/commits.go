package gitdeploy

import (
	"cmp"
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/stacks"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// deployable returns a copy of a followed stack if a client may choose its commit. rights is nil for all rights.
func deployable(v store.View, stack string, rights *cluster.ClientRights) (*cluster.Stack, error) {
	s, err := followed(v, cluster.StackCall[none]{Stack: stack, Rights: rights})
	switch {
	case err != nil:
		return nil, err
	case s.Seal == nil && rights != nil:
		return nil, errs.Deniedf("the stack %s is not sealed, so its commits are deployed with all rights: ask an admin", s.Name)
	case suspended(v):
		return nil, errSuspended
	}
	return s, nil
}

// wanted returns the commit to deploy when the stack's values change. It skips the runs that ended without a revision,
// except for the newest one if that is held only for missing variables.
func wanted(s *cluster.Stack) string {
	filtered := *s
	filtered.Runs = slices.DeleteFunc(slices.Clone(s.Runs), func(r cluster.GitRun) bool {
		lacksValues := len(r.Held) > 0 && !slices.ContainsFunc(r.Held, func(risk cluster.DeployRisk) bool {
			return risk.Code != cluster.VariableBlank && risk.Code != cluster.VariableEmptied
		})
		return !r.Open() && r.Revision == 0 && !(lacksValues && r.ID == lastRun(s).ID)
	})
	return cmp.Or(filtered.WantedCommit(), s.WantedCommit())
}

// DeployCommit queues a run of a tag, of a commit, or of the commit that should run.
func (a *API) DeployCommit(ctx context.Context, c cluster.StackCall[skepapi.CommitRequest]) (none, error) {
	return calls.Ask(ctx, a.calls, "git.commit", c, a.deployCommit)
}

func (a *API) deployCommit(ctx context.Context, c cluster.StackCall[skepapi.CommitRequest]) (none, error) {
	v, ref, commit := a.calls.Store.View(), strings.TrimPrefix(c.Body.Ref, "refs/tags/"), ""
	s, err := deployable(v, c.Stack, c.Rights)
	if err == nil && c.Body.Ref != "" {
		commit, ref, err = a.resolve(ctx, s, sourceOf(v, s), ref)
	}
	if err != nil {
		return none{}, err
	}
	if isDraft(s) {
		defer a.loop.pollNow(s.Name)
	}
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := deployable(v, c.Stack, c.Rights)
		if err == nil && commit == "" && isDraft(s) { // the request names no commit, so the next poll deploys the branch
			endDraft(s)
		} else if err == nil {
			_, err = queueCommit(v, s, cmp.Or(commit, wanted(s)), ref, a.loop.NewID())
		}
		if err != nil {
			return nil, err
		}
		return []store.Change{store.Stacks.Update(s)}, nil
	})
}

// resolve returns the commit that name stands for: a tag, or a full or abbreviated commit id. tag is empty unless name is
// a tag.
func (a *API) resolve(ctx context.Context, s *cluster.Stack, f *cluster.StackFollow, name string) (commit, tag string, _ error) {
	listCtx, cancel := context.WithTimeout(ctx, scanTime)
	defer cancel()
	found, err := a.loop.list(listCtx, f)
	if err != nil {
		return "", "", errs.Conflictf("the repository cannot be read: %v", err)
	} else if commit := found.Tags[name]; commit != "" && len(name) <= maxName {
		return commit, name, nil
	} else if _, err := hex.DecodeString(name); err == nil && len(name) == 40 { // a full commit id
		return strings.ToLower(name), "", nil
	}
	known := slices.AppendSeq(slices.Collect(maps.Values(found.Commits)), maps.Values(found.Tags))
	for _, r := range s.Runs {
		known = append(known, r.Commit)
	}
	for _, d := range s.Deploys {
		known = append(known, d.Commit)
	}
	commit, err = completeCommit(name, known)
	return commit, "", err
}

// completeCommit returns the one of the known commits whose id begins with name.
func completeCommit(name string, known []string) (string, error) {
	const minAbbreviation = 4 // as in git
	known = slices.DeleteFunc(known, func(commit string) bool { return len(name) < minAbbreviation || !strings.HasPrefix(commit, name) })
	slices.Sort(known)
	switch known = slices.Compact(known); len(known) {
	case 0:
		return "", errs.NotFoundf("%.255q is no tag of the repository, and no commit in the stack's history: give all 40 digits of a commit", name)
	case 1:
		return known[0], nil
	}
	return "", errs.Invalidf("%q is the beginning of %d commits, such as %s and %s: give more digits", name, len(known), known[0], known[1])
}

// queueCommit adds a run of a commit that need not be the head of the branch. tag may be empty.
func queueCommit(v store.View, s *cluster.Stack, commit, tag, id string) (*cluster.GitRun, error) {
	run := cluster.GitRun{ID: id, Commit: commit, Branch: sourceOf(v, s).Branch, Ref: cmp.Or(tag, commit)}
	if s.Preview != nil {
		run.Branch = s.Preview.Branch
	}
	if commit == "" {
		return nil, errs.Conflictf("the stack %s runs no commit: 'skep stack redeploy %[1]s' deploys the newest one", s.Name)
	}
	head := s.Head
	endDraft(s)
	s.Head = head // endDraft may have cleared it, and the next poll would then replace this run
	queue(s, run, time.Now().UTC())
	return lastRun(s), nil
}

// Pause stops or, if the call's body is false, resumes the deploys of a stack's new commits.
func (a *API) Pause(ctx context.Context, c cluster.StackCall[bool]) (none, error) {
	return calls.Ask(ctx, a.calls, "git.pause", c, a.pause)
}

func (a *API) pause(ctx context.Context, c cluster.StackCall[bool]) (none, error) {
	paused := c.Body
	err := a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := deployable(v, c.Stack, c.Rights)
		switch {
		case err != nil:
			return nil, err
		case s.Preview != nil:
			return nil, errs.Conflictf("the stack %s is a preview, and cannot be paused", s.Name)
		case !paused:
			endDraft(s)
		}
		s.Follow = new(*s.Follow)
		s.Follow.Paused = paused
		return []store.Change{store.Stacks.Update(s)}, nil
	})
	if err == nil {
		a.loop.pollNow(c.Stack)
	}
	return none{}, err
}

// Accept runs a held commit again, or else forgets the risks that deploys have taken. The result has the accepted risks,
// and an id only in the first case.
func (a *API) Accept(ctx context.Context, c cluster.StackCall[none]) (cluster.GitRun, error) {
	return calls.Ask(ctx, a.calls, "git.accept", c, a.accept)
}

func (a *API) accept(ctx context.Context, c cluster.StackCall[none]) (result cluster.GitRun, err error) {
	err = stacks.Edit(ctx, a.calls, c.Stack, func(v store.View, s *cluster.Stack) error {
		switch held := len(s.Runs) > 0 && len(lastRun(s).Held) > 0 && sourceOf(v, s) != nil; {
		case !c.Rights.HasStack(s.Name) || !held && len(s.Risks) == 0:
			return errs.NotFoundf("the stack %s has nothing to accept", s.Name)
		case !held:
			result.Accepted, s.Risks = s.Risks, nil
			return nil
		}
		if _, err := deployable(v, s.Name, c.Rights); err != nil {
			return err
		}
		last := *lastRun(s)
		run, err := queueCommit(v, s, last.Commit, last.Ref, a.loop.NewID())
		if err == nil {
			run.Accepted = slices.Concat(last.Accepted, last.Held)
			result = *run
		}
		return err
	})
	return result, err
}
