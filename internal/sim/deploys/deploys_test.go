package deploys

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const watched = labels.UpdateWatch + "=5m"

func TestASiteThatStaysDeadFailsItsDeploy(t *testing.T) {
	for reason, status := range map[string]uint64{"refuses connections": refuses, "gives no answer": hangs, "status 500": 500} {
		simulate(t, "first version/"+reason, func(w *world) {
			w.status.Store(status)
			w.deploy(web("web:2"))

			if r := w.expect(1, cluster.Failed, reason); r.Failure.Code != cluster.FailedCheck || r.Failure.Stays != cluster.StaysFirst {
				w.t.Errorf("the failure is %+v", r.Failure)
			}
			w.runs("web:2")
			if p := w.source.Find(w.View()); len(p) != 1 || !p[0].Is(health.Deploy) || p[0].Undone || p[0].Attempt.IsZero() {
				w.t.Errorf("problems: %+v", p)
			}
		})

		simulate(t, "new route/"+reason, func(w *world) {
			w.deploy(web("web:1"))
			w.status.Store(status)
			moved := web("web:2")
			moved.Labels[labels.HTTPPort] = "81"

			w.submit(moved)
			time.Sleep(10 * time.Second)
			w.elect()
			time.Sleep(55 * time.Second)
			w.expect(2, cluster.Checking, "")

			time.Sleep(15 * time.Second)
			w.expect(2, cluster.Failed, reason)
			w.expect(3, cluster.Served, "")
			w.runs("web:1")
			if p := w.source.Find(w.View()); len(p) != 1 || !p[0].Is(health.Deploy) || !p[0].Undone || p[0].Attempt.IsZero() {
				w.t.Errorf("problems: %+v", p)
			}

			w.status.Store(401)
			w.deploy(moved)
			w.expect(4, cluster.Monitoring, "")
			if p := w.source.Find(w.View()); len(p) > 0 {
				w.t.Errorf("problems outlast a good deploy: %+v", p)
			}
		})
	}
}

func TestUnusualSitesDoNotFailTheirDeploy(t *testing.T) {
	simulate(t, "slow start", func(w *world) {
		w.status.Store(refuses)
		w.submit(web("web:2"))
		time.Sleep(50 * time.Second)
		w.status.Store(404)
		time.Sleep(5 * time.Second)
		w.expect(1, cluster.Served, "answers with status 404")
	})
}

func TestTheRecordFollowsItsStack(t *testing.T) {
	simulate(t, "until it is removed", func(w *world) {
		w.status.Store(500)
		w.deploy(web("web:2"))
		r := w.expect(1, cluster.Failed, "")

		if all, err := w.stacks.List(w.t.Context(), &cluster.ClientRights{Stacks: []string{"blog"}}); err != nil || len(all) > 0 {
			w.t.Errorf("a client of another stack sees %v, %v", all, err)
		}
		if restored, err := w.Freeze().Thaw(); err != nil || store.History(restored.View(), "shop").Newest().Number != 1 {
			w.t.Errorf("a backup lacks the revision: %v", err)
		}

		w.must(nil, w.control.Services.Remove(w.t.Context(), "shop_web"))
		w.must(nil, w.control.Configs.Remove(w.t.Context(), r.ConfigID))
		time.Sleep(time.Second)
		if v := w.View(); len(store.Stacks.List(v))+len(store.Revisions.List(v))+len(w.source.Find(v)) > 0 {
			w.t.Error("the record, its revision or its problem outlasts the stack")
		}
	})
}

func TestABadReleaseIsUndone(t *testing.T) {
	limited := &cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"shop"}}
	for name, rights := range map[string]*cluster.ClientRights{"admin": nil, "limited": limited} {
		simulate(t, name, func(w *world) {
			author := labels.Author + "=" + (&cluster.Author{Name: "ci", ClientRights: *limited}).Label()
			w.rights = rights
			w.deploy(web("web:1"), service("old", "old:1", author), service("api", "api:1"))
			w.perMinute.Store(60)
			w.deploy(web("web:2", watched), service("new", "new:1", author), service("api", "api:2"))
			w.failingPercent.Store(30)
			w.elect()
			time.Sleep(3 * time.Minute)
			w.expect(2, cluster.Failed, "36 of 120 requests failed after the deploy, and 0 of 3600 in the hour before\nthe stack was rolled back to revision 1")
			w.runs("api:1", "old:1", "web:1")
			if p := w.source.Find(w.View()); len(p) != 1 || !p[0].Undone || strings.Contains(p[0].Advice, "stack rollback") {
				w.t.Errorf("problems: %+v", p)
			}
		})
	}
}

func TestWhatAWatchDecides(t *testing.T) {
	const served, failed = cluster.Served, cluster.Failed
	hook := func(_ *world, s *swarm.ServiceSpec) { s.Labels[labels.HookPost] = "migrate" }
	for reason, c := range map[string]struct {
		failing uint64
		phase   cluster.Phase
		prepare func(*world, *swarm.ServiceSpec)
	}{
		"works as well as before": {0, served, func(*world, *swarm.ServiceSpec) {}},
		"too little traffic":      {0, served, func(w *world, _ *swarm.ServiceSpec) { w.perMinute.Store(2) }},
		"a node was failing": {50, served, func(w *world, _ *swarm.ServiceSpec) {
			w.SetNode("b", swarm.NodeStateDown, swarm.NodeAvailabilityActive)
		}},
		"not judged: a node": {50, served, func(w *world, _ *swarm.ServiceSpec) { w.source.Health.Set(health.Path, "a to b", "VXLAN is blocked") }},
		"uses no PostgreSQL": {50, failed, hook},
		"its new volume":     {50, failed, func(_ *world, s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec = volumetest.Mounts("shop_data") }},
		"was rolled back": {50, failed, func(w *world, s *swarm.ServiceSpec) {
			hook(w, s)
			s.UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback}
		}},
	} {
		simulate(t, reason, func(w *world) {
			w.deploy(web("web:1"), service("old", "old:1"))
			w.perMinute.Store(60)
			next := web("web:2", watched)
			c.prepare(w, &next)
			w.deploy(next)
			w.failingPercent.Store(c.failing)
			time.Sleep(6 * time.Minute)

			w.expect(2, c.phase, reason)
			if live := w.history().Live().Number; live == 3 != (reason == "was rolled back") {
				w.t.Errorf("the stack is at revision %d", live)
			}
		})
	}
}

func TestASiteIsWatchedWithoutALabel(t *testing.T) {
	for label, phase := range map[string]cluster.Phase{"team=shop": cluster.Failed, labels.UpdateWatch + "=off": cluster.Served} {
		simulate(t, label, func(w *world) {
			w.deploy(web("web:1"))
			w.perMinute.Store(60)
			w.deploy(web("web:2", label))
			w.failingPercent.Store(30)
			time.Sleep(4 * time.Minute)

			if w.expect(2, phase, "").Awaited {
				w.t.Error("the command waits for the watch")
			}
		})
	}
}

func TestAServiceUpdateEndsTheWatch(t *testing.T) {
	simulate(t, "and is not undone", func(w *world) {
		w.deploy(web("web:1", watched))
		w.perMinute.Store(60)
		w.deploy(web("web:2", watched))

		w.update(web("web:3", watched), control.ServiceOptions{})
		w.failingPercent.Store(30)
		time.Sleep(4 * time.Minute)

		w.expect(2, cluster.Served, "its monitoring has ended with a change of service shop_web")
		w.runs("web:3")
	})
}

func TestARollbackByHandFailsTheWatch(t *testing.T) {
	simulate(t, "of one service", func(w *world) {
		w.deploy(web("web:1"))
		w.perMinute.Store(60)
		w.deploy(web("web:2", watched))
		w.update(web("web:2", watched), control.ServiceOptions{Rollback: "previous"})
		time.Sleep(time.Minute)
		w.expect(2, cluster.Failed, "rolled back while it was monitored")
	})
}

func TestAReleaseIsNotUndoneAgainstItsSeal(t *testing.T) {
	simulate(t, "a network", func(w *world) {
		w.deploy(web("web:1"))
		fits := web("web:2", watched)
		fits.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "shop_net"}}
		w.must(w.control.Networks.Create(w.t.Context(), network.CreateRequest{
			Name: "shop_net", Driver: "overlay", Labels: map[string]string{cluster.LabelStack: "shop"},
		}))
		w.perMinute.Store(60)
		w.deploy(fits)
		record := *store.Stacks.Get(w.View(), "shop")
		record.Seal = &cluster.Seal{Memory: 1 << 30, NanoCPUs: 1e9, SealLists: cluster.SealLists{HostNames: []string{"shop.test"}, Images: []string{"web:1", "web:2"}}}
		w.Write(store.Stacks.Update(&record))
		w.failingPercent.Store(30)
		time.Sleep(4 * time.Minute)
		w.expect(2, cluster.Failed, "the rollback to revision 1 failed too: failed to update service shop_web: the stack shop is sealed")
	})
}

func TestAWatchFailsWithoutServerErrors(t *testing.T) {
	for reason, spoil := range map[string]func(*world){
		"took five seconds or more":   func(w *world) { w.slow.Store(true) },
		"got a page after the deploy": func(w *world) { w.lost.Store(true) },
		"keeps failing":               func(w *world) { w.source.Health.Set(health.Replicas, "shop_web", "a replica keeps failing") },
		"redirects in a loop": func(w *world) { // in the last seconds of the watch
			time.Sleep(290 * time.Second)
			w.source.Health.Set(health.Site, "shop_web", "it redirects in a loop")
		},
	} {
		simulate(t, reason, func(w *world) {
			w.deploy(web("web:1"))
			w.perMinute.Store(60)
			w.deploy(web("web:2", watched))
			spoil(w)
			time.Sleep(4 * time.Minute)
			w.expect(2, cluster.Failed, reason)
			w.runs("web:1")
		})
	}
}

func TestAWatchOutlastsAnOldOrShortProblem(t *testing.T) {
	simulate(t, "without visitors", func(w *world) {
		w.deploy(web("web:1"))
		w.source.Health.Set(health.Replicas, "shop_web", "a replica waits")
		w.deploy(web("web:2", watched))
		w.source.Health.Set(health.Site, "shop_web", "a burst")
		time.Sleep(time.Minute)
		w.source.Health.Clear(health.Site, "shop_web")
		w.expect(2, cluster.Monitoring, "")
		time.Sleep(5 * time.Minute)
		w.expect(2, cluster.Served, "had no problem")
	})
}
