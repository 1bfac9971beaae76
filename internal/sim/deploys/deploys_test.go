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
		simulate(t, reason, func(w *world) {
			w.deploy(web("web:1"))
			w.status.Store(status)
			w.deploy(web("web:2"))
			w.elect()
			time.Sleep(55 * time.Second)
			w.expect(2, cluster.OutcomeDeploying, "")
			time.Sleep(15 * time.Second)
			if s := w.expect(2, cluster.OutcomeFailed, reason); s.LastGood != 1 {
				w.t.Errorf("the last good revision is %d", s.LastGood)
			}
			if p := w.source.Find(w.View()); len(p) != 1 || !p[0].Is(health.Deploy) || p[0].Undone || p[0].Attempt.IsZero() {
				w.t.Errorf("problems: %+v", p)
			}
			w.status.Store(401)
			w.deploy(web("web:3"))
			if w.expect(3, cluster.OutcomeServed, ""); len(w.source.Find(w.View())) > 0 {
				w.t.Error("the problem outlasts a good deploy")
			}
		})
	}
}

func TestUnusualSitesDoNotFailTheirDeploy(t *testing.T) {
	simulate(t, "slow start", func(w *world) {
		w.status.Store(refuses)
		w.deploy(web("web:1"))
		time.Sleep(50 * time.Second)
		w.status.Store(404)
		time.Sleep(5 * time.Second)
		w.expect(1, cluster.OutcomeServed, "")
	})
}

func TestTheRecordFollowsItsStack(t *testing.T) {
	simulate(t, "with a client that dies", func(w *world) {
		revision := w.begin(web("web:1"))
		time.Sleep(2 * cluster.DeployLease)
		w.expect(1, cluster.OutcomeUnfinished, "its client stopped")
		if all, err := w.stacks.List(w.t.Context(), &cluster.ClientRights{Stacks: []string{"blog"}}); err != nil || len(all) > 0 {
			w.t.Errorf("a client of another stack sees %v, %v", all, err)
		}
		if restored, err := w.Freeze().Thaw(); err != nil || store.Stacks.Get(restored.View(), "shop").Last().Revision != 1 {
			w.t.Errorf("a backup lacks the record: %v", err)
		}
		w.must(nil, w.control.Configs.Remove(w.t.Context(), revision))
		if time.Sleep(time.Second); len(store.Stacks.List(w.View()))+len(w.source.Find(w.View())) > 0 {
			w.t.Error("the record or its problem outlasts the stack")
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
			w.expect(2, cluster.OutcomeFailed, "36 of 120 requests failed after the deploy, and 0 of 3600 in the hour before\nthe stack was rolled back to revision 1")
			w.runs("api:1", "old:1", "web:1")
			if p := w.source.Find(w.View()); len(p) != 1 || !p[0].Undone || strings.Contains(p[0].Advice, "stack rollback") {
				w.t.Errorf("problems: %+v", p)
			}
		})
	}
}

func TestWhatAWatchDecides(t *testing.T) {
	const served, failed = cluster.OutcomeServed, cluster.OutcomeFailed
	hook := func(_ *world, s *swarm.ServiceSpec) { s.Labels[labels.HookPost] = "migrate" }
	for reason, c := range map[string]struct {
		failing uint64
		outcome cluster.Outcome
		prepare func(*world, *swarm.ServiceSpec)
	}{
		"passed its watch":   {0, served, func(*world, *swarm.ServiceSpec) {}},
		"too little traffic": {0, served, func(w *world, _ *swarm.ServiceSpec) { w.perMinute.Store(2) }},
		"a node was failing": {50, served, func(w *world, _ *swarm.ServiceSpec) {
			w.SetNode("b", swarm.NodeStateDown, swarm.NodeAvailabilityActive)
		}},
		"not judged: a node":     {50, served, func(w *world, _ *swarm.ServiceSpec) { w.source.Health.Set(health.Path, "a to b", "VXLAN is blocked") }},
		"may have migrated data": {50, failed, hook},
		"its new volume":         {50, failed, func(_ *world, s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec = volumetest.Mounts("shop_data") }},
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
			if s := w.expect(2, c.outcome, reason); s.Revision == 3 != (reason == "was rolled back") {
				w.t.Errorf("the stack is at revision %d", s.Revision)
			}
		})
	}
}

func TestAWatchIsRefusedOutsideADeploy(t *testing.T) {
	simulate(t, "create and update", func(w *world) {
		refused := func(spec swarm.ServiceSpec) {
			w.t.Helper()
			if err := w.write(spec); err == nil || !strings.Contains(err.Error(), labels.UpdateWatch) {
				w.t.Errorf("got %v", err)
			}
		}
		refused(web("web:1", watched))
		w.deploy(web("web:1", watched))
		w.deploy(web("web:2", watched))
		refused(web("web:3", watched))
		restarted := web("web:2", watched)
		restarted.TaskTemplate.ForceUpdate++
		w.must(nil, w.write(restarted))
	})
}

func TestARollbackByHandFailsTheWatch(t *testing.T) {
	simulate(t, "of one service", func(w *world) {
		w.deploy(web("web:1"))
		w.perMinute.Store(60)
		w.deploy(web("web:2", watched))
		s := w.View().ServiceByName("shop_web")
		w.must(w.control.Services.Update(w.t.Context(), s.ID, s.Version, *s.Spec, control.ServiceOptions{Rollback: "previous"}))
		time.Sleep(time.Minute)
		w.expect(2, cluster.OutcomeFailed, "rolled back during the watch")
	})
}

func TestAReleaseIsNotUndoneAgainstItsSeal(t *testing.T) {
	simulate(t, "a network", func(w *world) {
		fits := web("web:2", watched)
		fits.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "shop_net"}}
		w.must(w.control.Networks.Create(w.t.Context(), network.CreateRequest{
			Name: "shop_net", Driver: "overlay", Labels: map[string]string{cluster.LabelStack: "shop"},
		}))
		w.deploy(web("web:1"))
		w.perMinute.Store(60)
		w.deploy(fits)
		record := *store.Stacks.Get(w.View(), "shop")
		record.Seal = &cluster.Seal{Memory: 1 << 30, NanoCPUs: 1e9, SealLists: cluster.SealLists{HostNames: []string{"shop.test"}, Images: []string{"web:1", "web:2"}}}
		w.Write(store.Stacks.Update(&record))
		w.failingPercent.Store(30)
		time.Sleep(4 * time.Minute)
		w.expect(2, cluster.OutcomeFailed, "the rollback to revision 1 failed too: service shop_web: the stack shop is sealed")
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
			w.expect(2, cluster.OutcomeFailed, reason)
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
		w.expect(2, cluster.OutcomeWatching, "")
		time.Sleep(5 * time.Minute)
		w.expect(2, cluster.OutcomeServed, "had no problem")
	})
}
