package alerts

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// fail adds a failed revision of the stack shop and its undo, and reports it as the leader does.
func (w *world) fail(cause cluster.Cause, code cluster.FailureCode, undo cluster.Phase) {
	number := store.History(w.View(), "shop").Newest().Number + 1
	r := cluster.Revision{
		Stack: "shop", Cause: cause, ConfigID: "content", Applied: true, Migrates: true, RolledBackBy: number + 1,
		Failure: &cluster.Failure{Code: code},
	}
	if cause == cluster.ByCommit {
		r.Build = &cluster.Build{ID: w.NewID()}
		w.source.Health.Set(health.Commit, "shop", fmt.Sprint("revision ", number))
	} else {
		w.source.Health.Clear(health.Commit, "shop")
	}

	w.AddRevision(r, cluster.Failed)
	w.AddRevision(cluster.Revision{Stack: "shop", Cause: cluster.ByAutoRollback, RollsBack: number, BackTo: 1, Applied: true}, undo)
	w.source.Health.Set(health.Deploy, "shop", fmt.Sprint("revision ", number))
}

func TestAnAlertThatWasHeldBackHasThePresentReason(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.Write(store.Mutes.Create(&cluster.Mute{ID: "mute", Until: time.Now().Add(time.Hour)}))
		w.source.Health.Set(health.Deploy, "shop", "it is being rolled back")
		time.Sleep(10 * time.Minute)
		w.source.Health.Set(health.Deploy, "shop", "the rollback has failed")
		time.Sleep(time.Hour)

		if m := w.expect("all", "firing deploy shop")[0]; m.Reason != "the rollback has failed" {
			t.Errorf("the reason is %q", m.Reason)
		}
	})
}

func TestANewLeaderSendsNoEarlierFailureInPlaceOfTheLatest(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.fail(cluster.ByCommit, cluster.FailedStart, cluster.Served)
		time.Sleep(10 * time.Minute)
		w.expect("all", "firing commit shop")

		// The alert of the deploy outlasts that of the commit, which has stood for it.
		w.source.Health.Clear(health.Commit, "shop")
		w.changeLeader()
		time.Sleep(time.Minute)
		w.fail(cluster.ByHand, cluster.FailedStart, cluster.Starting)
		time.Sleep(10 * time.Minute)

		if m := w.expect("all", "resolved commit shop", "firing deploy shop")[1]; m.Reason != "revision 3" {
			t.Errorf("the reason is %q", m.Reason)
		}
	})
}

func TestAFailureSoonAfterAnUnreportedOneIsSentOnce(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.fail(cluster.ByHand, cluster.FailedStart, cluster.Starting)
		time.Sleep(30 * time.Second)
		w.fail(cluster.ByHand, cluster.FailedStart, cluster.Served)
		time.Sleep(10 * time.Minute)

		w.expect("all", "firing deploy shop")
	})
}

func TestEachFailedRevisionIsOneMessage(t *testing.T) {
	for _, cause := range []cluster.Cause{cluster.ByHand, cluster.ByCommit} {
		simulate(t, 1, func(w *world) {
			problem := map[cluster.Cause]string{cluster.ByHand: "deploy shop", cluster.ByCommit: "commit shop"}[cause]
			for earlier := range 3 {
				w.AddRevision(cluster.Revision{
					Stack: "shop", Cause: cause, ConfigID: "content", Applied: true, Writes: []cluster.ServiceWrite{{Name: "shop_db"}},
				}, cluster.Starting)

				s := *w.View().Service("shop_db")
				s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, StartedAt: new(time.Now())}
				w.Write(store.Services.Update(&s))
				time.Sleep(30 * time.Second) // another service is still being written

				r := *store.History(w.View(), "shop").Newest()
				r.Fail(cluster.Failure{Code: cluster.FailedStart}, time.Now())
				if cause == cluster.ByCommit {
					r.Build = &cluster.Build{ID: w.NewID()}
					w.source.Health.Set(health.Commit, "shop", "it has failed")
				}
				w.Write(store.Revisions.Update(&r))
				w.source.Health.Set(health.Deploy, "shop", "it has failed")
				time.Sleep(5 * time.Minute)

				w.expect("all", nextFailure(problem, earlier)...)
			}
		})
	}
}

func TestACancelIsSentOnlyIfItsUndoFails(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.fail(cluster.ByCommit, cluster.FailedCancelled, cluster.Served)
		time.Sleep(10 * time.Minute)
		w.expect("all")

		w.fail(cluster.ByCommit, cluster.FailedCancelled, cluster.Failed)
		time.Sleep(10 * time.Minute)
		if m := w.expect("all", "firing commit shop")[0]; strings.Contains(m.Advice, "Push a correction") {
			t.Errorf("the advice is %q", m.Advice)
		}
	})
}
