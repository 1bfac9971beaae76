package requests

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// The limits of an answer.
const (
	maxGroups = 50
	maxLatest = 10
)

// Search returns the requests that match a query.
func (s *Store) Search(q nodeapi.RequestQuery) (found skepapi.Requests, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.load(); err != nil {
		return found, err
	}

	type group struct {
		count       int
		first, last *Entry
	}
	groups, services := make(map[*page]*group, len(s.pages)), map[string]bool{}
	for _, id := range q.Services {
		services[id] = true
	}
	for _, p := range s.pages {
		if services[p.service] {
			groups[p] = &group{}
		}
	}

	var latest []*Entry // the newest first
	expired := time.Now().Add(-skepapi.RequestAge)
	for _, e := range slices.Backward(s.entries) {
		g := groups[e.page]
		if g == nil || e.Time.Before(expired) {
			continue
		}
		found.Oldest = earlier(found.Oldest, e.Time)
		if !e.matches(&q) {
			continue
		}

		if g.count++; g.last == nil || e.Time.After(g.last.Time) {
			g.last = e
		}
		if g.first == nil || e.Time.Before(g.first.Time) {
			g.first = e
		}
		if len(latest) < maxLatest || e.Time.After(latest[maxLatest-1].Time) {
			i, _ := slices.BinarySearchFunc(latest, e, func(a, b *Entry) int { return b.Time.Compare(a.Time) })
			latest = slices.Insert(latest, i, e)[:min(len(latest)+1, maxLatest)]
		}
	}

	for p, g := range groups {
		if g.count > 0 {
			found.Groups = append(found.Groups, skepapi.RequestGroup{
				Pattern: p.pattern, Count: g.count, Last: g.last.Request, FirstID: g.first.ID, First: p.first,
			})
		}
	}
	for _, e := range latest {
		found.Latest = append(found.Latest, e.Request)
	}

	return ordered(found), nil
}

func (e *Entry) matches(q *nodeapi.RequestQuery) bool {
	return (q.ID == "" || e.ID == q.ID) && (q.Host == "" || e.Host == q.Host) &&
		(q.Path == "" || matchesPath(q.Path, e.Path) || e.page.pattern == q.Path) &&
		!e.Time.Add(e.Duration).Before(q.Since) && (q.Until.IsZero() || !e.Time.After(q.Until))
}

// matchesPath reports whether a path is the wanted one, in which * stands for any part. A slash at the end does not count.
func matchesPath(wanted, p string) bool {
	matches, _ := path.Match(strings.TrimSuffix(wanted, "/"), strings.TrimSuffix(p, "/")) // a masked path is a valid pattern

	return matches
}

// Merge joins the answers of several nodes.
func Merge(answers []skepapi.Requests) skepapi.Requests {
	all, index := skepapi.Requests{Groups: []skepapi.RequestGroup{}}, map[pageKey]int{}
	for _, a := range answers {
		all.More, all.Oldest, all.Latest = all.More+a.More, earlier(all.Oldest, a.Oldest), append(all.Latest, a.Latest...)
		all.Missing = append(all.Missing, a.Missing...)

		for _, g := range a.Groups {
			i, seen := index[keyOf(g.Last)]
			if !seen {
				index[keyOf(g.Last)], all.Groups = len(all.Groups), append(all.Groups, g)
				continue
			}

			sum := &all.Groups[i]
			sum.Count += g.Count
			if g.First.Before(sum.First) {
				sum.First, sum.FirstID = g.First, g.FirstID
			}
			if g.Last.Time.After(sum.Last.Time) {
				sum.Last = g.Last
			}
		}
	}

	return ordered(all)
}

// ordered sorts the lists of an answer, and cuts them to their limits.
func ordered(a skepapi.Requests) skepapi.Requests {
	slices.SortFunc(a.Groups, func(a, b skepapi.RequestGroup) int {
		return cmp.Or(cmp.Compare(rank(a.Last), rank(b.Last)), cmp.Compare(b.Count, a.Count), b.Last.Time.Compare(a.Last.Time))
	})
	a.More += max(0, len(a.Groups)-maxGroups)
	a.Groups = a.Groups[:min(len(a.Groups), maxGroups)]

	slices.SortFunc(a.Latest, func(a, b skepapi.Request) int { return b.Time.Compare(a.Time) })
	a.Latest = a.Latest[:min(len(a.Latest), maxLatest)]

	return a
}

// rank is 0 for a server error, 1 for a slow request and 2 for an error of the client.
func rank(r skepapi.Request) int {
	switch {
	case r.Failed():
		return 0
	case r.Refused():
		return 2
	}

	return 1
}

// earlier returns the earlier of two times, of which a zero one does not count.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}

	return a
}
