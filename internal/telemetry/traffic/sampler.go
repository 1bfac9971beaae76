package traffic

import (
	"context"
	"time"
)

const (
	// sampleInterval is the time between two readings of the tasks. Package history reads all containers, but
	// too seldom to follow a load.
	sampleInterval = 2 * time.Second
	// averagedIntervals is the number of intervals over which the CPU time is averaged.
	averagedIntervals = 2
	// startTime is the age up to which a task may still be busy with its own start.
	startTime = 30 * time.Second
)

// Counters are what the kernel has counted for the container of a task.
type Counters struct {
	Task    string
	Started time.Time
	CPU     time.Duration
	Memory  uint64
}

// TaskUse is what a task has used in the last seconds.
type TaskUse struct {
	Task   string
	CPU    float64 // cores
	Memory uint64
	Young  bool `cbor:",omitempty"` // it may still be busy with its own start
}

// SetSampled replaces the ids of the services whose tasks Sample measures. A nil Node ignores them.
func (n *Node) SetSampled(services []string) {
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sampled = services
	signal(n.sampledChanged)
}

// Sample reports the use of tasks until ctx ends. read returns the counters of the running tasks of some services.
func (n *Node) Sample(ctx context.Context, read func(services []string) []Counters) error {
	var past readings
	for {
		n.mu.Lock()
		services := n.sampled
		n.mu.Unlock()
		var next <-chan time.Time
		var changed <-chan struct{}
		if len(services) == 0 {
			past, changed = nil, n.sampledChanged
		} else {
			n.setTasks(past.add(time.Now(), read(services)))
			next = time.After(sampleInterval)
		}
		select {
		case <-next:
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

func (n *Node) setTasks(tasks []TaskUse) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tasks = tasks[:min(len(tasks), maxReported)]; len(tasks) > 0 {
		signal(n.changed)
	}
}

// readings are the latest counters, the oldest first.
type readings []reading

type reading struct {
	at    time.Time
	tasks map[string]Counters
}

// add records a reading, and returns the use of the tasks that have run since the oldest one. All values thus cover
// the same time, so that a load that moves to a new task is not counted twice.
func (r *readings) add(now time.Time, all []Counters) (used []TaskUse) {
	latest := reading{now, make(map[string]Counters, len(all))}
	for _, c := range all {
		latest.tasks[c.Task] = c
	}
	if *r = append(*r, latest); len(*r) <= averagedIntervals {
		return nil
	}
	oldest := (*r)[0]
	*r = (*r)[1:]
	for _, c := range all {
		// Skip a container that is new or was started again, since its counters are not comparable.
		if old, ran := oldest.tasks[c.Task]; ran && old.Started.Equal(c.Started) && old.CPU <= c.CPU {
			cores := (c.CPU - old.CPU).Seconds() / now.Sub(oldest.at).Seconds()
			used = append(used, TaskUse{c.Task, cores, c.Memory, now.Sub(c.Started) < startTime})
		}
	}
	return used
}
