package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// These methods connect machines with the managers and disconnect them.

// detection is the time until managers mark a lost node as down.
const detection = 2500 * time.Millisecond

// Kill switches a machine off: its containers end at once, and their exits are not reported.
func (f *Fleet) Kill(id string) {
	f.do(func() { f.machines[id].poweredOff, f.machines[id].disconnected = true, true })
	f.awaitDown(id)
}

// PartitionUntilDown disconnects a machine until its node is down. Its containers keep running.
func (f *Fleet) PartitionUntilDown(id string) {
	f.Partition(id)
	f.awaitDown(id)
}

// Partition disconnects machines from the managers at the same time. They keep their last assignments, and
// managers have not noticed yet.
func (f *Fleet) Partition(ids ...string) {
	f.do(func() {
		for _, id := range ids {
			f.machines[id].disconnected = true
		}
	})
}

// awaitDown waits as long as managers take to notice the loss, and marks the nodes as down.
func (f *Fleet) awaitDown(ids ...string) {
	time.Sleep(detection)
	f.Down(ids...)
}

// Down marks nodes as down, as a leader does that has received no heartbeats.
func (f *Fleet) Down(ids ...string) {
	for _, id := range ids {
		f.Change(id, func(n *cluster.Node) {
			n.Status = cluster.NodeStatus{State: swarm.NodeStateDown, Message: "heartbeat failure", Since: time.Now()}
		})
		f.s.Store.ObserveNode(id, cluster.NodeStatus{}) // removes the state Unknown that the change of leader has set
	}
}

// Heal reconnects machines: they register, report the status of all their containers and receive their
// assignments.
func (f *Fleet) Heal(ids ...string) {
	for _, id := range ids {
		f.Change(id, func(n *cluster.Node) {
			n.Status = cluster.NodeStatus{State: swarm.NodeStateReady, Since: time.Now()}
		})
		f.s.Store.ObserveNode(id, cluster.NodeStatus{})
		f.do(func() {
			m := f.machines[id]
			if m.poweredOff {
				m.containers = map[string]*container{}
			}
			m.poweredOff, m.disconnected, m.reregister = false, false, true
		})
	}
}

// register lets connected machines register with a new leader.
func (f *Fleet) register() {
	f.do(func() {
		for _, id := range slices.Sorted(maps.Keys(f.machines)) {
			time.AfterFunc(100*time.Millisecond+f.random.Random(3*time.Second), func() {
				f.do(func() {
					if m := f.machines[id]; m != nil && !m.disconnected {
						m.reregister = true
						f.s.Store.ObserveNode(id, cluster.NodeStatus{})
					}
				})
			})
		}
	})
}

// fullReport returns what a machine reports when it registers: the states of all of its containers,
// even if they were reported before or their tasks should stop. It skips containers of deleted
// tasks.
func (f *Fleet) fullReport(m *machine, v store.View) (out []store.Change) {
	var observed []store.Observation
	for _, task := range slices.Sorted(maps.Keys(m.containers)) {
		if t := v.Task(task); t == nil || t.NodeID != m.id {
			continue
		}
		st := f.status(m, m.containers[task])
		if st.State < cluster.StateRunning {
			observed = append(observed, store.Observation{TaskID: task, Status: st})
			continue
		}
		out = append(out, store.SetStatus(task, st))
	}
	f.s.Store.ObserveAll(observed)
	return out
}
