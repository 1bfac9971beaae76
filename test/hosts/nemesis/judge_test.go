//go:build root

package nemesis

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// waitConverged waits until every host is active in its role and runs the tasks assigned to it.
func (n *nemesis) waitConverged() {
	n.f.T.Helper()
	n.f.Eventually("the swarm is whole", func() string {
		for _, m := range n.nodes {
			var i system.Info
			if err := n.f.Call(m, "GET", "/info", nil, &i); err != nil {
				return err.Error()
			}
			if s := i.Swarm; s.LocalNodeState != swarm.LocalNodeStateActive || s.Error != "" || s.ControlAvailable != slices.Contains(n.managers, m) {
				return fmt.Sprintf("%s is %s, a manager: %v, %s", m, s.LocalNodeState, s.ControlAvailable, s.Error)
			}
		}
		return n.inconsistency()
	})
}

// inconsistency describes a mismatch between nodes, services, tasks and containers, or returns "".
// An address or port that is allocated twice within one response fails the test at once.
func (n *nemesis) inconsistency() string {
	var nodes []swarm.Node
	var services []swarm.Service
	var tasks []swarm.Task
	for path, into := range map[string]any{"/nodes": &nodes, "/services": &services, "/tasks": &tasks} {
		if err := n.f.Call(n.managers[0], "GET", path, nil, into); err != nil {
			return err.Error()
		}
	}
	if x := slices.Concat(doubleAllocations(services, nil), doubleAllocations(nil, tasks)); len(x) > 0 {
		n.f.T.Fatalf("%v", x)
	}
	if x := doubleAllocations(services, tasks); len(x) > 0 { // may be a race between the two requests
		return fmt.Sprint(x)
	}
	hosts := map[string]string{}
	for _, x := range nodes {
		hosts[x.ID] = x.Description.Hostname
		if x.Status.State != swarm.NodeStateReady || x.ManagerStatus != nil && x.ManagerStatus.Reachability != swarm.ReachabilityReachable {
			return fmt.Sprintf("%s is %s, %+v", hosts[x.ID], x.Status.State, x.ManagerStatus)
		}
	}
	if len(nodes) != len(n.nodes) {
		return fmt.Sprintf("there are %d nodes", len(nodes))
	}
	known, up, where := map[string]bool{}, map[string]uint64{}, map[string]string{}
	for _, x := range tasks {
		known[x.ID] = true
		if x.DesiredState == swarm.TaskStateRunning && x.Status.State == swarm.TaskStateRunning {
			up[x.ServiceID]++
			where[x.ID] = hosts[x.NodeID]
		}
	}
	for _, x := range services {
		if x.Spec.Mode.Replicated == nil { // a job
			continue
		}
		if want := *x.Spec.Mode.Replicated.Replicas; up[x.ID] != want {
			return fmt.Sprintf("%s has %d of %d tasks", x.Spec.Name, up[x.ID], want)
		}
	}
	return n.compareContainers(known, where)
}

// compareContainers checks that each container belongs to a known task, and that each running task
// has a container on its host.
func (n *nemesis) compareContainers(known map[string]bool, where map[string]string) string {
	found := 0
	for _, m := range n.nodes {
		var all []container.Summary
		if err := n.f.Call(m, "GET", "/containers/json?all=1", nil, &all); err != nil {
			return err.Error()
		}
		for _, c := range all {
			id := c.Labels["com.docker.swarm.task.id"]
			switch running := c.State == container.StateRunning; {
			case !known[id]:
				return fmt.Sprintf("%s has a container without a task: %v, %s", m, c.Names, c.Status)
			case running && where[id] != m:
				return fmt.Sprintf("%s runs %v, which should run on %q", m, c.Names, where[id])
			case running:
				found++
			}
		}
	}
	if found != len(where) {
		return fmt.Sprintf("%d tasks run in %d containers", len(where), found)
	}
	return ""
}

// taskLog records the task changes that managers reported. It helps to explain requests that fail
// outside a fault.
type taskLog struct {
	stop context.CancelFunc
	done sync.WaitGroup
	said []taskChange
}

type taskChange struct {
	at   time.Time
	what string
}

// logTasks records each change of a service's tasks, as reported by the first manager that answers.
func (n *nemesis) logTasks(service string) *taskLog {
	ctx, cancel := context.WithCancel(context.Background())
	c, last := &taskLog{stop: cancel}, map[string]string{}
	c.done.Go(func() {
		for tick := time.NewTicker(fleet.PollEvery); ctx.Err() == nil; <-tick.C {
			var tasks []swarm.Task
			if !slices.ContainsFunc(n.managers, func(m string) bool {
				return n.f.Call(m, "GET", "/tasks?filters="+url.QueryEscape(`{"service":["`+service+`"]}`), nil, &tasks) == nil
			}) {
				continue
			}
			for _, x := range tasks {
				now := fmt.Sprintf("%s, wanted %s, on %s: %s %s", x.Status.State, x.DesiredState, x.NodeID, x.Status.Message, x.Status.Err)
				for _, a := range x.NetworksAttachments {
					now += fmt.Sprint(" ", a.Addresses)
				}
				if last[x.ID] != now {
					last[x.ID] = now
					c.said = append(c.said, taskChange{time.Now(), x.ID + " " + now})
				}
			}
		}
	})
	return c
}

func (c *taskLog) end() {
	c.stop()
	c.done.Wait()
}

// around returns the changes shortly before and just after at.
func (c *taskLog) around(at time.Time) (lines string) {
	for _, x := range c.said {
		if d := x.at.Sub(at); d > -15*time.Second && d < 3*time.Second {
			lines += "\n" + x.at.Format(workload.TimeFormat) + " " + x.what
		}
	}
	return lines
}

// doubleAllocations returns the addresses and published ports that have two owners.
func doubleAllocations(services []swarm.Service, tasks []swarm.Task) (found []string) {
	holders := map[string]string{}
	hold := func(what, who string) {
		if other := holders[what]; other != "" && other != who {
			found = append(found, fmt.Sprintf("%s belongs to %s and to %s", what, other, who))
		}
		holders[what] = who
	}
	for _, s := range services {
		for _, ip := range s.Endpoint.VirtualIPs {
			hold(ip.Addr.Addr().String()+" in "+ip.NetworkID, s.Spec.Name)
		}
		for _, p := range s.Endpoint.Ports {
			hold(fmt.Sprintf("port %d/%s", p.PublishedPort, p.Protocol), s.Spec.Name)
		}
	}
	for _, t := range tasks {
		if fleet.Ended(t.Status.State) {
			continue
		}
		for _, a := range t.NetworksAttachments {
			for _, ip := range a.Addresses {
				hold(ip.Addr().String()+" in "+a.Network.ID, "task "+t.ID)
			}
		}
	}
	return found
}

// during reports whether a request overlapped the fault.
func (s pastFault) during(a workload.Answer) bool {
	return a.At().Before(s.Until) && a.At().Add(time.Duration(a.Took)).After(s.From)
}

// report logs the requests to a service that were lost to each fault. It describes those lost outside a fault.
func (n *nemesis) report(service string, answers []workload.Answer) (unexplained []string) {
	t := n.f.T
	t.Logf("requests to %s:", service)
	type cost struct {
		lost, elsewhere int
		last            time.Duration
	}
	costs := make([]cost, len(n.past))
	without, held := 0, 0
	for _, a := range answers {
		if a.Err == "" {
			continue
		}
		i := slices.IndexFunc(n.past, func(s pastFault) bool { return s.during(a) })
		if i < 0 && timedOut(a) && (n.late.worst(a.At().Add(-allowance), a.At().Add(time.Duration(a.Took))) > tooLate || nearbyLatency(a, answers) > busyLatency) {
			held++
			continue
		}
		if i < 0 {
			if without++; without <= 5 {
				at := a.At().Format(workload.TimeFormat)
				t.Logf("the tasks of web around %s:%s", at, n.web.around(a.At()))
				unexplained = append(unexplained, fmt.Sprintf("%s on %s at %s, %s, when others took %v: %s",
					service, a.Node, at, n.lastFault(a.At()), nearbyLatency(a, answers), a.Err))
			}
			continue
		}
		costs[i].lost++
		if a.Node != n.past[i].host {
			costs[i].elsewhere++
		}
		costs[i].last = max(costs[i].last, a.At().Sub(n.past[i].lifted))
	}
	for i, s := range n.past {
		c := costs[i]
		t.Logf("%s %s lasted %v, the swarm was whole %v later; %d requests were lost, %d of them asked of other hosts, the last %v after its end", s.From.Format(workload.TimeFormat), s.what,
			s.lifted.Sub(s.From).Round(fleet.PollEvery), s.Until.Add(-allowance).Sub(s.lifted).Round(fleet.PollEvery), c.lost, c.elsewhere, c.last.Round(fleet.PollEvery))
	}
	t.Logf("%d requests; %d were lost while nothing was broken, %d more ran out of time while this machine held us up", len(answers), without, held)
	return unexplained
}

// lastFault says which fault came before a time.
func (n *nemesis) lastFault(at time.Time) string {
	for _, s := range slices.Backward(n.past) {
		if s.From.Before(at) {
			return fmt.Sprintf("%v after %s was over", at.Sub(s.lifted).Round(fleet.PollEvery), s.what)
		}
	}
	return "before the first fault"
}

// busyLatency is the mean latency above which one request in thousands can hit the client's
// two-second timeout.
const busyLatency = 100 * time.Millisecond

// nearbyLatency returns the mean latency of the requests that succeeded at about the same time as a.
func nearbyLatency(a workload.Answer, all []workload.Answer) time.Duration {
	took, n := time.Duration(0), time.Duration(0)
	for _, b := range all {
		if b.Err == "" && b.At().Sub(a.At()).Abs() < 2*allowance {
			took += time.Duration(b.Took)
			n++
		}
	}
	return took / max(n, 1)
}

// checkWrites checks that each manager's own store has every acknowledged write. It partitions the
// managers so that they answer from their own stores.
func (n *nemesis) checkWrites(names []string) {
	n.f.T.Helper()
	n.f.T.Logf("%d writes were acknowledged", len(names))
	if len(names) == 0 {
		n.f.T.Error("no write was acknowledged")
	}
	n.f.Eventually("each manager has every acknowledged write", func() string {
		n.waitConverged()
		for _, m := range n.managers {
			n.f.Skep("machine", "partition", m)
		}
		defer n.f.Skep("machine", append([]string{"heal"}, n.managers...)...)
		for _, m := range n.managers {
			n.f.Eventually(m+" is alone", func() string {
				var i system.Info
				if err := n.f.Call(m, "GET", "/info", nil, &i); err != nil || i.Swarm.Error == "" {
					return fmt.Sprintf("it has a leader, or %v", err)
				}
				return ""
			})
			var configs []swarm.Config
			if err := n.f.Call(m, "GET", "/configs", nil, &configs); err != nil {
				return err.Error()
			}
			has := map[string]bool{}
			for _, c := range configs {
				has[c.Spec.Name] = true
			}
			if lost := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return has[name] }); len(lost) > 0 {
				return fmt.Sprintf("%s has %d configs and lacks %d that were acknowledged: %v", m, len(has), len(lost), lost[:min(len(lost), 20)])
			}
		}
		return ""
	})
}

// checkTeardown removes the machines and checks that no links, cgroups, processes or namespaces remain.
func (n *nemesis) checkTeardown() {
	if n.f.T.Failed() || os.Getenv("SKEP_KEEP") != "" {
		return // keep the logs
	}
	bridge := n.f.Bridge()
	n.f.RemoveAll()
	look := `ip -o link | grep "$0"; ls -d /sys/fs/cgroup/"$0" /sys/fs/cgroup/*/"$0"; grep -ls "$0" /proc/[0-9]*/cgroup; grep -ls "$1" /proc/[0-9]*/mounts; ls -d "$1"; losetup -a | grep "$1"`
	n.f.Eventually("nothing of the machines is left", func() string { // killed processes take a moment to end
		left, _ := exec.Command("sh", "-c", look, bridge, n.f.Root).Output() // it fails when it finds nothing
		return string(left)
	})
}

// TestFaultAttribution tests which requests are attributed to a fault, and the detection of double
// allocations.
func TestFaultAttribution(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(int64(1000+s), 0) }
	s := pastFault{Span: workload.Span{From: at(10), Until: at(20)}}
	for asked, want := range map[int]bool{7: false, 9: true, 15: true, 19: true, 20: false} {
		if got := s.during(workload.Answer{Asked: at(asked).UnixNano(), Took: int64(2 * time.Second)}); got != want {
			t.Errorf("asked at %d, for two seconds: %v", asked, got)
		}
	}
	all := []workload.Answer{{Asked: at(10).UnixNano(), Took: int64(time.Second)}, {Asked: at(11).UnixNano(), Took: int64(3 * time.Second)}, {Asked: at(30).UnixNano()}, {Asked: at(10).UnixNano(), Took: 1 << 60, Err: "timeout"}}
	if got := nearbyLatency(all[3], all); got != 2*time.Second {
		t.Errorf("others took %v", got)
	}
	web, api := swarm.Service{}, swarm.Service{}
	web.Spec.Name, api.Spec.Name = "web", "api"
	web.Endpoint.Ports = []swarm.PortConfig{{Protocol: "tcp", PublishedPort: 80}, {Protocol: "udp", PublishedPort: 80}}
	if got := doubleAllocations([]swarm.Service{web, api}, nil); len(got) != 0 {
		t.Errorf("nothing is held twice: %v", got)
	}
	api.Endpoint.Ports = web.Endpoint.Ports[:1]
	if got := doubleAllocations([]swarm.Service{web, api}, nil); len(got) != 1 {
		t.Errorf("one port is held twice: %v", got)
	}
}
