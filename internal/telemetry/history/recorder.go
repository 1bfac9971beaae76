package history

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Counters are what the kernel counts for a container, or for the host if Container is empty.
type Counters struct {
	Container     string
	Task, Service string // its id and its name; empty for containers outside of services
	CPU           time.Duration
	Memory        uint64 // in use now
	Received      uint64
	Sent          uint64
	NoNetwork     bool // the network traffic is not counted, because the container uses the host's network
}

// Limits of what a host keeps and sends.
const (
	maxContainers = 4096        // containers with a ring, which takes 1 KB
	pastDelay     = time.Minute // longest random delay before the values from before a session are sent
	pastAtOnce    = 16          // tasks whose last hour is in one report
)

// Recorder measures a host and its containers. Run measures until its context ends.
type Recorder struct {
	// Read returns the counters of the host and of all running containers.
	Read func() []Counters
	// Week gets what services and the host use. It may be nil.
	Week *Week

	mu         sync.Mutex
	ahead      time.Duration       // of the leader's clock
	previous   map[string]Counters // of the latest measurement, by container
	measuredAt time.Time
	last       int64 // interval of the latest measurement
	host       series
	containers table
}

// NewRecorder returns a Recorder.
func NewRecorder(read func() []Counters) *Recorder {
	return &Recorder{Read: read, host: series{ring: &ring{}}, containers: newTable(maxContainers)}
}

// SetClock sets how far the clock of the leader is ahead of this one. All nodes number their intervals
// by the leader's clock.
func (r *Recorder) SetClock(ahead time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ahead = ahead
}

// Run measures in the middle of each interval, so that small differences between clocks do not matter.
func (r *Recorder) Run(ctx context.Context) error {
	for {
		r.mu.Lock()
		now := time.Now().Add(r.ahead)
		r.mu.Unlock()
		next := now.Truncate(Interval).Add(Interval / 2)
		if !next.After(now) {
			next = next.Add(Interval)
		}
		select {
		case <-time.After(next.Sub(now)):
			if r.Week != nil {
				_ = r.Week.flush(next) // a disk that refuses writes is reported by itself
			}
			r.record(time.Now(), r.Read())
		case <-ctx.Done():
			return nil
		}
	}
}

// record stores what was used since the last call.
func (r *Recorder) record(now time.Time, all []Counters) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, elapsed := intervalOf(now.Add(r.ahead)), now.Sub(r.measuredAt)
	switch {
	case at > r.last: // a new interval, as expected
	case at > r.last-perMinute: // another leader, whose clock is a little behind that of the last one
		return
	default: // a clock was set back
		r.host, r.containers = series{ring: &ring{}}, newTable(maxContainers)
	}
	previous := r.previous
	r.previous, r.measuredAt, r.last = make(map[string]Counters, len(all)), now, at
	used := map[string]Counters{} // by service
	for _, c := range all {
		old, known := previous[c.Container]
		if sum := used[c.Service]; c.Service != "" || c.Container == "" {
			if sum.Memory += c.Memory; previous != nil {
				sum.CPU += max(0, c.CPU-old.CPU) // a new container has used all of it in this interval
			}
			used[c.Service] = sum
		}
		v := c.since(old, elapsed, known)
		r.previous[c.Container] = c
		if c.Container == "" {
			r.host.set(at, v)
			continue
		}
		r.containers.get(c.Container, owner{task: c.Task}, at).set(at, v)
	}
	for service, sum := range used {
		r.Week.addUse(service, sum.CPU, min(elapsed, time.Minute), sum.Memory)
	}
}

// since returns the use of resources since the counters old, which were read took ago. Unless known is set, there are
// no old counters, and the rates are unknown.
func (c Counters) since(old Counters, took time.Duration, known bool) Values {
	v := Values{1: compact(c.Memory)} // the indexes are 0 CPU, 1 memory, 2 received, 3 sent
	rate := func(current, previous uint64, unit float64) number {
		if !known || current < previous || took <= 0 {
			return 0
		}
		return compact(uint64(float64(current-previous)*unit/took.Seconds() + .5))
	}
	v[0] = rate(uint64(c.CPU), uint64(old.CPU), 1e-3) // ns in a second to millionths
	if !c.NoNetwork {
		v[2], v[3] = rate(c.Received, old.Received, 1), rate(c.Sent, old.Sent, 1)
	}
	return v
}

// Part is a part of a series: values of successive intervals, or of minutes, from the interval or minute
// First. Task is empty for the node.
type Part struct {
	Task    string `cbor:",omitempty"`
	First   int64
	Minutes bool `cbor:",omitempty"`
	Values  []byte
}

// Reported says what a leader has received in a session.
type Reported struct {
	last int64     // the latest interval that was sent; 0 before the first report
	past []string  // containers of tasks whose last hour has to be sent; "" is the node
	due  time.Time // when the sending of past begins
}

// Report returns the values that a leader does not have yet, and records them in to. The values from before the
// session follow after a while, in several reports, since all nodes begin a session when the leader changes.
func (r *Recorder) Report(to *Reported, now time.Time) (out []Part) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == 0 {
		return nil
	}
	if to.last == 0 { // the first report of a session
		to.last, to.due, to.past = r.last-1, now.Add(rand.N(pastDelay)), []string{""}
		for id, s := range r.containers.byID {
			if s.task != "" {
				to.past = append(to.past, id)
			}
		}
	}
	if r.last != to.last {
		first := min(max(to.last+1, r.last-recent+1), r.last)
		out = append(out, r.host.part(first))
		for _, s := range r.containers.byID {
			if s.task != "" && s.at == r.last {
				out = append(out, s.part(first))
			}
		}
		to.last = r.last
	}
	if now.Before(to.due) {
		return out
	}
	n := min(len(to.past), pastAtOnce)
	for _, id := range to.past[:n] {
		s := &r.host
		if id != "" {
			s = r.containers.byID[id]
		}
		if s != nil && s.ring != nil {
			out = append(out, s.ring.parts(s.task)...)
		}
	}
	to.past = to.past[n:]
	return out
}

// part returns the values from an interval up to the latest one.
func (s *series) part(first int64) Part {
	if s.ring == nil {
		return Part{Task: s.task, First: s.at, Values: s.latest.appendTo(nil)}
	}
	p := Part{Task: s.task, First: first}
	for at := first; at <= s.at; at++ {
		p.Values = s.ring.at(at).appendTo(p.Values)
	}
	return p
}

// parts returns the content of the ring as two parts, the minutes and the recent intervals. Each begins at its first
// known values.
func (r *ring) parts(task string) []Part {
	part := func(first, last int64, value func(int64) Values) Part {
		for first < last && value(first) == (Values{}) {
			first++
		}
		p := Part{Task: task, First: first}
		for ; first <= last; first++ {
			p.Values = value(first).appendTo(p.Values)
		}
		return p
	}
	minute := r.last / perMinute
	old := part(minute-minutes+1, minute, r.minute)
	old.Minutes = true
	return []Part{old, part(r.last-recent+1, r.last, r.at)}
}

// Usage returns what this host, with the id of its node, and its containers have used.
func (r *Recorder) Usage(node string, q skepapi.UsageQuery) (skepapi.Usage, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	end := max(r.last, hour) // before the first measurement last is 0, and the hour must not begin below 0
	if q.All() {
		p := latest(end)
		out := p.usage()
		out.Nodes = append(out.Nodes, skepapi.NodeUsage{ID: node, Measured: r.host.measured(p)})
		for _, id := range slices.Sorted(maps.Keys(r.containers.byID)) {
			if s := r.containers.byID[id]; s.at == end {
				out.Containers = append(out.Containers, skepapi.ContainerUsage{ID: id, Measured: s.measured(p)})
			}
		}
		return out, nil
	}
	p := lastHour(end, len(q.Containers)+len(q.Nodes))
	out := p.usage()
	for _, id := range q.Nodes {
		if id != node {
			return out, errs.NotFoundf("node %s not found", id)
		}
		out.Nodes = append(out.Nodes, skepapi.NodeUsage{ID: node, Measured: r.host.measured(p)})
	}
	for _, ref := range q.Containers {
		id, s := r.container(ref)
		if s == nil {
			return out, errs.NotFoundf("No such container: %s", ref)
		}
		out.Containers = append(out.Containers, skepapi.ContainerUsage{ID: id, Measured: s.measured(p)})
	}
	return out, nil
}

// container returns the series of the container with an id or a unique prefix of it.
func (r *Recorder) container(ref string) (id string, s *series) {
	if s := r.containers.byID[ref]; s != nil || ref == "" {
		return ref, s
	}
	for candidate, candidateSeries := range r.containers.byID {
		if strings.HasPrefix(candidate, ref) {
			if s != nil {
				return "", nil
			}
			id, s = candidate, candidateSeries
		}
	}
	return id, s
}
