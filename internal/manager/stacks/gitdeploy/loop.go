package gitdeploy

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/git/forge"
	"github.com/skep-dev/skep/internal/manager/stacks/revisions"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	pollEvery   = time.Minute
	minPollGap  = time.Second // however often a webhook is called
	requestTime = 30 * time.Second
	serverPolls = 4 // at a time; sshd refuses more than ten logins at once
	statusTries = 3
)

// RunJob runs a job on this host, and stops it when ctx ends. It calls report with each of the job's reports.
type RunJob func(ctx context.Context, job cluster.StackJob, log io.Writer, report func(cluster.JobReport)) error

// Loop polls repositories, runs jobs and sends commit statuses.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	// List and SendStatus are those of the packages git and forge.
	List       func(context.Context, cluster.GitAccess) (git.Branches, error)
	SendStatus func(context.Context, *cluster.StackFollow, forge.Status) error
	RunJob     RunJob
	Health     *health.Board
	Log        *slog.Logger

	elected time.Time
	wakes   sync.Map // a chan none that asks for a poll, by stack
	servers sync.Map // a chan none with an item for each running poll, by HOST:PORT
	logs    sync.Map // the *logTail of each running job, by run
}

// Run runs the loop until ctx ends or this manager stops leading.
func (l *Loop) Run(ctx context.Context) error {
	l.elected = time.Now()
	workers := reconcile.NewWorkers()
	defer workers.Close()
	defer l.report(nil)
	return reconcile.Loop{
		Name: "gitdeploy", Store: l.Store, Kinds: []store.Kind{store.KindStack, store.KindCluster}, Wake: workers.Ended, Propose: l.Propose, Log: l.Log,
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v := l.Store.View()
			if suspended(v) {
				return nil, time.Time{}
			}
			workers.Sync(ctx, l.work(v))
			l.report(store.Stacks.List(v))
			return plan(v, now)
		},
	}.Run(ctx)
}

func (l *Loop) report(all []*cluster.Stack) {
	for kind, details := range conditionsOf(l.Store.View(), all) {
		l.Health.Replace(kind, details)
	}
}

// work returns the goroutines that should run. A stack has one job at a time.
func (l *Loop) work(v store.View) map[string]func(context.Context) {
	work := map[string]func(context.Context){}
	for _, s := range store.Stacks.List(v) {
		if s.Follow != nil {
			work["poll "+s.Name+" "+s.Follow.Changed.String()] = func(ctx context.Context) { l.keepPolling(ctx, s.Name, s.Follow) }
		}
		if r := withJob(store.History(v, s.Name)); r != nil {
			work["job "+s.Name] = func(ctx context.Context) { l.build(ctx, s.Name, r.Build.ID) }
		} else if s.Removing {
			work["job "+s.Name] = func(ctx context.Context) { l.remove(ctx, s.Name) }
		} else if needsSurvey(s) {
			work["job "+s.Name] = func(ctx context.Context) { l.survey(ctx, s) }
		}
		if unreported(v, s) != nil {
			work["status "+s.Name] = func(ctx context.Context) { l.sendStatus(ctx, s.Name) }
		}
	}
	return work
}

func channelIn(all *sync.Map, key string, capacity int) chan none {
	c, _ := all.LoadOrStore(key, make(chan none, capacity))
	return c.(chan none)
}

// pollNow ends the wait for the next poll of a stack's source.
func (l *Loop) pollNow(name string) {
	if s := store.Stacks.Get(l.Store.View(), name); s != nil && s.Preview != nil {
		name = s.Preview.Of
	}
	select {
	case channelIn(&l.wakes, name, 1) <- none{}:
	default:
	}
}

func (l *Loop) keepPolling(ctx context.Context, stack string, f *cluster.StackFollow) {
	var before map[string]string
	var senders sync.WaitGroup // a slow forge must not delay the next poll
	defer senders.Wait()
	for ctx.Err() == nil {
		p := poll{before: before, newID: l.NewID, fits: func(c store.Change) error { return seal.Check(l.Store, []store.Change{c}) }}
		p.Branches, p.err = l.list(ctx, f)
		if p.now = time.Now().UTC(); p.err == nil {
			before = p.Commits
		}
		var old *cluster.StackFollow
		written := l.edit(ctx, stack, func(v store.View, s *cluster.Stack) []store.Change {
			if s.Follow == nil || !s.Follow.Changed.Equal(f.Changed) {
				return nil
			}
			old = s.Follow
			return p.plan(v, s.Name)
		})
		if now := l.source(stack); written && now != nil && forge.Kind(now) != "" {
			senders.Go(func() {
				for _, branch := range p.newlyOverLimit(old, now) {
					l.sendOverLimit(ctx, stack, branch, now.OverLimit[branch])
				}
			})
		}
		if reconcile.Sleep(ctx, minPollGap) {
			select {
			case <-channelIn(&l.wakes, stack, 1):
			case <-time.After(pollEvery - minPollGap):
			case <-ctx.Done():
			}
		}
	}
}

// source returns the git source that a stack has now, or nil.
func (l *Loop) source(stack string) *cluster.StackFollow {
	v := l.Store.View()
	return sourceOf(v, store.Stacks.Get(v, stack))
}

func (l *Loop) list(ctx context.Context, f *cluster.StackFollow) (git.Branches, error) {
	u, _ := git.ParseURL(f.URL) // checked when it was stored
	running := channelIn(&l.servers, u.Server(), serverPolls)
	select {
	case running <- none{}:
		defer func() { <-running }()
	case <-ctx.Done():
	}
	ctx, cancel := context.WithTimeoutCause(ctx, requestTime, errors.New("the server does not answer"))
	defer cancel()
	return l.List(ctx, f.Access())
}

// edit writes the changes that f returns for a copy of a stack, and reports whether that worked.
func (l *Loop) edit(ctx context.Context, stack string, f func(store.View, *cluster.Stack) []store.Change) (written bool) {
	err := reconcile.Edit(ctx, l.Store, l.Propose, func(v store.View) (changes []store.Change, _ error) {
		if s := store.Stacks.Get(v, stack); s != nil {
			changes = f(v, new(*s))
		}
		written = len(changes) > 0
		return changes, nil
	})
	if err != nil && reconcile.Sleep(ctx, time.Second) { // the work starts again as soon as it returns
		l.Log.Warn("cannot write the record of a stack", "stack", stack, "err", err)
	}
	return written && err == nil
}

// editBuild lets f change the revision of a build, and writes it with other changes. It reports whether it has written.
func (l *Loop) editBuild(ctx context.Context, stack, id string, f func(*cluster.Revision, time.Time), with ...store.Change) bool {
	return l.edit(ctx, stack, func(v store.View, _ *cluster.Stack) []store.Change {
		ledger := revisions.NewLedger(time.Now(), v, stack)
		r := withBuild(ledger.History, id)
		if r.Number == 0 {
			return nil
		}

		f(ledger.Edit(r.Number), ledger.Now)
		return append(ledger.Changes(), with...)
	})
}

// unreported returns the oldest of the last commits whose state the forge has yet to get, or nil. s may be nil.
func unreported(v store.View, s *cluster.Stack) *cluster.Revision {
	if f := sourceOf(v, s); f == nil || f.Draft || forge.Kind(f) == "" {
		return nil
	}

	for _, r := range lastCommits(store.History(v, s.Name)) {
		if r.Build.Reported != string(forge.StateOf(r)) {
			return r
		}
	}

	return nil
}

func (l *Loop) sendStatus(ctx context.Context, stack string) {
	v := l.Store.View()
	s := store.Stacks.Get(v, stack)
	r := unreported(v, s)
	if r == nil {
		return
	}

	status := forge.Status{Stack: stack, Commit: r.Commit.ID, Branch: r.Commit.Branch, State: forge.StateOf(r), Link: siteOf(v, s)}
	failure := ""
	if err := retryStatus(ctx, func(ctx context.Context) error { return l.SendStatus(ctx, sourceOf(v, s), status) }); err != nil {
		failure = cleanLine(err.Error(), 500)
	}

	l.editBuild(ctx, stack, r.Build.ID, func(r *cluster.Revision, _ time.Time) {
		r.Build.Reported, r.Build.StatusErr = string(status.State), failure
	})
}

// sendOverLimit tells the forge that a commit has no preview because of the limit. The status has the name that the preview
// would have, so that the statuses of a later preview replace it.
func (l *Loop) sendOverLimit(ctx context.Context, stack, branch, commit string) {
	status := forge.Status{Stack: cluster.PreviewName(stack, branch), Commit: commit, Branch: branch, State: forge.OverLimit}
	err := retryStatus(ctx, func(ctx context.Context) error {
		if f := l.source(stack); f != nil && f.OverLimit[branch] == commit {
			return l.SendStatus(ctx, f, status)
		}
		return nil // the commit is no longer over the limit
	})
	if err != nil && ctx.Err() == nil {
		l.Log.Warn("cannot send a commit status", "stack", stack, "commit", commit, "err", err)
	}
}

// retryStatus calls send until it succeeds, up to statusTries times with a growing pause, and returns its last error.
func retryStatus(ctx context.Context, send func(context.Context) error) (err error) {
	for try := 0; try < statusTries && reconcile.Sleep(ctx, time.Duration(try)*5*time.Second); try++ {
		sendCtx, cancel := context.WithTimeout(ctx, requestTime)
		err = send(sendCtx)
		if cancel(); err == nil {
			break
		}
	}
	return err
}
