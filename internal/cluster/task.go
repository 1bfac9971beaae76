package cluster

import (
	"fmt"
	"math"
	"net/netip"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/statustext"
)

// Task is a container that should run on a node. It refers to a version of its service's spec,
// which is stored once (see ServiceSpecVersion). Control loops write all fields except Status,
// which nodes report.
type Task struct {
	ID        string
	Version   uint64
	CreatedAt time.Time
	UpdatedAt time.Time
	// DesiredVersion is the number of the log entry in which a control loop last wrote the task. A loop's
	// write names the DesiredVersion that it has read and fails if that is outdated. Writes of Status do
	// not change it.
	DesiredVersion uint64 `json:"Wants"`

	ServiceID   string // empty for the attachment of a container outside of services
	SpecVersion uint64
	Slot        int    // 1, 2, … for replicated services, 0 for global ones; see Number
	NodeID      string // empty until assigned; global tasks have it from the start
	Desired     State
	// NotBefore is the end of the restart delay. The task then changes from the desired state
	// READY to RUNNING. Zero means no delay.
	NotBefore time.Time
	// Rejected is the reason why managers stop a task that does not fit its node any more. See
	// StatusToRecord.
	Rejected string
	// Unchecked means that the task gets no connections until it has passed the readiness check. CheckFailure says how it has
	// failed that for too long, and is empty before.
	Unchecked    bool   `json:",omitempty"`
	CheckFailure string `json:",omitempty"`
	// Networks has the addresses of the task. Package allocate writes them.
	Networks  []Attachment
	Iteration uint64 // run of the job; 0 for other services
	// Generic has the generic resources of the task.
	Generic []swarm.GenericResource
	// Volumes has the ids of the task's cluster volumes; see VolumeMounts.
	Volumes []string
	// Attach is set for the attachment of a container that is not part of a service.
	Attach *Attach

	Status Status
	// Passed has the times at which this manager saw the task reach its first states.
	Passed Passed
}

// Passed has the times at which a task was last PENDING and ASSIGNED, in milliseconds after its
// creation. 0 means unknown. It is for display only and not part of snapshots.
type Passed struct{ Pending, Assigned uint32 }

// At returns a copy of p that records when the task reached a state. after is the time since its creation.
func (p Passed) At(s State, after time.Duration) Passed {
	ms := uint32(min(max(after.Milliseconds(), 1), math.MaxUint32)) // 0 would mean unknown
	switch s {
	case StatePending:
		p.Pending = ms
	case StateAssigned:
		p.Assigned = ms
	}
	return p
}

// Attach describes a container outside of services that joins an attachable network.
type Attach struct {
	NetworkID   string
	ContainerID string
	Wanted      netip.Addr // requested address, or zero
	Names       []string   // DNS names in the network
}

// Attachment is the endpoint of a task in a network.
type Attachment struct {
	NetworkID string
	Addr      netip.Addr
	Aliases   []string
}

// Status is what a node reports about a task, or the leader before it has a node. Err has Docker's
// texts. Message describes the state.
type Status struct {
	State       State
	At          time.Time
	Message     string
	Err         string
	ContainerID string
	PID         int
	ExitCode    int
	Ports       []swarm.PortConfig // ports in host mode with the assigned numbers
	// Serving means that the task is running and, if it has a health check, healthy. See Task.Serves.
	Serving bool
	// FitsIfReplaced means that no node has room for the task, but the node of an older task of the same slot
	// would have room if that task ended.
	FitsIfReplaced bool `json:"Instead"`
	// Ended is the terminal state of a task whose cluster volumes are still mounted on its node.
	// Until they are unmounted, State does not change. Ended is not logged. The node reports it
	// again to the next leader.
	Ended State
}

// Reason returns the reason in Err.
func (s Status) Reason() statustext.Reason { return statustext.ReasonOfTask(s.Err) }

// StartsSlowly reports whether the task is starting, with the reason TaskStartsSlowly.
func (s Status) StartsSlowly() bool {
	return s.State == StateStarting && s.Reason() == statustext.TaskStartsSlowly
}

// Outcome returns the state of the task without regard to its volumes.
func (s Status) Outcome() State {
	if s.Ended != 0 {
		return s.Ended
	}
	return s.State
}

// Serves reports whether load balancers may use the task: it runs, is healthy and does not await the readiness check.
func (t *Task) Serves() bool { return t.Status.Serving && !t.Unchecked }

// Seen returns the task with its terminal state even if volumes are still mounted. In that case the result is a copy,
// with Status.Message appended to Status.Err.
func (t *Task) Seen() *Task {
	if t.Status.Ended == 0 {
		return t
	}
	c := *t
	c.Status.State = t.Status.Ended
	c.Status.Err = strings.TrimPrefix(t.Status.Err+"; "+t.Status.Message, "; ")
	return &c
}

// StatusToRecord returns the status to record for an observed one. If managers stopped the task because it
// does not fit its node any more, the result is REJECTED.
func (t *Task) StatusToRecord(st Status) Status {
	if t.Rejected != "" && st.State.Terminal() && st.State < StateRejected {
		st.State, st.Message, st.Err = StateRejected, "task rejected by constraint enforcer", t.Rejected
	}
	return st
}

// Number returns the slot as shown to users. Slots of jobs start at 0, as in Docker, and clients
// rely on that.
func (t *Task) Number() int {
	if t.Slot > 0 && t.Iteration > 0 {
		return t.Slot - 1
	}
	return t.Slot
}

// Name returns the name of the task and of its container: service.slot.id, or service.node.id if
// Number is 0, as it is for global services and for the first slot of a job.
func (t *Task) Name(service string) string {
	if n := t.Number(); n > 0 {
		return fmt.Sprintf("%s.%d.%s", service, n, t.ID)
	}
	return fmt.Sprintf("%s.%s.%s", service, t.NodeID, t.ID)
}

// Docker's labels for the container of a task.
const (
	LabelTask        = "com.docker.swarm.task"
	LabelTaskID      = "com.docker.swarm.task.id"
	LabelTaskName    = "com.docker.swarm.task.name"
	LabelNodeID      = "com.docker.swarm.node.id"
	LabelServiceID   = "com.docker.swarm.service.id"
	LabelServiceName = "com.docker.swarm.service.name"
)

// Active reports whether the task should run and has not ended.
func (t *Task) Active() bool {
	return t.Desired <= StateRunning && t.Status.State <= StateRunning
}

// SlotKey is the place of a task in its service: a slot, or a node for global services.
type SlotKey struct {
	Slot   int
	NodeID string
}

// Key returns the place of the task.
func (t *Task) Key() SlotKey {
	if t.Slot > 0 {
		return SlotKey{Slot: t.Slot}
	}
	return SlotKey{NodeID: t.NodeID}
}

// EndedByItself reports whether the task ended without a request to stop.
func (t *Task) EndedByItself() bool {
	return t.Status.State == StateComplete || t.Status.State == StateFailed || t.Status.State == StateRejected
}

// LostWithHost reports whether the task has failed for that reason, which says nothing about its spec.
func (t *Task) LostWithHost() bool { return t.Status.Reason() == statustext.TaskLostWithHost }

// MayBeAlive reports whether the container of the task may still be running: a node has received
// the task and has not reported its end.
func (t *Task) MayBeAlive() bool {
	return t.Status.State >= StateAssigned && t.Status.State <= StateRunning
}

// AddrIn returns the address of the task in a network, or the zero Addr.
func (t *Task) AddrIn(networkID string) netip.Addr {
	for _, at := range t.Networks {
		if at.NetworkID == networkID {
			return at.Addr
		}
	}
	return netip.Addr{}
}

// Lacks reports whether the task's addresses have been allocated and none of them is in the given network.
func (t *Task) Lacks(networkID string) bool {
	// A task has been allocated if it has left the state NEW or has any address.
	return (t.Status.State > StateNew || len(t.Networks) > 0) && !t.AddrIn(networkID).IsValid()
}
