package problems

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestAFailingSiteNamesTheDeployBeforeIt(t *testing.T) {
	w := volumetest.New(t, "a")
	began := time.Now()
	r := &cluster.Revision{Stack: "shop", Number: 2, Applied: true, Changes: "web: environment.GONE, environment.KEY", Migrates: true}
	r.Enter(cluster.Waiting, began)
	r.Enter(cluster.Served, began.Add(time.Minute))

	if got := precedingDeploy(w.View(), cluster.History{{Number: 1, Phase: cluster.Failed}, r}, began); got != "" {
		t.Errorf("the first revision that was built: %s", got)
	}

	s := cluster.History{{Number: 1, Applied: true}, r}
	const want = "3m0s after the start of the deploy of revision 2. That deploy has these changes: web: environment.GONE, environment.KEY. It has a migration"
	if got := precedingDeploy(w.View(), s, began.Add(3*time.Minute)); !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	r.Migrates = false
	if got := precedingDeploy(w.View(), s, began); !strings.Contains(got, "skep stack rollback") {
		t.Errorf("without a migration: %s", got)
	}
	for _, after := range []time.Duration{-time.Minute, 2 * time.Hour} {
		if got := precedingDeploy(w.View(), s, began.Add(after)); got != "" {
			t.Errorf("after %v: %s", after, got)
		}
	}
	lost := *w.View().Nodes()[0]
	lost.Status = cluster.NodeStatus{State: swarm.NodeStateDown, Since: began.Add(2 * time.Minute)}
	w.Write(store.Nodes.Update(&lost))
	if got := precedingDeploy(w.View(), s, began.Add(3*time.Minute)); got != "" {
		t.Errorf("after the loss of a node: %s", got)
	}
}

func TestTheAdviceForAFailedDeployFollowsItsUndo(t *testing.T) {
	for undo, want := range map[cluster.Phase]string{
		cluster.Starting: "needs no further rollback", cluster.Served: "needs no further rollback", cluster.Failed: "The rollback has failed",
	} {
		p := Found{ProblemStatus: Describe(health.Condition{Kind: health.Deploy}, "shop")}
		p.setRevision(cluster.History{
			{Number: 2, Phase: cluster.Failed, Applied: true, Failure: &cluster.Failure{}, RolledBackBy: 3},
			{Number: 3, Phase: undo, Cause: cluster.ByAutoRollback, BackTo: 1},
		})

		if !strings.Contains(p.Advice, want) || p.Undone == (undo == cluster.Failed) || (p.Delay > 0) != (undo == cluster.Starting) {
			t.Errorf("the undo is %s: %+v", undo, p)
		}
	}
}

func TestACommitThatHasServedIsNotCalledUndeployed(t *testing.T) {
	for phase, want := range map[cluster.Phase]string{cluster.Starting: "was not deployed", cluster.Monitoring: "was rolled back"} {
		r := &cluster.Revision{Number: 2, Cause: cluster.ByCommit, Applied: true, RolledBackBy: 3}
		r.Enter(phase, time.Now())
		r.Fail(cluster.Failure{}, time.Now())

		p := Found{ProblemStatus: Describe(health.Condition{Kind: health.Commit}, "shop")}
		p.setRevision(cluster.History{r, {Number: 3, Phase: cluster.Served, Cause: cluster.ByAutoRollback, BackTo: 1}})
		if !strings.HasSuffix(p.Title, want) {
			t.Errorf("it has failed while %s: %q", phase, p.Title)
		}
	}
}
