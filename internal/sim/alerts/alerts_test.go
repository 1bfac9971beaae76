package alerts

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestOnlyReceiversWithLogsGetThem(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.addReceiver("shop", "shop")
		w.crashLoop("shop_db", 4*time.Minute)
		m := w.expect("all", "firing replicas shop_db")[0]
		if len(m.Log) != 1 || !strings.HasPrefix(m.Log[0], "panic in t") || !strings.Contains(m.Reason, "exit 3") {
			t.Errorf("with logs: %+v", m)
		}
		if m := w.expect("shop", "firing replicas shop_db")[0]; m.Log != nil {
			t.Errorf("without logs: %q", m.Log)
		}
	})
}

func TestAMuteDelaysAnAlert(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.Write(store.Mutes.Create(&cluster.Mute{ID: "m", Stack: "shop", Until: time.Now().Add(time.Hour)}))
		w.crashLoop("shop_db", 10*time.Minute)
		w.crashLoop("web", 10*time.Minute)
		w.crashLoop("shop_db", 30*time.Minute)
		w.expect("all", both("replicas web")...)
		w.crashLoop("shop_db", 20*time.Minute)
		w.expect("all", "firing replicas shop_db")
	})
}

func TestAServiceThatOutlastsTheLossOfItsNodeIsReported(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.setNode("b", swarm.NodeStateDown, "heartbeat failure")
		w.replace("shop_db", cluster.StateShutdown, "")
		time.Sleep(time.Hour)
		w.expect("all", "firing node b")
		w.crashLoop("web", 10*time.Minute) // it is not taken for an effect of the old loss
		time.Sleep(time.Hour)
		w.expect("all", both("replicas web")...)
		w.setNode("b", swarm.NodeStateReady, "")
		time.Sleep(time.Hour)
		w.expect("all", "resolved node b", "firing replicas shop_db")
	})
}

func TestAProblemThatKeepsReturningGetsFewMessages(t *testing.T) {
	simulate(t, 1, func(w *world) {
		for range 30 {
			w.outage("heartbeat failure", 3*time.Minute)
			time.Sleep(7 * time.Minute)
		}
		time.Sleep(2 * time.Hour)
		pair := both("node b")
		w.expect("all", append(append(pair, pair...), pair...)...)
	})
}

func TestNodesThatAreDownOnPurposeAreNoProblem(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.setNode("a", swarm.NodeStateDown, cluster.NodeLeft)
		w.SetNode("b", swarm.NodeStateDown, swarm.NodeAvailabilityDrain)
		time.Sleep(day)
		w.expect("all")
	})
}

func TestAReceiverThatHangsDelaysNoOtherAndLosesNothing(t *testing.T) {
	simulate(t, 1, func(w *world) {
		var mended atomic.Bool
		w.answer = func(ctx context.Context, receiver string) error {
			if receiver != "dead" || mended.Load() {
				return nil
			}
			select {
			case <-time.After(20 * time.Minute):
			case <-ctx.Done():
			}
			return errors.New("no answer")
		}
		w.addReceiver("dead")
		n := *w.View().Node("a")
		n.Disk.Warning = "95 % is used"
		w.Write(store.Nodes.Update(&n))
		time.Sleep(3 * time.Minute)
		w.expect("all", "firing disk a")
		n = *w.View().Node("a")
		n.Disk.Warning = ""
		w.Write(store.Nodes.Update(&n))
		time.Sleep(day)
		w.expect("all", "resolved disk a", "firing receiver dead")
		mended.Store(true)
		time.Sleep(time.Hour)
		w.expect("dead", both("disk a")...)
		w.expect("all", "resolved receiver dead")
	})
}

func TestHeartbeatsComeAtTheirInterval(t *testing.T) {
	simulate(t, 1, func(w *world) {
		spec := cluster.ReceiverSpec{Name: "pulse", Type: cluster.ReceiverHeartbeat, Every: time.Minute}
		w.Write(store.Receivers.Create(&cluster.Receiver{ID: "pulse", ReceiverSpec: spec}))
		w.crashLoop("web", 10*time.Minute-time.Second)
		w.Write(store.Receivers.Delete(store.Receivers.Get(w.View(), "pulse")))
		time.Sleep(time.Hour)
		if n := len(w.got["pulse"]); n != 10 && n != 11 {
			t.Errorf("%d heartbeats in ten minutes", n)
		}
	})
}

func TestAManagerWithoutALeaderSaysSoAcrossARestart(t *testing.T) {
	simulate(t, 1, func(w *world) {
		var saved *cluster.Alert
		run := func(leader bool, d time.Duration) {
			ctx, cancel := context.WithTimeout(w.t.Context(), d)
			defer cancel()
			_ = (&notify.Leaderless{
				HasLeader: func() (bool, int) { return leader, 3 }, View: func() (store.View, error) { return w.View(), nil },
				DiskError: func() error { return errors.New("no space left") },
				Alert:     saved, Save: func(a *cluster.Alert) { saved = a }, NewID: w.NewID,
				Sender: &notify.Sender{Manager: "a", Send: w.receive}, Log: slog.New(slog.DiscardHandler),
			}).Run(ctx)
		}
		w.addReceiver("shop", "shop")
		run(false, time.Minute)
		w.expect("all")
		run(false, time.Hour)
		run(false, time.Hour)
		if m := w.expect("all", "firing no-leader a")[0]; !strings.Contains(m.Reason, "no space left") {
			t.Errorf("the reason is %q", m.Reason)
		}
		run(true, time.Hour)
		w.expect("all", "resolved no-leader a")
		if w.expect("shop"); saved != nil {
			t.Errorf("the alert is kept: %+v", saved)
		}
	})
}

func TestAFailureElsewhereIsNotTakenForTheLossOfANode(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.setNode("b", swarm.NodeStateDown, "heartbeat failure")
		w.crashLoop("web", 10*time.Minute)
		if m := w.expect("all", "firing node b", "firing replicas web")[0]; m.Affected != nil {
			t.Errorf("the node's message names %q", m.Affected)
		}
	})
}

func TestEachRollbackIsSent(t *testing.T) {
	simulate(t, 1, func(w *world) {
		for earlier := range 2 {
			for _, state := range []swarm.UpdateState{swarm.UpdateStateUpdating, swarm.UpdateStateRollbackCompleted} {
				s := *w.View().Service("web")
				s.Update = &swarm.UpdateStatus{State: state, StartedAt: new(time.Now())}
				w.Write(store.Services.Update(&s))
				time.Sleep(20 * time.Second)
			}
			time.Sleep(10 * time.Minute)
			w.expect("all", nextFailure("update web", earlier)...)
		}
		time.Sleep(2 * day)
		w.expect("all", "resolved update web")
	})
}

func TestARollbackIsNotTakenForTheLossOfANode(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.replace("web", cluster.StateFailed, "b")
		s := *w.View().Service("web")
		s.Update = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackCompleted, StartedAt: new(time.Now())}
		w.Write(store.Services.Update(&s))
		time.Sleep(4 * time.Second)
		w.setNode("b", swarm.NodeStateDown, "heartbeat failure")
		time.Sleep(time.Minute)
		w.expect("all", "firing update web")
	})
}

func TestAFailedDeployIsNotResolvedDuringAnOutageThatNobodyKnowsOf(t *testing.T) {
	for _, newLeader := range []bool{false, true} {
		simulate(t, 1, func(w *world) {
			s := w.addSite("shop_web", 1)
			w.source.Health.Set(health.Deploy, "shop", "the migration has failed")
			time.Sleep(10 * time.Minute)
			w.source.Health.Clear(health.Deploy, "shop")
			if newLeader {
				w.changeLeader()
			}
			time.Sleep(time.Minute)
			s.failFor(90 * time.Second)
			w.expect("all", "firing deploy shop")
			s.failFor(2 * time.Minute)
			w.expect("all", "firing site shop_web", "resolved deploy shop")
		})
	}
}
