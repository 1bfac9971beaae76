// Package traffic carries the load of services, their requests and what their tasks use, from the nodes to the
// memory of the leader, which scales services by it.
package traffic

import (
	"maps"
	"slices"
	"sync"
)

// Load is the use of a service on a node.
type Load struct {
	Service string // id
	// Requests is the number of HTTP requests since the last report. It is zero if the service only has open
	// requests or connections.
	Requests uint64 `cbor:",omitempty"`
}

// Report is what a node tells the leader.
type Report struct {
	Load []Load `cbor:",omitempty"`
	// Draining has all tasks that get no new requests, but at which the gateway of the node has open ones.
	Draining []string `cbor:",omitempty"`
	// Tasks has the latest values of Node.Sample, once.
	Tasks []TaskUse `cbor:",omitempty"`
}

// Limits of a Node.
const (
	maxReported = 1000   // entries in each list of a Report
	maxPending  = 10_000 // services
)

// Node collects what a node has to report. Its methods are safe for concurrent use.
type Node struct {
	changed, sampledChanged chan struct{} // capacity 1

	mu       sync.Mutex
	requests map[string]uint64 // by service, since the last Take
	draining []string
	sampled  []string
	tasks    []TaskUse
}

// NewNode returns a Node with nothing to report.
func NewNode() *Node {
	return &Node{changed: make(chan struct{}, 1), sampledChanged: make(chan struct{}, 1), requests: map[string]uint64{}}
}

// Add records that a service is in use.
func (n *Node) Add(l Load) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, known := n.requests[l.Service]; known || len(n.requests) < maxPending {
		n.requests[l.Service] += l.Requests
		signal(n.changed)
	}
}

// SetDraining replaces Report.Draining.
func (n *Node) SetDraining(tasks []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if tasks = tasks[:min(len(tasks), maxReported)]; !slices.Equal(tasks, n.draining) {
		n.draining = tasks
		signal(n.changed)
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Changed signals that Take has something new. A nil Node never does.
func (n *Node) Changed() <-chan struct{} {
	if n == nil {
		return nil
	}
	return n.changed
}

// Take returns the next report and forgets its load. That of a nil Node is empty.
func (n *Node) Take() (r Report) {
	if n == nil {
		return r
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r.Draining, r.Tasks, n.tasks = n.draining, n.tasks, nil
	for _, id := range slices.Sorted(maps.Keys(n.requests)) {
		if len(r.Load) == maxReported {
			signal(n.changed)
			break
		}
		r.Load = append(r.Load, Load{id, n.requests[id]})
		delete(n.requests, id)
	}
	return r
}
