package sim

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/testenv"
)

// TestChaos applies random user actions and faults of hosts and leaders for five minutes. Afterwards every
// service must converge to its last spec.
func TestChaos(t *testing.T) {
	for _, n := range testenv.Seeds(t, 8) {
		t.Run(fmt.Sprint("seed", n), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := &chaos{Swarm: New(t, int64(n)), want: map[string]uint64{}}
				c.play()
			})
		})
	}
}

// TestASeedReplays: a seed always produces the same run, so that failures can be reproduced.
func TestASeedReplays(t *testing.T) {
	var seen []string
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			c := &chaos{Swarm: New(t, 3), want: map[string]uint64{}}
			c.play()
			seen = append(seen, fmt.Sprintf("%d entries, %d bytes\n%s", c.View().Index(), c.LogBytes(), c.Dump()))
		})
	}
	if seen[0] != seen[1] {
		t.Errorf("the first time:\n%s\nthe second:\n%s", seen[0], seen[1])
	}
}

type chaos struct {
	*Swarm
	nodes []string
	down  map[string]bool
	want  map[string]uint64 // replicas by service; global ones have ^0
	jobs  map[string]int    // number of tasks that must complete, by job
	back  string
	made  int
}

func (c *chaos) play() {
	c.Flaky(10 * c.Intn(2))
	c.nodes, c.down = c.Fleet.AddMany(5), map[string]bool{}
	c.back = c.Network(swarm.NetworkSpec{ // small, so that addresses are soon reused
		Annotations: swarm.Annotations{Name: "back"},
		IPAMOptions: &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: prefix("10.9.0.0/26")}}},
	})
	c.jobs = map[string]int{
		c.Create(Job("migrate", "once 20s", 5, 2)): 5, c.Create(GlobalJob("clean", "once 20s")): len(c.nodes),
	}
	for i := range 30 {
		c.event()
		time.Sleep(c.Random(20 * time.Second))
		if i%10 == 9 {
			c.rerunJob()
		}
	}
	c.Flaky(0)
	c.Fleet.Heal(slices.Sorted(maps.Keys(c.down))...)
	for _, id := range c.nodes {
		c.Fleet.Clock(id, 0)
		c.Fleet.Change(id, func(n *cluster.Node) { n.Spec.Availability, n.Spec.Labels = swarm.NodeAvailabilityActive, nil })
	}
	c.Until(5*time.Minute, "all as wanted", func(v store.View) bool {
		for id, n := range c.want {
			if n == ^uint64(0) {
				n = uint64(len(c.nodes))
			}
			if !Settled(v, id, int(n)) || !allUpToDate(v, id) {
				return false
			}
		}
		for id, n := range c.jobs {
			if Completed(v, id) != n {
				return false
			}
		}
		return true
	})
	time.Sleep(time.Minute)
	before := c.View().Index()
	time.Sleep(2 * time.Minute) // every loop has run again
	if now := c.View().Index(); now != before {
		c.T.Errorf("%d entries were written while idle\n%s", now-before, c.Dump())
	}
	for id := range c.jobs {
		if alive := c.Fleet.Alive(id); alive != 0 {
			c.T.Errorf("%d containers of a job that is done still run\n%s", alive, c.Dump())
		}
	}
	for id := range c.want {
		if alive, wanted := c.Fleet.Alive(id), Running(c.View(), id); alive != wanted {
			c.T.Errorf("service %s: %d containers run, %d are wanted\n%s", c.View().Service(id).Spec.Name, alive, wanted, c.Dump())
		}
	}
	for _, task := range c.View().Tasks() {
		if c.View().Service(task.ServiceID) == nil {
			c.T.Errorf("task %s is left of a service that is gone", c.line(task))
		}
	}
}

// rerunJob runs a random job again, whether or not it has completed.
func (c *chaos) rerunJob() {
	ids := slices.Sorted(maps.Keys(c.jobs))
	c.Update(ids[c.Intn(len(ids))], image(fmt.Sprintf("once %ds", 1+c.Intn(30))))
}

func (c *chaos) anyService() (string, bool) {
	ids := slices.Sorted(maps.Keys(c.want))
	if len(ids) == 0 {
		return "", false
	}
	return ids[c.Intn(len(ids))], true
}

func (c *chaos) create() {
	c.made++
	spec := Replicated(fmt.Sprint("s", c.made), "ok", uint64(c.Intn(8)))
	want := *spec.Mode.Replicated.Replicas
	if c.Intn(4) == 0 {
		spec.Mode, want = swarm.ServiceMode{Global: &swarm.GlobalService{}}, ^uint64(0)
	}
	if c.Intn(2) == 0 {
		spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: c.back}}
	}
	switch c.Intn(5) {
	case 0, 1:
		spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
	case 2: // one of two host ports, for which services compete
		if port := uint32(8000 + c.Intn(2)); want != ^uint64(0) && c.onHostPort(port) < 2 { // so that all tasks fit
			spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
				TargetPort: 80, PublishedPort: port, PublishMode: swarm.PortConfigPublishModeHost,
			}}}
			want = min(want, 2)
			spec.Mode.Replicated.Replicas = &want
		}
	}
	if c.Intn(3) == 0 {
		spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.x!=2"}}
	}
	spec.UpdateConfig = &swarm.UpdateConfig{
		Parallelism: uint64(c.Intn(3)), Delay: c.Random(3 * time.Second), Monitor: time.Second,
		FailureAction: swarm.UpdateFailureActionContinue, Order: swarm.UpdateOrderStopFirst,
	}
	if c.Intn(2) == 0 {
		spec.UpdateConfig.Order = swarm.UpdateOrderStartFirst
	}
	c.want[c.Create(spec)] = want
}

func (c *chaos) event() {
	node := c.nodes[c.Intn(len(c.nodes))]
	id, any := c.anyService()
	switch e := c.Intn(15); {
	case !any || e == 0:
		c.create()
	case e == 1 && c.want[id] != ^uint64(0):
		c.want[id] = uint64(c.Intn(10))
		if hostPortOf(c.View().Service(id)) != 0 {
			c.want[id] %= 3
		}
		c.Scale(id, c.want[id])
	case e <= 3:
		c.Update(id, image(fmt.Sprint("ok v", c.Intn(1000))))
	case e == 4 && len(c.want) > 4:
		delete(c.want, id)
		c.Remove(id)
	case e == 5 || e == 6:
		if ts := c.View().TasksOf(id); len(ts) > 0 {
			c.Fleet.Fail(ts[c.Intn(len(ts))])
		}
	case e == 7 || e == 8:
		c.toggle(node)
	case e == 9:
		c.Fleet.Availability(node, []swarm.NodeAvailability{
			swarm.NodeAvailabilityActive, swarm.NodeAvailabilityActive, swarm.NodeAvailabilityPause, swarm.NodeAvailabilityDrain,
		}[c.Intn(4)])
	case e == 10:
		c.LoseLeader()
	case e == 11:
		c.Fleet.Change(node, func(n *cluster.Node) { n.Spec.Labels = map[string]string{"x": fmt.Sprint(c.Intn(3))} })
	case e == 12:
		c.partitionSome()
	case e == 13:
		c.isolate()
	case e == 14: // clock skew; reset at the end, and sometimes before
		c.Fleet.Clock(node, []time.Duration{0, c.Random(3 * time.Hour), -c.Random(3 * time.Hour)}[c.Intn(3)])
	}
}

// hostPortOf returns the host-mode port that a service publishes, or 0.
func hostPortOf(svc *cluster.Service) uint32 {
	if e := svc.Spec.EndpointSpec; e != nil && len(e.Ports) > 0 && cluster.HostPort(e.Ports[0]) {
		return e.Ports[0].PublishedPort
	}
	return 0
}

// onHostPort counts the services that publish a port in host mode.
func (c *chaos) onHostPort(port uint32) (n int) {
	for _, svc := range c.View().Services() {
		if hostPortOf(svc) == port {
			n++
		}
	}
	return n
}

// partitionSome partitions a random group of nodes. Sometimes they are back before the leader notices, and
// sometimes the leader is lost meanwhile.
func (c *chaos) partitionSome() {
	var group []string
	for _, i := range c.perm(len(c.nodes))[:1+c.Intn(3)] {
		if id := c.nodes[i]; !c.down[id] && len(c.down) < 4 {
			group = append(group, id)
			c.down[id] = true
		}
	}
	c.partitionFor(group, c.Random(2*detection))
	if c.Intn(2) == 0 {
		c.Fleet.Heal(group...)
		for _, id := range group {
			delete(c.down, id)
		}
	}
}

// isolate partitions the leader from all remaining nodes, and then reconnects them to it or to its successor.
func (c *chaos) isolate() {
	var group []string
	for _, id := range c.nodes {
		if !c.down[id] {
			group = append(group, id)
		}
	}
	c.partitionFor(group, c.Random(10*detection))
	c.Fleet.Heal(group...)
}

// partitionFor partitions nodes for d, during which the leader may be lost or a service updated. If d reaches
// the detection time, the nodes are marked down.
func (c *chaos) partitionFor(group []string, d time.Duration) {
	c.Fleet.Partition(group...)
	time.Sleep(d / 2)
	if d >= detection && c.Intn(2) == 0 {
		c.Fleet.Down(group...) // the leader has not changed yet
	}
	switch id, any := c.anyService(); {
	case c.Intn(3) == 0:
		c.LoseLeader()
	case any && c.Intn(2) == 0:
		c.Update(id, image(fmt.Sprint("ok v", c.Intn(1000))))
	}
	time.Sleep(d / 2)
	if d >= detection {
		c.Fleet.Down(group...)
	}
}

func (c *chaos) perm(n int) []int {
	out := make([]int, n)
	for i := range out {
		j := c.Intn(i + 1)
		out[i], out[j] = out[j], i
	}
	return out
}

// toggle cuts off or kills a node, or heals it; at most two are down at once.
func (c *chaos) toggle(node string) {
	switch {
	case c.down[node]:
		delete(c.down, node)
		c.Fleet.Heal(node)
	case len(c.down) < 2:
		c.down[node] = true
		if c.Intn(2) == 0 {
			c.Fleet.Kill(node)
		} else {
			c.Fleet.PartitionUntilDown(node)
		}
	}
}
