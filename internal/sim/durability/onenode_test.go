package durability

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// member returns a service of the stack app with the label skep.one-node.
func member(name string, replicas uint64, volumes ...string) swarm.ServiceSpec {
	c := &swarm.ContainerSpec{Image: "cron", Args: []string{name}}
	for _, volume := range volumes {
		c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: "app_" + volume, Target: "/" + volume})
	}
	return swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "app_" + name, Labels: map[string]string{cluster.LabelStack: "app", labels.OneNode: "true"}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: c},
	}
}

func constrained(spec swarm.ServiceSpec, constraint string) swarm.ServiceSpec {
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{constraint}}
	return spec
}

func ungrouped(specs ...swarm.ServiceSpec) (out []swarm.ServiceSpec) {
	for _, spec := range specs {
		spec.Labels = maps.Clone(spec.Labels)
		delete(spec.Labels, labels.OneNode)
		out = append(out, spec)
	}
	return out
}

// settle lets half a minute pass, and returns the hosts with tasks and the reasons of the tasks that do not serve.
func (w *world) settle() (hosts []*host, reasons []string) {
	w.pass(30 * time.Second)
	v := w.prod.store.View()
	for _, s := range v.Services() {
		for _, t := range v.TasksOf(s.ID) {
			if t.Active() && !t.Status.Serving {
				reasons = append(reasons, t.Status.Err)
			}
		}
	}
	return slices.DeleteFunc(w.prod.allHosts(), func(h *host) bool { return !h.connected() || len(h.Running()) == 0 }), reasons
}

// onOneNode requires that all tasks serve on one host other than not, which may be nil, and returns that host.
func (w *world) onOneNode(not *host) *host {
	w.t.Helper()
	hosts, reasons := w.settle()
	if len(hosts) != 1 || hosts[0] == not || len(reasons) > 0 {
		w.fatal("tasks run on %d hosts or on the wrong one, and wait for %q", len(hosts), reasons)
	}
	return hosts[0]
}

func (w *world) waits(words string) {
	w.t.Helper()
	if _, reasons := w.settle(); !strings.Contains(strings.Join(reasons, "\n"), words) {
		w.fatal("no task waits with %q", words)
	}
}

func TestAGroupRunsOnOneNode(t *testing.T) {
	app, db, web, cache := member("app", 1, "a"), member("db", 1, "b"), member("web", 3), member("cache", 1)
	web.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst}
	deploy := func(w *world, specs ...swarm.ServiceSpec) { w.apply(w.prod, specs) }
	for name, play := range map[string]func(*world){
		"a later service joins two volumes": func(w *world) {
			deploy(w, app, db)
			w.pass(time.Second)
			deploy(w, app, db, member("backup", 1, "a", "b"))
			w.onOneNode(nil)
		},
		"drain and move": func(w *world) {
			deploy(w, app, db, web, cache)
			first := w.onOneNode(nil)
			w.drain(first)
			w.onOneNode(first)
			w.setAvailability(first, swarm.NodeAvailabilityActive)
			w.app.volume = "app_a"
			if w.move(first); w.onOneNode(nil) != first {
				w.fatal("the group has not followed its volume")
			}
		},
		"a drain without another node stops nothing": func(w *world) {
			deploy(w, db, constrained(cache, "node.hostname==c"))
			w.drain(w.onOneNode(nil))
			w.onOneNode(nil)
		},
		"a spread stack": func(w *world) {
			deploy(w, ungrouped(app, db, member("queue", 1, "c"), web, cache)...)
			if hosts, _ := w.settle(); len(hosts) != 3 {
				w.fatal("the stack is not spread")
			}
			deploy(w, app, db, member("queue", 1, "c"), web, cache)
			w.onOneNode(nil)
		},
		"a later constraint moves the data": func(w *world) {
			deploy(w, app, db, web)
			first := w.onOneNode(nil)
			deploy(w, app, db, web, constrained(cache, "node.hostname!="+first.name))
			w.onOneNode(first)
		},
		"without data": func(w *world) {
			deploy(w, ungrouped(web, cache)...)
			w.settle()
			deploy(w, web, cache)
			h := w.onOneNode(nil)
			deploy(w, web, constrained(cache, "node.hostname!="+h.name))
			h = w.onOneNode(h)
			w.cutOff(h)
			w.onOneNode(h)
		},
		"contradicting constraints": func(w *world) {
			deploy(w, constrained(db, "node.hostname==b"))
			w.onOneNode(nil)
			deploy(w, constrained(db, "node.hostname==b"), constrained(cache, "node.hostname==c"))
			w.waits("on node b (scheduling constraints not satisfied on 1 node), and their data cannot move: no suitable node")
		},
		"the node with the data is lost": func(w *world) {
			deploy(w, app, db, web)
			h := w.onOneNode(nil)
			w.cutOff(h)
			w.waits("is on node " + h.name + ", which is lost")
			w.bringBack(h)
			w.onOneNode(nil)
		},
		"replicas and jobs follow a kept volume without the label": func(w *world) {
			specs := ungrouped(app, member("worker", 3, "a"), member("job", 0, "a"))
			specs[2].Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: new(uint64(3))}}
			for _, spec := range specs {
				spec.Labels[labels.KeepData] = "true"
			}
			deploy(w, specs...)
			w.onOneNode(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 0)
				w.prod.destroy()
				w.model.sharing = true
				w.prod = w.newSite(w.newState(nil), "a", "b", "c")
				play(w)
			})
		})
	}
}
