package timeline

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const (
	// Each return of a problem has its own entry, until maxInSeries entries have followed each other within mergeTime.
	// The last of them then stands for further returns with the same reason, so that a crash loop pushes nothing out.
	mergeTime, maxInSeries = 10 * time.Minute, 5
	// refineTime is how long the reason of a problem may still get more exact. Later changes cost no write.
	refineTime = time.Minute
	// reportTime is how long a new leader may take to learn of a problem again.
	reportTime = 90 * time.Second
	// Beyond maxOfSubject entries the oldest of the subject goes, and beyond maxEntries that of the stack that has most.
	maxOfSubject, maxEntries = 50, 5000
	maxDetail                = 500
)

// planner writes the timeline during one term of a leader.
type planner struct {
	began  time.Time
	leader string // its host name
	newID  func() string

	gaps  health.Gaps              // the checks that have no result now
	nodes map[string]*cluster.Node // by id; those of this term, until their removal has an entry

	indexed  []*cluster.TimelineEntry            // the list from which byKey was made
	byKey    map[string][]*cluster.TimelineEntry // the newest last
	seen     map[string]bool                     // ids of the entries whose problems this leader has seen, and not ended
	swept    time.Time                           // when expire last ran
	sweepDue bool                                // expire runs in the next pass that has no other writes
}

// plan returns the writes that bring the timeline up to date with the state and the present problems.
func (p *planner) plan(now time.Time, v store.View, found []problems.Found) (todo reconcile.Todo) {
	if v.Cluster() == nil {
		return nil
	}
	grown := p.index(store.Timeline.List(v))
	present := map[string]bool{}
	for _, f := range append(slices.Concat(facts(now, v), p.removals(now, v)), p.leadership()) {
		present[f.Key] = true
		p.record(&todo, now, f)
	}
	for _, problem := range found {
		if key := "problem/" + problem.Key(); problem.Severity != skepapi.SeverityNote && !present[key] {
			present[key] = true
			p.recordProblem(&todo, now, key, problem.ProblemStatus)
		}
	}
	for _, e := range p.indexed {
		switch {
		case !e.Ended.IsZero(), present[e.Key] && e == p.last(e.Key):
		case p.isHidden(v, e):
		case p.seen[e.ID] || e.Kind != cluster.HappenedProblem:
			p.end(&todo, e, now)
		case now.Sub(p.began) >= reportTime: // only an earlier leader has seen it
			p.end(&todo, e, p.began)
		}
	}
	if p.sweepDue = p.sweepDue || grown || now.Sub(p.swept) > time.Hour; p.sweepDue && len(todo) == 0 {
		p.swept, p.sweepDue = now, false
		return p.expire(now, present)
	}
	return todo
}

// isHidden reports whether the problem of an entry may still be there, since its check has no result.
func (p *planner) isHidden(v store.View, e *cluster.TimelineEntry) bool {
	problem := cluster.Problem{Kind: health.Kind(e.Condition).Alert(), NodeID: e.NodeID, ServiceID: e.ServiceID}

	return e.Kind == cluster.HappenedProblem && problems.Hidden(v, p.gaps, &problem)
}

// end adds the write that ends an entry at a time, but not before its start.
func (p *planner) end(todo *reconcile.Todo, e *cluster.TimelineEntry, at time.Time) {
	ended := *e
	if ended.Ended = at; at.Before(e.Time) {
		ended.Ended = e.Time
	}
	delete(p.seen, e.ID)
	todo.Add(store.Timeline.Update(&ended))
}

// index updates byKey, and reports whether the list has got longer.
func (p *planner) index(all []*cluster.TimelineEntry) (grown bool) {
	if slices.Equal(all, p.indexed) {
		return false
	}
	grown, p.indexed, p.byKey = len(all) > len(p.indexed), all, map[string][]*cluster.TimelineEntry{}
	for _, e := range slices.SortedFunc(slices.Values(all), byAge) {
		p.byKey[e.Key] = append(p.byKey[e.Key], e)
	}
	return grown
}

func byAge(a, b *cluster.TimelineEntry) int {
	return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID))
}

// last returns the newest entry about a subject, or nil.
func (p *planner) last(key string) *cluster.TimelineEntry {
	if all := p.byKey[key]; len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// record adds an entry for a new state of a subject. In the same state it updates the last entry if the end has changed, or
// if the text of an ended fact has. A fact without a Time is recorded as an instant at now, and never updated.
func (p *planner) record(todo *reconcile.Todo, now time.Time, fact cluster.TimelineEntry) {
	last := p.last(fact.Key)
	fact.Detail = sanitize.Summary(fact.Detail, maxDetail)
	switch {
	case last == nil || last.State != fact.State:
		if fact.ID = p.newID(); fact.Time.IsZero() {
			fact.Time, fact.Ended = now, now
		}
		if now.Sub(fact.Time) < cluster.TimelineAge {
			todo.Add(store.Timeline.Create(&fact))
		}
	case !fact.Time.IsZero() && (!fact.Ended.Equal(last.Ended) || !fact.Ended.IsZero() && (fact.Title != last.Title || fact.Detail != last.Detail)):
		fact.ID, fact.Meta = last.ID, last.Meta
		todo.Add(store.Timeline.Update(&fact))
	}
}

// recordProblem adds an entry for a present problem, or reopens the last one if that continues.
// An open entry changes only if the reason gets longer within refineTime.
func (p *planner) recordProblem(todo *reconcile.Todo, now time.Time, key string, problem skepapi.ProblemStatus) {
	h := cluster.Happening{
		Kind: cluster.HappenedProblem, Time: cmp.Or(problem.Since, now).UTC(), Trouble: true, Condition: problem.Condition, Name: problem.Name,
		Title: problem.Title, Detail: sanitize.Summary(problem.Reason, maxDetail), Stack: problem.Stack, ServiceID: problem.ServiceID, NodeID: problem.NodeID,
	}
	last := p.last(key)
	if last == nil || !continues(p.byKey[key], h, now) {
		e := &cluster.TimelineEntry{ID: p.newID(), Key: key, Happening: h}
		p.seen[e.ID] = true
		todo.Add(store.Timeline.Create(e))
		return
	}
	next := *last
	p.seen[last.ID] = true
	if !last.Ended.IsZero() {
		if next.Ended = (time.Time{}); h.Time.After(last.Ended) { // otherwise the problem has lasted all along
			next.Returns++
		}
	} else if now.Sub(last.CreatedAt) < refineTime && len(h.Detail) > len(last.Detail) {
		next.Title, next.Detail = h.Title, h.Detail
	} else {
		return
	}
	todo.Add(store.Timeline.Update(&next))
}

// continues reports whether a present problem belongs to the last of its entries.
func continues(entries []*cluster.TimelineEntry, h cluster.Happening, now time.Time) bool {
	last := entries[len(entries)-1]
	if last.Ended.IsZero() {
		return true
	}
	if now.Sub(last.Ended) > mergeTime || !sameReason(last.Detail, h.Detail) {
		return false
	}

	lastedAllAlong := !h.Time.After(last.Ended)
	return lastedAllAlong || seriesLength(entries) >= maxInSeries
}

// seriesLength returns how many of the last entries have followed each other within mergeTime.
func seriesLength(entries []*cluster.TimelineEntry) int {
	first := len(entries) - 1
	for first > 0 && entries[first].Time.Sub(entries[first-1].Ended) <= mergeTime {
		first--
	}

	return len(entries) - first
}

// sameReason reports whether two reasons differ only in their numbers, or in that one continues the other.
func sameReason(a, b string) bool {
	a, b = sanitize.WithoutFigures(a), sanitize.WithoutFigures(b)
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// expire deletes the entries that are too old or too many. The last one about a present subject stays, or it would be
// written again.
func (p *planner) expire(now time.Time, present map[string]bool) (todo reconcile.Todo) {
	removable, counts, total := map[string][]*cluster.TimelineEntry{}, map[string]int{}, 0 // by stack or service
	for _, key := range slices.Sorted(maps.Keys(p.byKey)) {
		all := p.byKey[key]
		for i, e := range all {
			owner, stays := cmp.Or(e.Stack, e.ServiceID), present[key] && i == len(all)-1 || e.Ended.IsZero()
			if !stays && (len(all)-i > maxOfSubject || now.Sub(e.Ended) > cluster.TimelineAge) {
				todo.Add(store.Timeline.Delete(e))
				continue
			}
			if counts[owner], total = counts[owner]+1, total+1; !stays {
				removable[owner] = append(removable[owner], e)
			}
		}
	}
	for ; total > maxEntries; total-- {
		owner := slices.MaxFunc(slices.Sorted(maps.Keys(counts)), func(a, b string) int { return counts[a] - counts[b] })
		if counts[owner]--; len(removable[owner]) > 0 {
			oldest := slices.MinFunc(removable[owner], byAge)
			removable[owner] = slices.DeleteFunc(removable[owner], func(e *cluster.TimelineEntry) bool { return e == oldest })
			todo.Add(store.Timeline.Delete(oldest))
		}
	}
	return todo
}
