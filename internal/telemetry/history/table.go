package history

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// endedAfter is the number of intervals without values after which a series counts as ended.
const endedAfter = perMinute

// table has the series of containers, tasks or nodes, by id.
type table struct {
	maxRings int // rings take nearly all of the memory
	rings    int
	swept    int64 // last interval in which sweep ran
	byID     map[string]*series
}

// series is what one container, task or node has used. Without a ring, only the latest values are known.
type series struct {
	owner
	at     int64 // interval of latest
	latest Values
	ring   *ring
}

// owner says to what a series belongs: a container to a task, and a task to a service and a node.
type owner struct {
	task, service, node string
	slot                cluster.SlotKey
}

func newTable(maxRings int) table { return table{maxRings: maxRings, byID: map[string]*series{}} }

// get returns the series with an id, which it creates if necessary.
func (t *table) get(id string, by owner, now int64) *series {
	if now-t.swept >= perMinute {
		t.sweep(now)
	}
	s := t.byID[id]
	if s == nil {
		s = &series{owner: by}
		t.byID[id] = s
	}
	if s.ring == nil && t.rings < t.maxRings {
		s.ring = &ring{}
		t.rings++
	}
	return s
}

// sweep removes the series that ended an hour ago. If more than 7/8 of the rings are in use, or there are
// more than twice as many series as maxRings, it also removes other ended ones, the oldest first.
func (t *table) sweep(now int64) {
	t.swept = now
	var ended []string
	for id, s := range t.byID {
		switch {
		case s.at <= now-hour:
			t.remove(id)
		case s.at < now-endedAfter:
			ended = append(ended, id)
		}
	}
	slices.SortFunc(ended, func(a, b string) int { return int(t.byID[a].at - t.byID[b].at) })
	for _, id := range ended {
		if t.rings <= t.maxRings/8*7 && len(t.byID) <= 2*t.maxRings {
			return
		}
		t.remove(id)
	}
}

func (t *table) remove(id string) {
	if t.byID[id].ring != nil {
		t.rings--
	}
	delete(t.byID, id)
}

func (s *series) set(at int64, v Values) {
	if at > s.at {
		s.at, s.latest = at, v
	}
	if s.ring != nil {
		s.ring.set(at, v)
	}
}

// span is the time that an answer covers: n values that each stand for step intervals. step is 1 or
// perMinute.
type span struct{ from, step, n int64 }

// maxDetailed is the number of series that an answer contains in full resolution.
const maxDetailed = 128

// lastHour returns the span of the hour up to the interval end, for an answer with count series. Above maxDetailed
// series, it has one value a minute.
func lastHour(end int64, count int) span {
	if count > maxDetailed {
		return span{(end/perMinute - hour/perMinute + 1) * perMinute, perMinute, hour / perMinute}
	}
	return span{end - hour + 1, 1, hour}
}

// latest returns the span for only the latest values of each series, which n == 0 stands for.
func latest(end int64) span { return span{end, 1, 0} }

func (p span) usage() skepapi.Usage {
	return skepapi.Usage{
		From: startOf(p.from), Step: int(p.step) * int(Interval.Seconds()),
		Nodes: []skepapi.NodeUsage{}, Tasks: []skepapi.TaskUsage{}, Containers: []skepapi.ContainerUsage{},
	}
}

// measured returns the values of the series in a span.
func (s *series) measured(p span) skepapi.Measured {
	if p.n == 0 {
		return measured([]Values{s.latest})
	}
	out := make([]Values, p.n)
	for i := range out {
		at := p.from + int64(i)*p.step
		switch {
		case s.ring == nil:
			if s.at >= at && s.at < at+p.step {
				out[i] = s.latest
			}
		case p.step == 1:
			out[i] = s.ring.at(at)
		default:
			out[i] = s.ring.minute(at / perMinute)
		}
	}
	return measured(out)
}

// isActive reports whether the series has values of the last minute.
func (s *series) isActive(now int64) bool { return s.at >= now-endedAfter }
