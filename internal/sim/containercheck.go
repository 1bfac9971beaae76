package sim

import (
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// checkContainers fails the test if two containers have the same address, host port or slot. Unlike Invariants, it
// looks at the machines and not at the store. On disconnected machines, the managers may have replaced containers
// that still run.
func (f *Fleet) checkContainers(v store.View) {
	if !f.s.checksContainers {
		return
	}
	addrs, ports, places := map[held]string{}, map[string]string{}, map[string]string{}
	for _, id := range slices.Sorted(maps.Keys(f.machines)) {
		m := f.machines[id]
		for _, task := range slices.Sorted(maps.Keys(m.containers)) {
			c := m.containers[task]
			if m.poweredOff || c.state.Terminal() {
				continue
			}
			for _, h := range c.holds {
				claim(f, addrs, h, task, fmt.Sprintf("have %v", h.addr))
			}
			if c.state < cluster.StateStarting {
				continue
			}
			for _, p := range c.ports {
				k := fmt.Sprintf("%s %d/%s", id, p.PublishedPort, p.Protocol)
				claim(f, ports, k, task, "have port "+k)
			}
			// A machine may run a container that was replaced, if it cannot know that yet or is
			// stopping the container.
			t := v.Task(task)
			if m.disconnected || m.reregister || c.stop || t == nil || startsFirst(v.Service(t.ServiceID)) {
				continue
			}
			k := fmt.Sprint(t.ServiceID, t.Key(), overlapping(v, t))
			claim(f, places, k, task, "run in place "+k)
		}
	}
}

// claim records that a container uses something, and fails the test if another container uses it
// too.
func claim[K comparable](f *Fleet, owners map[K]string, k K, task, what string) {
	if other := owners[k]; other != "" {
		f.s.T.Errorf("the containers of %s and %s both %s\n%s", f.describeTask(other), f.describeTask(task), what, f.s.Dump())
		f.s.checksContainers = false // once is enough
	}
	owners[k] = task
}

func (f *Fleet) describeTask(task string) string {
	if t := f.s.View().Task(task); t != nil {
		return f.s.line(t)
	}
	return task + " (forgotten)"
}
