// Package gitdeploy deploys the commits of stacks that follow git, keeps their previews, and removes stacks that have
// expired or are purged. The leader only lists branches. A job with the stack's rights reads the repository, builds and
// submits a revision.
package gitdeploy

import (
	"cmp"
	"context"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// API implements the calls on one manager. An exported method asks the leader if necessary, and an unexported one does
// the work there. All are safe for concurrent use.
type API struct {
	calls *calls.Table
	loop  *Loop
}

// New adds the calls to the table of a manager.
func New(t *calls.Table, loop *Loop) *API {
	return calls.Add(t, func(t *calls.Table) *API {
		a := &API{t, loop}
		calls.Register(t, "git.list", calls.Reads, a.list)
		calls.Register(t, "git.follow", calls.Writes, a.follow)
		calls.Register(t, "git.draft", calls.Writes, a.draft)
		calls.Register(t, "git.unfollow", calls.Writes, a.unfollow)
		calls.Register(t, "git.poll", calls.LeaderOnly, a.poll)
		calls.Register(t, "git.redeploy", calls.Writes, a.redeploy)
		calls.Register(t, "git.commit", calls.Writes, a.deployCommit)
		calls.Register(t, "git.pause", calls.Writes, a.pause)
		calls.Register(t, "git.log", calls.ReadsObserved, a.log)
		return a
	})
}

type none = struct{}

// visible reports whether a client has a stack, or the one that it is a preview of. rights is nil for all rights.
func visible(rights *cluster.ClientRights, s *cluster.Stack) bool {
	return rights.HasStack(s.Name) || s.Preview != nil && rights.HasStack(s.Preview.Of)
}

// sourceOf returns the git source of a stack or of its preview, or nil.
func sourceOf(v store.View, s *cluster.Stack) *cluster.StackFollow {
	if s != nil && s.Preview != nil {
		s = store.Stacks.Get(v, s.Preview.Of)
	}
	return cmp.Or(s, &cluster.Stack{}).Follow
}

// followed returns a copy of a client's stack that has a git source.
func followed(v store.View, c cluster.StackCall[none]) (*cluster.Stack, error) {
	s := store.Stacks.Get(v, c.Stack)
	if sourceOf(v, s) == nil || !visible(c.Rights, s) || s.Ending() {
		return nil, errs.NotFoundf("the stack %.255s follows no repository", c.Stack)
	}
	return new(*s), nil
}

// List lists the stacks that have a git source or runs.
func (a *API) List(ctx context.Context, c cluster.StackCall[none]) ([]skepapi.GitStatus, error) {
	return calls.Ask(ctx, a.calls, "git.list", c, a.list)
}

func (a *API) list(_ context.Context, c cluster.StackCall[none]) ([]skepapi.GitStatus, error) {
	v, all := a.calls.Store.View(), []skepapi.GitStatus{}
	for _, s := range store.Stacks.List(v) {
		if visible(c.Rights, s) && (s.Follow != nil || len(store.History(v, s.Name).Commits()) > 0) {
			all = append(all, statusOf(v, s, c.Rights))
		}
	}
	return all, nil
}

// Poll has the leader ask the repository of a stack now. A draft is then read again.
func (a *API) Poll(ctx context.Context, c cluster.StackCall[none]) (none, error) {
	return calls.Ask(ctx, a.calls, "git.poll", c, a.poll)
}

func (a *API) poll(ctx context.Context, c cluster.StackCall[none]) (none, error) {
	s, err := followed(a.calls.Store.View(), c)
	if err == nil && isDraft(s) {
		err = a.dropSurvey(ctx, c)
	}
	if err == nil {
		a.loop.pollNow(s.Name)
	}
	return none{}, err
}

// Redeploy has the leader ask the repository now, and deploy its commit even if that is not new.
func (a *API) Redeploy(ctx context.Context, c cluster.StackCall[skepapi.RedeployRequest]) (none, error) {
	return calls.Ask(ctx, a.calls, "git.redeploy", c, a.redeploy)
}

func (a *API) redeploy(ctx context.Context, c cluster.StackCall[skepapi.RedeployRequest]) (none, error) {
	err := a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := deployable(v, c.Stack, c.Rights)
		if err != nil {
			return nil, err
		}
		endDraft(s)
		s.Head, s.AskedBy = "", c.Who
		s.Rebuild = s.Rebuild || c.Body.Rebuild
		if s.Follow != nil {
			s.Follow = new(*s.Follow)
			s.Follow.Polled = false
			s.Follow.Paused = s.Follow.Paused && !s.IsRemoved()
		}
		return []store.Change{store.Stacks.Update(s)}, nil
	})
	if err != nil {
		return none{}, err
	}
	return a.poll(ctx, cluster.StackCall[none]{Stack: c.Stack, Rights: c.Rights, Client: c.Client, Who: c.Who})
}

// Log returns the output of the build whose id is the call's body.
func (a *API) Log(ctx context.Context, c cluster.StackCall[string]) (cluster.RunLog, error) {
	return calls.Ask(ctx, a.calls, "git.log", c, a.log)
}

func (a *API) log(_ context.Context, c cluster.StackCall[string]) (cluster.RunLog, error) {
	live, runs := a.loop.logs.Load(c.Body) // before the view: a log is stored before it is dropped here
	v := a.calls.Store.View()
	s := store.Stacks.Get(v, c.Stack)
	if s == nil || !visible(c.Rights, s) || withBuild(store.History(v, c.Stack), c.Body).Number == 0 {
		return cluster.RunLog{}, errs.NotFoundf("the stack %.255s has no run %.64s", c.Stack, c.Body)
	} else if runs {
		return *live.(*logTail).snapshot(), nil
	}
	return showLog(*cmp.Or(store.RunLogs.Get(v, c.Body), &cluster.RunLog{ID: c.Body}), c.Rights)
}

// withBuild returns the revision whose build has an id, or a zero one. Its number may change until it is submitted.
func withBuild(h cluster.History, id string) *cluster.Revision {
	return h.Find(func(r *cluster.Revision) bool { return r.Build != nil && r.Build.ID == id })
}
