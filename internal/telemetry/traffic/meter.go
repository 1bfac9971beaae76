package traffic

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// window is the time over which rates are averaged. Nodes report once a second.
	window = 6 * time.Second
	// minRateTime is the shortest time by which a count of requests is divided, so that the first reports give no high
	// rate.
	minRateTime = 4 * time.Second
	// mergeTime is the time within which the reports of a node count as one, which limits their number.
	mergeTime = 200 * time.Millisecond
	// maxCores is more than any task can use.
	maxCores = 1 << 16
)

// Use is what all nodes have reported about a service.
type Use struct {
	Rate float64   // requests per second
	Last time.Time // of the last report; zero if there was none
}

// Meter adds up the reports of nodes. The zero value is ready, and its methods are safe for concurrent use.
type Meter struct {
	mu       sync.Mutex
	services map[string]*metered
	tasks    map[string]sampledTasks // by node
}

type sampledTasks struct {
	at   time.Time
	byID map[string]TaskUse
}

type metered struct {
	last  time.Time
	nodes map[string][]sample // the oldest first
}

type sample struct {
	at       time.Time
	requests uint64 // since the sample before
}

// Add records a report of a node.
func (m *Meter) Add(now time.Time, node string, l Load) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.services[l.Service]
	if s == nil {
		if m.services == nil {
			m.services = map[string]*metered{}
		}
		s = &metered{nodes: map[string][]sample{}}
		m.services[l.Service] = s
	}
	s.last = now
	if l.Requests == 0 {
		return
	}
	samples := recent(s.nodes[node], now)
	if n := len(samples); n > 0 && now.Sub(samples[n-1].at) < mergeTime {
		samples[n-1].requests += l.Requests
	} else {
		samples = append(samples, sample{now, l.Requests})
	}
	s.nodes[node] = samples
}

// recent removes the samples that are older than window.
func recent(samples []sample, now time.Time) []sample {
	return slices.DeleteFunc(samples, func(s sample) bool { return now.Sub(s.at) > window })
}

// Use returns the current use of a service.
func (m *Meter) Use(now time.Time, service string) Use {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.services[service]
	if s == nil {
		return Use{}
	}
	u := Use{Last: s.last}
	for node, samples := range s.nodes {
		if samples = recent(samples, now); len(samples) == 0 {
			delete(s.nodes, node)
			continue
		}
		s.nodes[node] = samples
		// The first sample only marks the start: its requests may be those of a long time without a leader.
		sum := 0.0
		for _, x := range samples[1:] {
			sum += float64(x.requests)
		}
		u.Rate += sum / max(samples[len(samples)-1].at.Sub(samples[0].at), minRateTime).Seconds()
	}
	return u
}

// Forget removes what is known about a service.
func (m *Meter) Forget(service string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.services, service)
}

// SetTasks records what the tasks of a node use.
func (m *Meter) SetTasks(now time.Time, node string, tasks []TaskUse) {
	byID := map[string]TaskUse{}
	for _, t := range tasks[:min(len(tasks), maxReported)] {
		if t.CPU >= 0 && t.CPU <= maxCores { // not NaN either
			byID[t.Task] = t
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tasks == nil {
		m.tasks = map[string]sampledTasks{}
	}
	m.tasks[node] = sampledTasks{now, byID}
}

// Task returns what a node has reported about a task, unless that has expired.
func (m *Meter) Task(node, id string) (u TaskUse, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	u, known = m.tasks[node].byID[id]
	return u, known
}

// Expire removes the tasks of nodes that no longer report any.
func (m *Meter) Expire(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.tasks, func(_ string, t sampledTasks) bool { return now.Sub(t.at) > window })
}
