package history

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Limits of what a leader keeps.
const (
	maxTasks = 16384 // tasks with a ring, which takes 1 KB; further tasks have their latest values only
	maxNodes = 4096
	delay    = Interval / 2 // from the measurement to the end of the interval
)

// Swarm has what the nodes of a swarm report to the leader.
type Swarm struct {
	mu    sync.Mutex
	nodes table
	tasks table
	ends  map[slot]*ends
	now   int64 // interval of the latest report
	swept int64 // last minute in which outdated entries of ends were removed
}

// slot identifies a replica of a service: by its slot number, or by its node.
type slot struct {
	service string
	key     cluster.SlotKey
}

// ends counts the containers that have ended in the last hour, by minute.
type ends struct {
	last  int64 // the latest minute in count
	count [hour / perMinute]uint16
}

// NewSwarm returns a Swarm without values.
func NewSwarm() *Swarm {
	return &Swarm{nodes: newTable(maxNodes), tasks: newTable(maxTasks), ends: map[slot]*ends{}}
}

// Add stores what a node reports. task returns a task of that node, or nil if there is none.
func (s *Swarm) Add(now time.Time, node string, all []Part, task func(id string) *cluster.Task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := intervalOf(now)
	if at < s.now-perMinute { // the clock was set back
		s.nodes, s.tasks, s.ends = newTable(maxNodes), newTable(maxTasks), map[slot]*ends{}
	}
	s.now = at
	for _, p := range all {
		if p.Task == "" {
			s.nodes.get(node, owner{}, at).add(p, at)
		} else if t := task(p.Task); t != nil { // otherwise it was deleted
			s.tasks.get(t.ID, owner{service: t.ServiceID, node: node, slot: t.Key()}, at).add(p, at)
		}
	}
}

// add stores the values of a part that are of the last hour. The clock of the node may be wrong.
func (s *series) add(p Part, now int64) {
	step := int64(1)
	if p.Minutes {
		step = perMinute
	}
	for i := 0; len(p.Values) >= (i+1)*valuesLen && i < minutes; i++ {
		n := p.First + int64(i)
		v := valuesOf(p.Values[i*valuesLen:])
		switch {
		case v == (Values{}) || n <= (now-hour)/step || n > (now+1)/step: // unknown, older than an hour, or in the future
		case !p.Minutes:
			s.set(n, v)
		case s.ring != nil:
			s.ring.setMinute(n, v)
		}
	}
}

// Ended counts a container that has ended by itself at a time.
func (s *Swarm) Ended(now, at time.Time, t *cluster.Task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	minute, current := intervalOf(at)/perMinute, intervalOf(now)/perMinute
	if current != s.swept {
		s.swept = current
		maps.DeleteFunc(s.ends, func(_ slot, e *ends) bool { return e.sum(current) == 0 })
	}
	key := slot{t.ServiceID, t.Key()}
	e := s.ends[key]
	if e == nil {
		if len(s.ends) >= maxTasks {
			return
		}
		e = &ends{}
		s.ends[key] = e
	}
	e.add(minute)
}

func (e *ends) add(minute int64) {
	n := int64(len(e.count))
	for i := max(e.last+1, minute-n+1); i <= minute; i++ {
		e.count[i%n] = 0
	}
	e.last = max(e.last, minute)
	if minute > e.last-n {
		e.count[minute%n]++
	}
}

// sum returns the number in the last hour.
func (e *ends) sum(current int64) (total int) {
	n := int64(len(e.count))
	for m := max(current, e.last) - n + 1; m <= e.last; m++ {
		total += int(e.count[m%n])
	}
	return total
}

// Usage returns what nodes and tasks have used. beat is the time between the messages of a node.
func (s *Swarm) Usage(now time.Time, beat time.Duration, q skepapi.UsageQuery) skepapi.Usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := intervalOf(now.Add(-delay - beat)) // the latest interval that all nodes have reported
	var tasks []string
	for id, t := range s.tasks.byID {
		if q.All() && t.isActive(end) || slices.Contains(q.Tasks, id) || slices.Contains(q.Services, t.service) {
			tasks = append(tasks, id)
		}
	}
	slices.SortFunc(tasks, func(a, b string) int {
		return cmp.Or(cmp.Compare(s.tasks.byID[a].service, s.tasks.byID[b].service), cmp.Compare(a, b))
	})
	p := latest(end)
	if !q.All() {
		p = lastHour(end, len(tasks)+len(q.Nodes))
	}
	out := p.usage()
	for _, id := range slices.Sorted(maps.Keys(s.nodes.byID)) {
		if n := s.nodes.byID[id]; q.All() && n.isActive(end) || slices.Contains(q.Nodes, id) {
			out.Nodes = append(out.Nodes, skepapi.NodeUsage{ID: id, Measured: n.measured(p)})
		}
	}
	for _, id := range tasks {
		t := s.tasks.byID[id]
		u := skepapi.TaskUsage{ID: id, ServiceID: t.service, NodeID: t.node, Measured: t.measured(p)}
		if e := s.ends[slot{t.service, t.slot}]; e != nil {
			u.Restarts = e.sum(intervalOf(now) / perMinute)
		}
		out.Tasks = append(out.Tasks, u)
	}
	return out
}
