package alerts

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// push adds the ended revision of a commit to the stack shop, and lets some time pass.
func (w *world) push(outcome cluster.Phase, then time.Duration) {
	r := cluster.Revision{Stack: "shop", Cause: cluster.ByCommit, Build: &cluster.Build{ID: w.NewID()}}
	if outcome == cluster.Failed {
		r.Failure = &cluster.Failure{Code: cluster.FailedBuild}
	}
	w.AddRevision(r, outcome)

	if outcome == cluster.Failed {
		w.source.Health.Set(health.Commit, "shop", "it has failed")
	} else {
		w.source.Health.Clear(health.Commit, "shop")
	}
	time.Sleep(then)
}

// nextFailure returns the messages that a webhook gets for a failure after so many earlier ones.
func nextFailure(problem string, earlier int) []string {
	if earlier == 0 {
		return []string{"firing " + problem}
	}

	return []string{"replaced " + problem, "firing " + problem}
}

// expectAge fails the test unless the list has one problem, which began so long ago.
func (w *world) expectAge(want time.Duration) {
	w.t.Helper()
	if all := w.source.List(time.Now(), w.View()); len(all) != 1 || time.Since(all[0].Since) != want {
		w.t.Errorf("%s: %+v, want one problem of the age %v", time.Now().UTC(), all, want)
	}
}

func TestEachFailedCommitIsSentAndTheLastIsResolvedSoon(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.Write(store.Receivers.Create(&cluster.Receiver{ID: "chat", ReceiverSpec: cluster.ReceiverSpec{Name: "chat", Type: cluster.ReceiverSlack}}))

		for earlier := range 4 {
			w.push(cluster.Failed, 25*time.Second)
			w.push(cluster.Served, time.Minute)
			w.expect("all", nextFailure("commit shop", earlier)...)
			w.expect("chat", "firing commit shop")
		}
		time.Sleep(90 * time.Second)
		w.expect("all", "resolved commit shop")
		w.expect("chat", "resolved commit shop")
	})
}

func TestAFailedCommitListsNoConsequenceOfAnEarlierOne(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.source.Health.Set(health.Deploy, "shop", "the migration has failed")
		w.push(cluster.Failed, time.Minute)
		if m := w.expect("all", "firing commit shop")[0]; len(m.Affected) != 1 {
			t.Errorf("the first message lists %q", m.Affected)
		}
		w.source.Health.Clear(health.Deploy, "shop")
		w.push(cluster.Failed, time.Minute)
		if m := w.expect("all", nextFailure("commit shop", 1)...)[1]; len(m.Affected) > 0 {
			t.Errorf("the second message lists %q", m.Affected)
		}
	})
}

func TestTheAgeOfAProblemIsThatOfItsLatestFault(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.push(cluster.Failed, time.Minute)
		w.push(cluster.Failed, time.Second)
		w.expectAge(time.Second)
		w.push(cluster.Served, time.Hour)

		w.setNode("a", swarm.NodeStateDown, "heartbeat failure")
		time.Sleep(10 * time.Minute)
		w.setNode("a", swarm.NodeStateReady, "")
		time.Sleep(time.Minute)
		w.setNode("a", swarm.NodeStateDown, "heartbeat failure")
		time.Sleep(time.Second)
		w.expectAge(time.Second)
	})
}

func TestAFailedCommitAndItsDeployAreOneMessageAfterAnEarlierFailure(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.push(cluster.Failed, 10*time.Minute)
		w.expect("all", "firing commit shop")
		w.source.Health.Set(health.Deploy, "shop", "the migration has failed")
		time.Sleep(10 * time.Second) // the run ends with the rollback
		w.push(cluster.Failed, time.Minute)
		if m := w.expect("all", nextFailure("commit shop", 1)...)[1]; len(m.Affected) != 1 {
			t.Errorf("the message lists %q", m.Affected)
		}
	})
}
