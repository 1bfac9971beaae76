package revisions

import (
	"maps"
	"slices"
	"sync"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// facts gathers what the leader knows of r, which must not be changed.
func (d *driver) facts(l *Ledger, r *cluster.Revision) facts {
	f := facts{
		refusal: d.refusal, since: d.since, traffic: d.traffic(l, r),
		state: sync.OnceValue(func() *plan.State { return d.API.stateFor(l, r) }),
	}
	if config := store.Configs.Get(l.View, r.ConfigID); config != nil {
		f.content = d.API.contents.get(config)
	}

	if r.Phase == cluster.Monitoring {
		f.problems = d.Problems(l.Now, l.View)
		f.schemas, d.schemas = d.schemas, nil // they hold for one step
		return f
	}

	f.services = d.observe(l, r, f.content)
	f.active = d.active

	d.mu.Lock()
	defer d.mu.Unlock()
	f.sites, f.loads = maps.Clone(d.sites), maps.Clone(d.loads)

	return f
}

// stateFor returns what the client of a revision sees of its stack, with the backups that the revision restores.
func (a *API) stateFor(l *Ledger, r *cluster.Revision) *plan.State {
	have := a.StateOf(l, r.Order.Rights)
	if len(r.Restores) > 0 {
		have.Restores = slices.DeleteFunc(backupsOf(l.View, r.Order.Rights), func(b cluster.Backup) bool {
			return !slices.ContainsFunc(r.Restores, func(x cluster.Restore) bool { return x.Backup == b.ID })
		})
	}

	return have
}

// observe returns facts.services, and notes when the revision has a reason to take long.
func (d *driver) observe(l *Ledger, r *cluster.Revision, content *revision.Content) map[string]serviceStatus {
	d.observer.overdue = l.Now.Sub(d.active) > readiness.DefaultTimeout
	services := d.observer.observe(l.View, r, content)

	// What has happened before the first write, or while a node was lost, is not the fault of the revision.
	written := r.Applied || len(r.Order.Early) > 0
	if !written || lostNode(l.Now, l.View, r) != nil {
		d.observer, d.active = newObserver(d.observer.ctx), l.Now
	}

	if !r.Applied {
		d.active = l.Now
	}
	for _, status := range services {
		if status.busy {
			d.active = l.Now
		}
	}
	if slices.ContainsFunc(r.Writes, awaitsUpgrade) || isLoading(r, services) {
		d.active = l.Now
	}

	return services
}

// traffic returns facts.traffic.
func (d *driver) traffic(l *Ledger, r *cluster.Revision) map[string]siteTraffic {
	if r.Phase == cluster.Migrating || r.Phase == cluster.Starting {
		return nil
	}

	g, all := d.API.Gateways, map[string]siteTraffic{}
	for _, s := range store.ServicesOf(l.View, r.Stack) {
		if l.View.Routes()[s.ID] == nil {
			continue
		}

		switch r.Phase {
		case cluster.Monitoring:
			length, from := watchTime(l.View, s), r.Order.CalmSince
			elapsed := min(l.Now.Sub(from), r.Entered(cluster.Monitoring).Add(length).Sub(from))
			all[s.ID] = siteTraffic{periods: Counts(g.Counts).periods(s.ID, from, elapsed, length)}
		case cluster.Checking:
			problem := g.SiteFailure(l.View, s, "" /* alerted */, l.Now)
			all[s.ID] = siteTraffic{problem: problem, baseline: g.Baseline(s.ID, r.Began())}
		default:
			all[s.ID] = siteTraffic{grade: g.LastGrade(l.View, s.ID), baseline: g.Baseline(s.ID, l.Now)}
		}
	}

	return all
}
