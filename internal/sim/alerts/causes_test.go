package alerts

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// nodeReports has a node report a condition of each kind.
func (w *world) nodeReports(node string, kinds ...health.Kind) {
	var all []health.Condition
	for i, kind := range kinds {
		all = append(all, health.Condition{Kind: kind, About: strings.Repeat("x", i+1), Detail: "why"})
	}
	w.reports.Put(node, all, time.Now())
}

func TestEachConditionOfANodeIsSentUnlessTheTableSaysWhyNot(t *testing.T) {
	simulate(t, 1, func(w *world) {
		for _, r := range health.Rules() {
			if r.Scope != health.Host {
				continue
			}
			w.nodeReports("b", r.Kind, r.Kind)
			time.Sleep(r.Delay.Of(health.DefaultDelay) + time.Minute)
			w.nodeReports("b")
			if time.Sleep(10*time.Minute + r.Detection); r.Silent != "" {
				w.expect("all")
			} else {
				w.expect("all", both(r.Kind.Alert()+" b")...)
			}
		}
	})
}

func TestAServiceThatFailsAlikeOnSeveralNodesIsOneMessage(t *testing.T) {
	simulate(t, 1, func(w *world) {
		for _, node := range []string{"a", "b"} {
			w.replace("web", cluster.StateFailed, node)
			w.reports.Put(node, []health.Condition{{Kind: health.TaskLogStalled, About: "web", Detail: "syslog"}}, time.Now())
			time.Sleep(10 * time.Second)
		}
		time.Sleep(10 * time.Minute)
		w.expect("all", "firing task-log-stalled web")
	})
}

func TestAServiceThatFailsOnOneNodeAfterAnotherIsOneMessage(t *testing.T) {
	for _, kind := range []health.Kind{health.TaskMemory, health.SealRefused} {
		simulate(t, 1, func(w *world) {
			for _, node := range []string{"a", "b", "a"} {
				for range 10 { // the tasks on the other node leave the history
					w.replace("web", cluster.StateFailed, node)
					w.reports.Put(node, []health.Condition{{Kind: kind, About: "web", Detail: "a process"}}, time.Now())
					time.Sleep(time.Hour)
				}
			}
			w.expect("all", "firing "+string(kind)+" web")
		})
	}
}

func TestACauseThatIsFoundLateIsTheOnlyMessageAndDoesNotDelayIt(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.addReceiver("shop", "shop")
		time.AfterFunc(90*time.Second, func() { w.nodeReports("a", health.LogRefused, health.DiskReadOnly) })
		w.crashLoop("shop_db", 3*time.Minute)
		if m := w.expect("all", "firing disk-read-only a")[0]; len(m.Affected) != 2 {
			t.Errorf("it lists %q", m.Affected)
		}
		w.expect("shop", "firing replicas shop_db") // it does not get the messages about nodes
	})
}

func TestAnOldOrUnrelatedProblemHidesNoOutage(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.nodeReports("b", health.DiskFull)
		w.crashLoop("web", 10*time.Minute) // on node a
		w.expect("all", "firing disk b", "firing replicas web")
		time.Sleep(time.Hour)
		w.nodeReports("a", health.DiskFull)
		time.Sleep(time.Hour)
		w.crashLoop("shop_db", 10*time.Minute)
		w.expect("all", "resolved replicas web", "firing disk a", "firing replicas shop_db")
	})
}

// failFor has all requests of a site fail.
func (s site) failFor(d time.Duration) {
	for range d / time.Second {
		s.get(1, "/", time.Second, 500)
	}
}

func TestOnlyAServiceThatASiteMayNeedExplainsItsOutage(t *testing.T) {
	for _, c := range []struct {
		env, muted string
		want       []string
	}{
		{"DB=db", "shop_db", []string{"firing site shop_web", "firing replicas shop_other"}},
		{"DB=other", "shop_db", []string{"firing replicas shop_other"}},
		{"URL=http://api", "shop_db", []string{"firing replicas shop_other"}},
		{"DB=other", "shop_other", []string{"firing site shop_web"}},
	} {
		simulate(t, 1, func(w *world) {
			s := w.addSite("shop_web", 1)
			w.AddService("shop_api", 0, nil)
			for name, env := range map[string]string{"shop_web": c.env, "shop_api": "DB=other"} {
				service := *w.View().Service(name)
				service.Spec = new(*service.Spec)
				service.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Env: []string{env}}
				w.Write(store.Services.Update(&service))
			}
			w.Write(store.Mutes.Create(&cluster.Mute{ID: "m", ServiceID: c.muted, Until: time.Now().Add(day)}))
			w.AddService("shop_other", 1, []string{"shop_data"})
			go w.crashLoop("shop_other", 4*time.Minute)
			s.failFor(5 * time.Minute)
			w.expect("all", c.want...)
		})
	}
}

func TestAReceiverOfAStackGetsOneMessageForALostNode(t *testing.T) {
	simulate(t, 1, func(w *world) {
		w.addReceiver("shop", "shop")
		s := w.addSite("shop_web", 1)
		go w.outage("heartbeat failure", 3*time.Minute)
		s.failFor(4 * time.Minute)
		if m := w.expect("shop", "firing replicas shop_db")[0]; len(m.Affected) != 1 {
			t.Errorf("it lists %q", m.Affected)
		}
	})
}

func TestASiteGetsTimeToRecoverAfterARollback(t *testing.T) {
	simulate(t, 1, func(w *world) {
		c := *w.View().Cluster()
		c.Spec = &swarm.Spec{Annotations: swarm.Annotations{Labels: map[string]string{labels.AlertAfter: "15s"}}}
		w.Write(store.PutCluster(&c))
		s := w.addSite("shop_web", 1)
		w.AddRevision(cluster.Revision{Stack: "shop", Applied: true}, cluster.Served)
		w.AddRevision(cluster.Revision{Stack: "shop", Applied: true, Order: &cluster.Order{Fallback: 1}}, cluster.Monitoring)
		s.failFor(90 * time.Second)

		failed := *store.History(w.View(), "shop").Newest()
		failed.RolledBackBy = 3
		failed.Fail(cluster.Failure{Code: cluster.FailedRegression}, time.Now())
		w.source.Health.Set(health.Deploy, "shop", "its site fails")
		w.Write(store.Revisions.Update(&failed))
		w.AddRevision(cluster.Revision{Stack: "shop", Cause: cluster.ByAutoRollback, BackTo: 1, Applied: true}, cluster.Served)
		s.failFor(30 * time.Second)
		w.expect("all", "firing deploy shop")
		s.failFor(time.Minute) // the rollback has not helped
		w.expect("all", "firing site shop_web")
	})
}

func TestAServiceThatARollbackHoldsIsAnOutage(t *testing.T) {
	simulate(t, 1, func(w *world) {
		hold := func(reason string) {
			s := *w.View().Service("shop_db")
			s.Hold = reason
			w.Write(store.Services.Update(&s))
			time.Sleep(5 * time.Minute)
		}

		hold("its data is being restored")
		if m := w.expect("all", "firing replicas shop_db")[0]; !strings.Contains(m.Reason, "being restored") || !strings.Contains(m.Advice, "stack history shop") {
			t.Errorf("the message is %+v", m)
		}

		hold("")
		w.expect("all", "resolved replicas shop_db")
	})
}
