package gitdeploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/git/forge"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// world is a leader with a repository. A job takes ten seconds, unless its commit is "stuck".
type world struct {
	*Loop
	t    *testing.T
	stop func()

	mu       sync.Mutex
	branches map[string]string // nil while the forge is down
	jobs     []string          // their commits, "survey:COMMIT" or "remove"
	skipped  []string          // the commits of the statuses that say so
}

func simulate(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		w := &world{t: t, stop: func() {}, branches: map[string]string{"main": "a"}}
		w.Loop = &Loop{Store: store.New(), Propose: w.propose, NewID: ident.New, List: w.listBranches, RunJob: w.job, Health: health.New(log), Log: log,
			SendStatus: w.receiveStatus}
		w.write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format, Converted: store.Format}))
		w.follow("shop")
		w.elect()
		defer func() { w.stop() }()
		w.expect("a")
		test(w)
	})
}

func (w *world) propose(_ context.Context, changes ...store.Change) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.Store.Apply(w.Store.View().Index()+1, store.Entry{Changes: changes})
}

func (w *world) write(c store.Change) {
	if err := w.propose(w.t.Context(), c); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) listBranches(context.Context, cluster.GitAccess) (git.Branches, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.branches == nil {
		return git.Branches{}, errors.New("down")
	}
	return git.Branches{Commits: maps.Clone(w.branches), Default: "main"}, nil
}

// receiveStatus refuses the statuses of runs.
func (w *world) receiveStatus(_ context.Context, _ *cluster.StackFollow, s forge.Status) error {
	if s.State != forge.OverLimit {
		return errors.New("refused")
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.skipped = append(w.skipped, s.Commit)
	return nil
}

func (w *world) job(ctx context.Context, job cluster.StackJob, log io.Writer, report func(cluster.JobReport)) error {
	if job.Remove {
		job.Commit = "remove"
	}
	w.mu.Lock()
	if job.SurveyOnly {
		w.jobs = append(w.jobs, "survey:"+job.Commit)
	} else {
		w.jobs = append(w.jobs, job.Commit)
	}
	w.mu.Unlock()
	if fmt.Fprint(log, strings.Repeat("x", 2*maxLog)); job.Commit == "stuck" {
		<-ctx.Done()
	}
	if !reconcile.Sleep(ctx, 10*time.Second) {
		return ctx.Err()
	}
	if job.Commit == "killed" {
		return errors.New("out of memory")
	}
	r := cluster.JobReport{Ended: true}
	if _, err := w.listBranches(ctx, job.Access); err != nil || job.Commit == "bad" || job.Commit == "outage" {
		r.Err, r.Unreachable = "failure", job.Commit != "bad"
		r.Obstacles = []cluster.Obstacle{{Text: r.Err, Needs: cluster.NeedsSite}}
	}
	if r.Err == "" && !job.Remove && !job.SurveyOnly {
		w.submit(job.Stack, nil)
	}
	report(r)
	return nil
}

// submit does what the leader does with the commit that is being built, if there is one. It serves if failure is nil.
func (w *world) submit(stack string, failure *cluster.Failure) {
	building := store.History(w.Store.View(), stack).Find(func(r *cluster.Revision) bool { return r.Phase == cluster.Building })
	if building.Number == 0 {
		return
	}

	w.editBuild(w.t.Context(), stack, building.Build.ID, func(r *cluster.Revision, now time.Time) {
		r.ConfigID, r.Applied = r.Commit.ID, true
		if failure != nil {
			r.Fail(*failure, now)
		} else {
			r.Enter(cluster.Served, now)
		}
	})
}

func (w *world) history() cluster.History { return store.History(w.Store.View(), "shop") }

func (w *world) follow(name string) {
	w.write(store.Stacks.Create(&cluster.Stack{Name: name, Seal: &cluster.Seal{Memory: 1 << 30, NanoCPUs: 1e9}, Follow: &cluster.StackFollow{
		Token: "token", FollowSpec: cluster.FollowSpec{URL: "https://gitea.test/shop", Previews: cluster.PreviewSpec{
			Branches: []string{"f/*"}, Domain: "preview.test", Login: "editor", Limit: 2, Memory: 1 << 30,
		}},
	}}))
}

func (w *world) elect() {
	w.stop()
	ctx, cancel := context.WithCancel(w.t.Context())
	var loop sync.WaitGroup
	loop.Go(func() { w.Run(ctx) })
	w.stop = func() { cancel(); loop.Wait() }
}

// push sets all branches, each as NAME=COMMIT, and calls the webhook.
func (w *world) push(branches string) {
	w.mu.Lock()
	w.branches = map[string]string{}
	for pair := range strings.FieldsSeq(branches) {
		name, commit, _ := strings.Cut(pair, "=")
		w.branches[name] = commit
	}
	if branches == "down" {
		w.branches = nil
	}
	w.mu.Unlock()
	w.pollNow("shop")
	time.Sleep(3 * time.Second)
}

// expect checks the jobs since the last call, after five more minutes.
func (w *world) expect(jobs string) {
	w.t.Helper()
	time.Sleep(5 * time.Minute)
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := strings.Join(w.jobs, " "); got != jobs {
		w.t.Errorf("want the jobs %q, got %q", jobs, got)
	}
	w.jobs = nil
}

func (w *world) reports(kind health.Kind, words string) {
	w.t.Helper()
	if got := w.Health.Details(kind)["shop"]; !strings.Contains(got, words) || (got == "") != (words == "") {
		w.t.Errorf("want %q in the condition %s, got %q", words, kind, got)
	}
}

func TestEachCommitRunsOnce(t *testing.T) {
	simulate(t, func(w *world) {
		w.reports(health.CommitStatus, "refused")
		w.reports(health.Commit, "")
		w.push("main=bad")
		w.expect("bad")
		index := w.Store.View().Index()
		w.elect()
		if w.expect(""); w.Store.View().Index() != index {
			t.Error("polls without news write to the log")
		}
		w.reports(health.Commit, "failure")
		w.push("main=a")
		w.expect("a")
		w.reports(health.Commit, "")
	})
}

func TestTheNewestCommitWins(t *testing.T) {
	simulate(t, func(w *world) {
		const commits = "stuck 1 2 3 4 5 6 7 8 9 10 11"
		for commit := range strings.FieldsSeq(commits) {
			w.push("main=" + commit)
		}
		w.expect(commits)
		runs, logs := w.history(), store.RunLogs.List(w.Store.View())
		if len(runs) != 13 || runs[0].Commit.ID != "a" || runs[11].Phase != cluster.Superseded || runs[12].Phase != cluster.Served {
			t.Errorf("runs: %+v", runs)
		}
		if len(logs) != maxLogs || len(logs[0].Text) != maxLog {
			t.Errorf("%d logs of %d bytes", len(logs), len(logs[0].Text))
		}
	})
}

func TestARunEndsAlthoughItHangsOrLosesItsLeaders(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=stuck")
		time.Sleep(jobTime)
		w.reports(health.Commit, "did not end")
	})
	simulate(t, func(w *world) {
		w.push("main=stuck")
		for range maxAttempts {
			w.expect("stuck")
			w.elect()
		}
		w.expect("")
		w.reports(health.Commit, "the leader was lost")
	})
}

func TestACommitHasTheOutcomeOfItsDeployAlthoughItsJobDies(t *testing.T) {
	for outcome, condition := range map[cluster.Phase]string{"": "out of memory", cluster.Served: "", cluster.Failed: "it crashes"} {
		simulate(t, func(w *world) {
			w.push("main=killed")
			switch outcome {
			case cluster.Served:
				w.submit("shop", nil)
			case cluster.Failed:
				w.submit("shop", &cluster.Failure{Code: cluster.FailedStart, Detail: "it crashes"})
			}
			w.expect("killed")
			w.reports(health.Commit, condition)
		})
	}
}

func TestACommitWhoseRegistryFailsIsRepeatedWithAGrowingPause(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=outage")
		w.expect("outage outage outage")
		time.Sleep(time.Hour)
		w.expect("outage outage outage outage outage") // after pauses of 2, 4, 8, 16 and 32 minutes
		w.reports(health.Commit, "failure")
		if runs := w.history(); len(runs) != 3 {
			t.Errorf("the repetitions fill the history: %+v", runs)
		}
	})
}

func TestHangingBuildsDoNotBlockOtherStacks(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=stuck")
		w.follow("blog")
		w.follow("wiki")
		time.Sleep(2 * time.Minute)
		w.expect("stuck stuck stuck")
	})
}

func TestAPushedBranchDisplacesOnlyAPreviewThatNeverWorked(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=a f/1=bad f/2=p f/3=old")
		w.expect("bad p")
		w.push("main=a f/1=bad f/2=p f/3=old f/4=new")
		w.push("main=a f/1=bad f/2=p f/3=old f/4=new f/5=waits")
		time.Sleep(5 * time.Minute)
		for branch, want := range map[string]bool{"f/1": false, "f/2": true, "f/3": false, "f/4": true, "f/5": false} {
			if got := store.Stacks.Get(w.Store.View(), cluster.PreviewName("shop", branch)) != nil; got != want {
				t.Errorf("%s has a preview: %t", branch, got)
			}
		}
	})
}

func TestACommitIsDeployedWhenItsForgeIsBack(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=b")
		w.push("down")
		w.expect("b")
		w.push("main=b")
		w.expect("b")
		w.reports(health.Commit, "")
	})
}

func TestOnlyAGoodAnswerRemovesAPreview(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=a f/x/1=p f/x/2=p f/y/1=waits other=never")
		w.expect("p p")
		for answer, reason := range map[string]string{"down": "down", "": "empty", "trunk=b": "no branch"} {
			w.push(answer)
			w.expect("")
			w.reports(health.Repository, reason)
		}
		w.push("main=a f/x/2=p")
		w.expect("remove")
		w.push("main=a f/x/2=p f/y/1=waits")
		w.expect("waits")
	})
}

func TestPreviewsDoNotDelayProduction(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=a f/1=stuck f/2=stuck")
		w.push("main=b f/1=stuck f/2=stuck")
		w.expect("stuck b")
	})
}

func TestAPreviewTakesOverNoStack(t *testing.T) {
	simulate(t, func(w *world) {
		w.write(store.LocalVolumes.Create(&cluster.LocalVolume{Name: cluster.PreviewName("shop", "f/1") + "_data", Copies: []cluster.VolumeCopy{{}}}))
		w.write(store.Stacks.Create(&cluster.Stack{Name: cluster.PreviewName("shop", "f/2")}))
		w.push("main=b f/1=p f/2=p")
		w.expect("b")
	})
}

func TestUnfollowingLetsADeployEndButNoBuild(t *testing.T) {
	for submitted, want := range map[bool]cluster.Phase{true: cluster.Starting, false: cluster.Superseded} {
		simulate(t, func(w *world) {
			w.push("main=bad")
			if submitted {
				w.editBuild(w.t.Context(), "shop", w.history().Newest().Build.ID, func(r *cluster.Revision, now time.Time) {
					r.ConfigID = "content"
					r.Enter(cluster.Starting, now)
				})
			}
			w.edit(w.t.Context(), "shop", func(_ store.View, s *cluster.Stack) []store.Change {
				s.Follow = nil
				return []store.Change{store.Stacks.Update(s)}
			})

			w.expect("bad")
			if r := w.history().Newest(); r.Phase != want || !r.Build.Ended {
				t.Errorf("want %s, got %+v", want, r)
			}
		})
	}
}

func TestOnlyTheCodeOfAFailureRepeatsACommit(t *testing.T) {
	for code, jobs := range map[cluster.FailureCode]string{cluster.FailedUnreachable: "b b", cluster.FailedStart: "b"} {
		simulate(t, func(w *world) {
			w.push("main=b")
			w.submit("shop", &cluster.Failure{Code: code, Detail: "service fetcher: connection refused"})
			w.expect(jobs)
		})
	}
}
