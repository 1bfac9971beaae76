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
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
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

// DeployCommit queues the revision of a tag, of a commit, or of the commit that should run.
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
		if _, err := deployable(v, c.Stack, c.Rights); err != nil {
			return nil, err
		}

		l := revisions.NewLedger(time.Now(), v, c.Stack)
		if commit == "" && isDraft(l.Stack) { // the request names no commit, so the next poll deploys the branch
			endDraft(l.Stack)
			l.Stack.AskedBy = c.Who
			return l.Changes(), nil
		}

		r := cluster.Revision{Cause: cluster.ByCommit, Who: c.Who, Build: &cluster.Build{ID: a.loop.NewID()}}
		r.Build.Rebuild = c.Body.Rebuild
		if commit == "" && stacks.ValuesChanged(v, l.Stack) {
			r.Cause = cluster.ByValues
		}
		r.Commit = cluster.Commit{ID: cmp.Or(commit, l.History.WantedCommit()), Branch: sourceOf(v, l.Stack).Branch}
		r.Commit.Ref = cmp.Or(ref, r.Commit.ID)
		if l.Stack.Preview != nil {
			r.Commit.Branch = l.Stack.Preview.Branch
		}
		if r.Commit.ID == "" {
			return nil, errs.Conflictf("the stack %s runs no commit: 'skep stack redeploy %[1]s' deploys the newest one", c.Stack)
		}

		head := l.Stack.Head
		endDraft(l.Stack)
		l.Stack.Head = head // endDraft may have cleared it, and the next poll would then replace this commit
		l.QueueCommit(r)

		return l.Changes(), nil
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
	for _, r := range store.History(a.calls.Store.View(), s.Name) {
		known = append(known, r.Commit.ID)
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
		case !paused && s.IsRemoved(): // the next poll brings it back
			s.Head, s.AskedBy = "", c.Who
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
