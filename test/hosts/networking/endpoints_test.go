//go:build root

package networking

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	followNet   = "follow"
	followShare = 20 // the default; a full run makes 200 changes
)

// TestNoStaleEndpoints checks that DNS names, virtual IPs and the routing mesh follow the replicated state.
// At random it scales a service, kills its containers, drains nodes, cuts their power and kills the
// leader. Meanwhile every node resolves the service's names and is used to connect through the
// virtual IP and the mesh. No answer may point at a task that has been gone for more than a second.
//
// A task is gone when its process has exited. If it was lost with its host, it is gone once the
// cluster marks the host as down. A node without a session with a leader, during an election or
// after a reboot, gets no updates; its second starts when it reconnects (timeline.disconnected).
//
// SKEP_SEED replays a run. SKEP_CHANGES sets the number of changes (200 for a full run).
func TestNoStaleEndpoints(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Alone(t)
	seed := testenv.Seed(t)
	changes, err := strconv.Atoi(cmp.Or(os.Getenv("SKEP_CHANGES"), strconv.Itoa(followShare)))
	if err != nil {
		t.Fatalf("SKEP_CHANGES: %v", err)
	}

	managers, workers := []string{"m1", "m2", "m3"}, []string{"w1", "w2"}
	nodes := slices.Concat(managers, workers)
	f := fleet.New(t, nodes...)
	f.Swarm(managers, workers)
	f.Load("busybox", nodes...)
	f.Do("m1", "network create -d overlay --attachable --ipv6 --subnet 10.45.0.0/16 --subnet fd45::/64 "+followNet)
	f.Do("m1", "service create --detach --name web --replicas 5 --network "+followNet+" --publish 8080:80 --restart-delay 0s --stop-grace-period 2s skep/whoami")
	f.Running("m1", "web", 5)

	c := &changer{f: f, w: watch(f, "web", nodes), r: rand.New(rand.NewPCG(seed, 0)), managers: managers, nodes: nodes, replicas: 5}
	t.Cleanup(func() { c.w.end() })
	c.w.h.vip = vip(f, "web", followNet)
	dir := checkers(f, nodes)
	for _, n := range nodes {
		addIPv6(c.f, n)
	}
	mesh := workload.AskMesh(f, nodes, f.IP, "mesh")
	mesh6 := workload.AskMesh(f, nodes, func(n string) string { return "[" + ipv6(f, n) + "]" }, "mesh6")
	f.Eventually("the first leader is seen", func() string {
		if c.w.allConnected() {
			return ""
		}
		return "it is not"
	})
	for range changes {
		c.change()
	}
	c.settle()
	answers := slices.Concat(mesh(), mesh6(), readAnswers(t, dir))
	c.report(answers, c.w.end())
}

// vip returns a service's virtual address in a network.
func vip(f *fleet.Fleet, service, network string) string {
	id := f.Do("m1", "network inspect --format {{.Id}} "+network)
	for line := range strings.Lines(f.Do("m1", "service inspect --format", "{{range .Endpoint.VirtualIPs}}{{.NetworkID}} {{.Addr}}\n{{end}}", service)) {
		if p := strings.Fields(line); len(p) == 2 && p[0] == id {
			addr, _, _ := strings.Cut(p[1], "/")
			return addr
		}
	}
	f.T.Fatalf("%s has no virtual address in %s", service, network)
	return ""
}

// checkers starts a checker on every node and returns the directory of their output. They are
// standalone containers, so a drain does not stop them.
func checkers(f *fleet.Fleet, nodes []string) string {
	f.T.Helper()
	dir := f.T.TempDir()
	build := exec.Command("go", "build", "-ldflags=-s", "-o", filepath.Join(dir, "checker"), "../programs/checker")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		f.T.Fatalf("checker: %v\n%s", err, out)
	}
	for _, n := range nodes {
		f.Do(n, fmt.Sprintf("run -d --name checker --restart always --network %s -v %s:/checker busybox /checker/checker %s web /checker/%s.json", followNet, dir, n, n))
	}
	for _, n := range nodes {
		f.Eventually("the checker on "+n, func() string {
			if st, err := os.Stat(filepath.Join(dir, n+".json")); err != nil || st.Size() == 0 {
				return "it says nothing: " + f.Try(n, "logs checker").Err
			}
			return ""
		})
	}
	return dir
}

// readAnswers returns the checkers' answers. It skips lines that a power cut truncated.
func readAnswers(t *testing.T, dir string) []workload.Answer {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil {
		t.Fatal(err)
	}
	var all []workload.Answer
	for _, name := range files {
		file, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		for lines := bufio.NewScanner(file); lines.Scan(); {
			var a workload.Answer
			if json.Unmarshal(lines.Bytes(), &a) == nil && a.Asked > 0 {
				all = append(all, a)
			}
		}
		file.Close()
	}
	return all
}

// pairedIPv4 returns the IPv4 address paired with an IPv6 address of the network; see cluster.Subnets.
func pairedIPv4(six netip.Addr) string {
	b := six.As16()
	return fmt.Sprintf("10.45.%d.%d", b[14], b[15])
}

// ipv6 returns the IPv6 address that addIPv6 gives a machine.
func ipv6(f *fleet.Fleet, machine string) string {
	return "fd78::" + strings.ReplaceAll(f.IP(machine), ".", ":")
}

// addIPv6 sets up IPv6 between a machine and this host.
func addIPv6(f *fleet.Fleet, machine string) {
	f.T.Helper()
	f.Inside(machine, "ip addr add "+ipv6(f, machine)+"/64 dev eth0 nodad")
	_, dev, _ := strings.Cut(f.Exec(nil, "ip", "-o", "route", "get", f.IP(machine)).Out, " dev ")
	f.Exec(nil, "ip", "addr", "replace", "fd78::1/64", "dev", strings.Fields(dev)[0], "nodad")
}

// changer makes random changes to the swarm.
type changer struct {
	f               *fleet.Fleet
	w               *watcher
	r               *rand.Rand
	managers, nodes []string
	replicas        int
	drained, off    string // at most one node each
	onAfter         int    // changes left until the machine that is off is started
	elections       []time.Duration
	moves           []time.Duration
	counts          [5]int
}

var changeNames = [5]string{"scale", "kill", "drain", "power", "lead"}

// change makes one change and waits for a random time. The longer waits let the swarm converge.
func (c *changer) change() {
	if c.off != "" {
		if c.onAfter--; c.onAfter <= 0 {
			c.powerOn()
		}
	}
	kind := []int{0, 0, 0, 0, 1, 1, 1, 2, 2, 3, 4}[c.r.IntN(11)]
	if c.off != "" && kind > 2 {
		kind = c.r.IntN(3)
	}
	c.counts[kind]++
	c.record(kind)
	switch kind {
	case 0:
		c.replicas = 2 + c.r.IntN(7)
		c.f.Do(c.via(), fmt.Sprintf("service scale --detach web=%d", c.replicas))
	case 1:
		c.kill()
	case 2:
		c.drain()
	case 3:
		c.cut(c.nodes[c.r.IntN(len(c.nodes))])
	case 4:
		c.killLeader()
	}
	time.Sleep([]time.Duration{0, 100, 300, 1000, 2500}[c.r.IntN(5)] * time.Millisecond)
}

// record adds the next change to the timeline, for failure messages.
func (c *changer) record(kind int) {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	c.w.h.done = append(c.w.h.done, event{time.Now(), changeNames[kind]})
}

// via waits for a leader and returns a manager that is on.
func (c *changer) via() string {
	c.f.T.Helper()
	c.f.Eventually("every node that is on hears a leader", func() string {
		c.w.mu.Lock()
		defer c.w.mu.Unlock()
		for _, m := range c.nodes {
			if c.w.isDisconnected(m) && m != c.off {
				return m + " does not"
			}
		}
		return ""
	})
	on := slices.DeleteFunc(slices.Clone(c.managers), func(m string) bool { return m == c.off })
	return on[c.r.IntN(len(on))]
}

// kill kills the process of one running task.
func (c *changer) kill() {
	ts := c.f.Tasks(c.via(), "web", "desired-state=running")
	ts = slices.DeleteFunc(ts, func(x fleet.Task) bool { return x.Node == c.off || !strings.HasPrefix(x.State, "Running") })
	if len(ts) == 0 {
		return
	}
	slices.SortFunc(ts, func(a, b fleet.Task) int { return cmp.Compare(a.Name, b.Name) })
	x := ts[c.r.IntN(len(ts))]
	if id := c.f.Try(x.Node, "ps -q --filter label=com.docker.swarm.task.id="+x.ID); strings.TrimSpace(id.Out) != "" {
		c.f.Try(x.Node, "kill "+strings.TrimSpace(id.Out)) // it may have exited already
	}
}

// drain drains a random node, or reactivates the one that is drained.
func (c *changer) drain() {
	if c.drained != "" {
		c.f.Do(c.via(), "node update --availability active "+c.drained)
		c.drained = ""
		return
	}
	c.drained = c.nodes[c.r.IntN(len(c.nodes))]
	c.f.Do(c.via(), "node update --availability drain "+c.drained)
}

// cut cuts a machine's power and waits until the cluster has seen it.
func (c *changer) cut(machine string) {
	c.via()
	leader, _ := c.w.state(machine)
	begun := time.Now()
	cut := func() {
		c.w.power(machine, false)
		c.f.Skep("machine", "kill", machine)
	}
	c.off, c.onAfter = machine, 1+c.r.IntN(3)
	if machine == leader {
		c.w.loseLeader(cut)
		c.waitForLeader(begun, machine)
	} else {
		cut()
	}
	c.f.Eventually(machine+" is seen to be lost", func() string {
		if _, s := c.w.state(machine); s != swarm.NodeStateDown {
			return "it is " + string(s)
		}
		return ""
	})
	if c.replicas > 0 && c.drained != machine {
		c.f.Eventually("its tasks run elsewhere", func() string {
			c.w.mu.Lock()
			defer c.w.mu.Unlock()
			if c.w.running != c.replicas {
				return fmt.Sprintf("%d of %d run", c.w.running, c.replicas)
			}
			return ""
		})
		c.moves = append(c.moves, time.Since(begun))
	}
}

// waitForLeader waits until a leader accepts writes again.
func (c *changer) waitForLeader(since time.Time, lost string) {
	on := slices.DeleteFunc(slices.Clone(c.managers), func(m string) bool { return m == lost })
	c.f.Eventually("another leader takes writes", func() string {
		return c.f.Try(on[0], "service update --detach --label-add n="+strconv.Itoa(len(c.elections))+" web").Err
	})
	c.elections = append(c.elections, time.Since(since))
}

func (c *changer) powerOn() {
	c.f.Skep("machine", "start", c.off)
	addIPv6(c.f, c.off)
	c.w.power(c.off, true)
	c.off = ""
	c.via()
}

// killLeader kills the leader's daemon, which is restarted at once.
func (c *changer) killLeader() {
	c.via()
	leader, _ := c.w.state("")
	begun := time.Now()
	c.w.loseLeader(func() {
		c.f.Exec(nil, fleet.SkepBin(), "machine", "ssh", leader, "kill -9 $(cat /run/skep.pid)")
	})
	c.waitForLeader(begun, leader)
}

// settle restores all nodes and waits until all replicas run.
func (c *changer) settle() {
	if c.off != "" {
		c.powerOn()
	}
	if c.drained != "" {
		c.drain()
	}
	c.f.Running(c.via(), "web", c.replicas)
	time.Sleep(2 * staleAfter) // gives the checkers time to see anything that is still stale
}

// report judges all answers.
func (c *changer) report(all []workload.Answer, h *timeline) {
	t := c.f.T
	var ages []time.Duration
	asked, failed := map[string]int{}, map[string]int{}
	wrong := 0
	for _, a := range all {
		asked[a.Kind+" on "+a.Node]++
		if a.Err != "" {
			failed[a.Kind]++
			if h.calm(a) {
				t.Logf("%s on %s got no answer at %s, for no reason that is known: %s (%v)", a.Kind, a.Node, a.At().Format(workload.TimeFormat), a.Err, time.Duration(a.Took))
				t.Log(h.around(a))
			}
			continue
		}
		age, task, complaint := h.judge(a)
		if age > 0 {
			ages = append(ages, age)
		}
		if age > staleAfter || complaint != "" {
			if wrong++; wrong <= 20 {
				t.Errorf("%s on %s answered %v at %s: task %s was gone for %v; %s\n%s", a.Kind, a.Node, a.Got,
					a.At().Format(workload.TimeFormat), task, age, complaint, h.around(a))
			}
		}
	}
	slices.Sort(ages)
	made := ""
	for i, n := range c.counts {
		made += fmt.Sprintf(" %s %d", changeNames[i], n)
	}
	t.Logf("changes:%s; leaders seen %d; tasks %d; answers %d, without one: %v, wrong: %d", made, c.w.terms, len(h.tasks), len(all), failed, wrong)
	if n := len(ages); n > 0 {
		t.Logf("%d answers pointed at a task that was gone, for %v at most, %v in the middle", n, ages[n-1], ages[n/2])
	}
	t.Logf("engines told of an end after %v", median(c.w.clearing))
	t.Logf("another leader took writes after %v; a lost host's tasks ran elsewhere after %v", median(c.elections), median(c.moves))
	for _, n := range c.nodes {
		for _, kind := range []string{"name", "tasks", "vip", "mesh", "name6", "tasks6", "vip6", "mesh6"} {
			if asked[kind+" on "+n] == 0 {
				t.Errorf("nothing was asked: %s on %s", kind, n)
			}
		}
	}
}

// median formats the median, minimum and maximum of ds.
func median(ds []time.Duration) string {
	if len(ds) == 0 {
		return "(never)"
	}
	s := slices.Sorted(slices.Values(ds))
	for i := range s {
		s[i] = s[i].Round(10 * time.Millisecond)
	}
	return fmt.Sprintf("%v (median of %d, from %v to %v)", s[len(s)/2], len(s), s[0], s[len(s)-1])
}
