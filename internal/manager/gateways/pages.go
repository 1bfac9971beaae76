package gateways

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	// togetherTime is how much earlier than another a page may be found broken by the same fault.
	togetherTime = time.Minute
	maxPageKey   = 32
	maxPageName  = 120
)

// updatePages returns the pages that gateways should watch after the news of one of them, and the writes that store
// these pages. The writes also delete the records that no longer apply.
func (r *requests) updatePages(
	v store.View, results []feed.PageResult, now time.Time,
) (answer feed.RequestAnswer, changes []store.Change) {
	if v.Format() < store.BrokenPagesFormat {
		return answer, nil
	}

	answer.Broken = map[string][]string{}
	for _, id := range servicesWithPages(v, results) {
		own := slices.DeleteFunc(slices.Clone(results), func(page feed.PageResult) bool {
			return page.Service != id || !page.Works && r.justRecovered(id, now)
		})

		before := brokenPages(v, v.Service(id))
		after, recovered := planPages(v, before, own, now)
		if recovered {
			r.noteRecovery(id, now)
		}

		changes = append(changes, writePages(v, id, after)...)
		for _, p := range after {
			answer.Broken[id] = append(answer.Broken[id], p.Key)
		}
	}

	return answer, changes
}

// servicesWithPages returns the sorted ids of the services that have a record or a result.
func servicesWithPages(v store.View, results []feed.PageResult) (ids []string) {
	for _, record := range store.BrokenPages.List(v) {
		ids = append(ids, record.ID)
	}
	for _, r := range results {
		ids = append(ids, r.Service)
	}
	slices.Sort(ids)

	return slices.Compact(ids)
}

// planPages returns the broken pages of one service after some results, and whether a page has recovered.
func planPages(
	v store.View, pages []cluster.BrokenPage, results []feed.PageResult, now time.Time,
) (_ []cluster.BrokenPage, recovered bool) {
	pages = slices.Clone(pages)
	find := func(key string) int {
		return slices.IndexFunc(pages, func(p cluster.BrokenPage) bool { return p.Key == key })
	}

	for _, r := range results {
		isNew := find(r.Key) < 0 && len(pages) < feed.MaxBrokenPages
		if isNew && showsFailure(v, r) {
			name := sanitize.Shorten(r.Name, maxPageName)
			pages = append(pages, cluster.BrokenPage{Key: r.Key, Name: name, Status: r.Status, Since: now.UTC()})
		}
	}

	// The outage of a database breaks many pages, and some are never requested again. So a page that works again also
	// speaks for those that broke with it or after it. If one of them still fails, its next error brings it back.
	for _, r := range results {
		if i := find(r.Key); r.Works && i >= 0 {
			onset := pages[i].Since.Add(-togetherTime)
			pages = slices.DeleteFunc(pages, func(p cluster.BrokenPage) bool { return p.Since.After(onset) })
			recovered = true
		}
	}

	return pages, recovered
}

// showsFailure reports whether a result is the failure of a page in the present version of a site.
func showsFailure(v store.View, r feed.PageResult) bool {
	s, t := v.Service(r.Service), v.Task(r.Task)
	if r.Works || len(r.Key) > maxPageKey || !isOpenSite(v, s) {
		return false
	}

	return t != nil && t.ServiceID == s.ID && !slot.NewOutdated(s, v).Has(t)
}

// isOpenSite reports whether requests can show that the pages of a service work. s may be nil.
func isOpenSite(v store.View, s *cluster.Service) bool {
	return s != nil && v.Routes()[s.ID] != nil && store.MaintenanceOf(v, s) == nil
}

// brokenPages returns the stored pages of a service, unless another version has replaced the one in which they broke. s
// may be nil.
func brokenPages(v store.View, s *cluster.Service) []cluster.BrokenPage {
	if !isOpenSite(v, s) {
		return nil
	}

	record := store.BrokenPages.Get(v, s.ID)
	if record == nil {
		return nil
	}

	ends := []swarm.UpdateState{swarm.UpdateStateCompleted, swarm.UpdateStateRollbackCompleted}
	updated := s.Hook == nil && (s.Update == nil || slices.Contains(ends, s.Update.State))
	if updated && record.Version != slot.VersionOf(s.Spec) {
		return nil
	}

	return record.Pages
}

// writePages returns the change that makes pages the record of a service, if there is one.
func writePages(v store.View, serviceID string, pages []cluster.BrokenPage) []store.Change {
	old := store.BrokenPages.Get(v, serviceID)
	if len(pages) == 0 {
		if old == nil {
			return nil
		}
		return []store.Change{store.BrokenPages.Delete(old)}
	}

	next := &cluster.BrokenPages{ID: serviceID, Version: slot.VersionOf(v.Service(serviceID).Spec), Pages: pages}
	switch {
	case old == nil:
		return []store.Change{store.BrokenPages.Create(next)}
	case slices.Equal(old.Pages, pages):
		return nil
	}

	next.Meta = old.Meta
	return []store.Change{store.BrokenPages.Update(next)}
}

// pageFailure describes the oldest broken page of a service, or returns "".
func pageFailure(v store.View, s *cluster.Service) string {
	pages := brokenPages(v, s)
	if len(pages) == 0 {
		return ""
	}

	text := fmt.Sprintf("%q has worked before, and now gives status %d to all clients", pages[0].Name, pages[0].Status)
	if hosts := hostsOf(v, s.ID); len(hosts) > 0 {
		text += " (if that is over, run `skep gateway retry " + hosts[0] + "`)"
	}

	return text
}

// hostsOf returns the host names of a service.
func hostsOf(v store.View, serviceID string) (hosts []string) {
	if routing := v.Routes()[serviceID]; routing != nil {
		for _, location := range routing.URLs() {
			hosts = append(hosts, hostOf(location))
		}
	}

	return hosts
}

// forgetPages returns the writes that delete the broken pages of the sites with the host names, and those names. If
// rights is nil, the client has all rights.
func forgetPages(v store.View, hosts []string, rights *cluster.ClientRights) (changes []store.Change, names []string) {
	for _, record := range store.BrokenPages.List(v) {
		own := hostsOf(v, record.ID)
		i := slices.IndexFunc(own, func(host string) bool { return slices.Contains(hosts, host) })
		if i < 0 || rights != nil && !rights.Owns(v.Service(record.ID).Spec.Labels) {
			continue
		}

		changes, names = append(changes, store.BrokenPages.Delete(record)), append(names, own[i])
	}

	return changes, names
}

// noteRecovery records that a broken page of a service works again.
func (r *requests) noteRecovery(serviceID string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if site := r.sites[serviceID]; site != nil {
		site.pageRecovered = now
	}
}

// justRecovered reports whether gateways may still report failures from before the recovery of a page of a service.
func (r *requests) justRecovered(serviceID string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	return now.Sub(cmp.Or(r.sites[serviceID], &Site{}).pageRecovered).Abs() < reportTime
}
