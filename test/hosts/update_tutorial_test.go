package hosts

import (
	"bufio"
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"
)

// The redis images that images/build.sh builds from two Debian releases.
const (
	redisOld = "redis:7.0"
	redisNew = "redis:8.0"
)

// TestRollingUpdateTutorial takes a service through an update and two rollbacks, then tests
// published ports, scaling, draining, placement and a manager outage.
func TestRollingUpdateTutorial(t *testing.T) {
	t.Parallel()
	both(t, func(t *testing.T, cli string) {
		f := newFleet(t, "manager1", "worker1", "worker2")
		f.cli = cli
		nodes := []string{"manager1", "worker1", "worker2"}
		f.walkAddresses(nodes)
		f.load("redis-7.0", nodes...)
		f.load("redis-8.0", nodes...)
		delay := 2 * time.Second
		if cli == "skep" { // the delay of the original tutorials; once is enough
			delay = 10 * time.Second
		}
		f.walkPing()
		f.walkUpdate(delay)
		f.walkRollback()
		f.walkPorts(nodes)
		f.walkDrain()
		f.walkPlacement(nodes)
		if cli == "docker" { // once is enough
			f.walkManager()
		}
	})
}

// walkAddresses creates the swarm with explicit listen and advertise addresses.
func (f *fleet) walkAddresses(nodes []string) {
	on := func(n string) string { return " --advertise-addr " + f.ip(n) + " --listen-addr " + f.ip(n) }
	f.do(nodes[0], "swarm init"+on(nodes[0]))
	token := f.do(nodes[0], "swarm join-token -q worker")
	for _, n := range nodes[1:] {
		f.do(n, "swarm join --token "+token+on(n)+" "+f.ip(nodes[0])+":2377")
	}
}

// walkPing runs the first service of most tutorials.
func (f *fleet) walkPing() {
	command := "ping " + f.ip("worker1")
	f.do("manager1", "service create --detach --replicas 1 --name helloworld "+redisOld+" "+command)
	x := f.running("manager1", "helloworld", 1)[0]
	if out := f.do(x.node, "ps"); !strings.Contains(out, `"`+command+`"`) || !strings.Contains(out, "helloworld.1."+x.id) {
		f.t.Errorf("docker ps on %s:\n%s", x.node, out)
	}
	if out := f.do("manager1", "service inspect --pretty helloworld"); !strings.Contains(out, " Args:\t\t"+command) {
		f.t.Errorf("inspect --pretty shows no %q:\n%s", command, out)
	}
	f.do("manager1", "service scale --detach helloworld=5")
	f.running("manager1", "helloworld", 5)
	f.eventually("all five hear worker1", func() string {
		out := f.do("manager1", "service logs helloworld")
		for i := range 5 {
			if !regexp.MustCompile(fmt.Sprintf(`(?m)^helloworld\.%d\..* bytes from `, i+1)).MatchString(out) {
				return out
			}
		}
		return ""
	})
	f.do("manager1", "service rm helloworld")
}

// walkUpdate updates redis to the new version, one task at a time.
func (f *fleet) walkUpdate(delay time.Duration) {
	f.do("manager1", fmt.Sprintf("service create --detach --name redis --replicas 3 --update-delay %v --update-monitor 1s --rollback-monitor 1s %s", delay, redisOld))
	if n := perNode(f.running("manager1", "redis", 3)); len(n) != 3 {
		f.t.Errorf("three tasks on %v", n)
	}
	f.checkRedisVersion(redisOld, 3)
	if out := f.do("manager1", "service inspect --pretty redis"); !strings.Contains(out, fmt.Sprintf(" Delay:\t\t%v\n", delay)) {
		f.t.Errorf("inspect --pretty does not show the delay of %v:\n%s", delay, out)
	}
	f.do("manager1", "service update --detach --image "+redisNew+" redis")
	f.updateState("redis", "completed")
	f.checkRedisVersion(redisNew, 3)
	f.checkUpdateDelay(delay)
	f.history(redisOld, redisNew)
}

// checkRedisVersion waits until n tasks run, and checks that each is the redis version of image.
func (f *fleet) checkRedisVersion(image string, n int) {
	f.t.Helper()
	version := strings.TrimPrefix(image, "redis:")
	for _, x := range f.running("manager1", "redis", n) {
		f.eventually(x.name+" answers", func() string {
			r := f.try(x.node, "exec "+f.container(x)+" redis-cli INFO server")
			if strings.Contains(r.out, "redis_version:"+version+".") {
				return ""
			}
			return fmt.Sprintf("it is not %s: %s%s", image, r.out, r.err)
		})
	}
	if out := f.do("manager1", "service ls --format {{.Name}}|{{.Replicas}}|{{.Image}}"); !strings.Contains(out, fmt.Sprintf("redis|%d/%d|%s", n, n, image)) {
		f.t.Errorf("service ls says %s", out)
	}
}

// checkUpdateDelay checks that the running tasks were created at least delay apart.
func (f *fleet) checkUpdateDelay(delay time.Duration) {
	f.t.Helper()
	var at []time.Time
	for _, x := range f.running("manager1", "redis", 3) {
		when, err := time.Parse(time.RFC3339Nano, f.do("manager1", "inspect --type task --format {{.CreatedAt}} "+x.id))
		if err != nil {
			// The command line prints times in Go's default format.
			when, err = time.Parse("2006-01-02 15:04:05.999999999 -0700 MST", f.do("manager1", "inspect --type task --format {{.CreatedAt}} "+x.id))
		}
		if err != nil {
			f.t.Fatal(err)
		}
		at = append(at, when)
	}
	for i := range at {
		for j := range i {
			if d := at[i].Sub(at[j]).Abs(); d < delay {
				f.t.Errorf("two new tasks were made %v apart; the delay is %v", d, delay)
			}
		}
	}
}

// history checks that every slot shows its new task above its old one.
func (f *fleet) history(older, newer string) {
	f.t.Helper()
	out := f.do("manager1", "service ps redis")
	for _, slot := range []string{"redis.1", "redis.2", "redis.3"} {
		rows := regexp.MustCompile(` ` + slot + ` +` + newer + ` .* Running +Running .*\n\S+ +\\_ ` + slot + ` +` + older + ` .* Shutdown +Shutdown `)
		if !rows.MatchString(out) {
			f.t.Errorf("service ps shows no %s of %s below one of %s:\n%s", slot, older, newer, out)
		}
	}
}

// walkRollback rolls back twice. The second rollback undoes the first.
func (f *fleet) walkRollback() {
	f.do("manager1", "service rollback --detach redis")
	f.updateState("redis", "rollback_completed")
	f.checkRedisVersion(redisOld, 3)
	// The second uses the older syntax and waits, showing progress.
	r := f.try("manager1", "service update --rollback redis")
	if r.exit != 0 || !strings.Contains(r.out, "rollback: manually requested rollback") ||
		!strings.Contains(r.out, "rolling back update: 3 out of 3 tasks") || !strings.Contains(r.out, "converged") {
		f.t.Errorf("service update --rollback, exit %d:\n%s%s", r.exit, r.out, r.err)
	}
	f.updateState("redis", "rollback_completed")
	f.checkRedisVersion(redisNew, 3)
	f.refused(1, "other flags may not be combined with --rollback", "manager1", "service update --rollback --image "+redisOld+" redis")
	f.do("manager1", "service create --detach --name never "+redisOld)
	f.refused(1, "does not have a previous spec", "manager1", "service rollback never")
	f.do("manager1", "service rm never")
}

// walkPorts opens a port on a running service and closes it again.
func (f *fleet) walkPorts(nodes []string) {
	f.do("manager1", "service update --detach --update-delay 0s --publish-add 6379:6379 redis")
	f.updateState("redis", "completed")
	f.checkRedisVersion(redisNew, 3)
	for _, n := range nodes {
		f.eventually("redis on "+n, func() string { return f.redisPing(n, 6379) })
	}
	if out := f.do("manager1", "service ls"); !strings.Contains(out, "*:6379->6379/tcp") {
		f.t.Errorf("service ls shows no port:\n%s", out)
	}
	f.refused(1, "port '6379' is already in use by service 'redis'", "manager1", "service create --detach --name thief -p 6379:1 "+redisOld)
	f.do("manager1", "service update --detach --publish-rm 6379 redis")
	f.updateState("redis", "completed")
	f.checkRedisVersion(redisNew, 3)
	for _, n := range nodes {
		f.eventually("the port is closed on "+n, func() string {
			if f.redisPing(n, 6379) == "" {
				return "redis answers"
			}
			return ""
		})
	}
	if out := f.do("manager1", "service ls"); strings.Contains(out, "6379") {
		f.t.Errorf("service ls still shows the port:\n%s", out)
	}
}

// redisPing sends PING to redis on a machine's port. It returns "" on success, and otherwise the error.
func (f *fleet) redisPing(machine string, port int) string {
	c, err := net.DialTimeout("tcp", fmt.Sprintf("%s:%d", f.ip(machine), port), 2*time.Second)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(2 * time.Second)); err != nil {
		return err.Error()
	}
	if _, err := fmt.Fprint(c, "PING\r\n"); err != nil {
		return err.Error()
	}
	if line, err := bufio.NewReader(c).ReadString('\n'); err != nil || line != "+PONG\r\n" {
		return fmt.Sprintf("%q %v", line, err)
	}
	return ""
}

// walkDrain scales the service, drains and reactivates a node, and rebalances with a forced update.
func (f *fleet) walkDrain() {
	if out := f.do("manager1", "service scale redis=6"); !strings.Contains(out, "redis scaled to 6") || !strings.Contains(out, "converged") {
		f.t.Errorf("service scale said:\n%s", out)
	}
	if n := perNode(f.running("manager1", "redis", 6)); n["manager1"] != 2 || n["worker1"] != 2 || n["worker2"] != 2 {
		f.t.Errorf("six tasks on %v", n)
	}
	f.do("manager1", "service scale --detach redis=4")
	f.running("manager1", "redis", 4)
	f.do("manager1", "node update --availability drain worker1")
	f.eventually("worker1 is empty", func() string {
		if n := perNode(f.running("manager1", "redis", 4)); n["worker1"] != 0 {
			return fmt.Sprint(n)
		}
		return f.do("worker1", "ps -q")
	})
	if out := f.do("manager1", "node ls --format {{.Hostname}}|{{.Availability}}"); !strings.Contains(out, "worker1|Drain") {
		f.t.Errorf("node ls says %s", out)
	}
	f.do("manager1", "node update --availability active worker1")
	if n := perNode(f.running("manager1", "redis", 4)); n["worker1"] != 0 {
		f.t.Errorf("tasks moved back by themselves: %v", n)
	}
	f.do("manager1", "service update --detach --force redis")
	f.updateState("redis", "completed")
	if n := perNode(f.running("manager1", "redis", 4)); len(n) != 3 {
		f.t.Errorf("after update --force four tasks are on %v", n)
	}
	f.checkRedisVersion(redisNew, 4)
	f.do("manager1", "service rm redis")
}

// walkPlacement tests placement constraints, global mode and host-mode ports.
func (f *fleet) walkPlacement(nodes []string) {
	f.do("manager1", "service create --detach --name top --replicas 2 --constraint node.role==manager "+redisNew)
	if n := perNode(f.running("manager1", "top", 2)); n["manager1"] != 2 {
		f.t.Errorf("the manager's tasks are on %v", n)
	}
	f.do("manager1", "service create --detach --name everywhere --mode global --publish mode=host,published=6380,target=6379 "+redisOld)
	if n := perNode(f.running("manager1", "everywhere", 3)); len(n) != 3 {
		f.t.Errorf("a global service's tasks are on %v", n)
	}
	for _, n := range nodes {
		f.eventually("its port on "+n, func() string { return f.redisPing(n, 6380) })
	}
	f.do("manager1", "node update --availability drain worker2")
	f.running("manager1", "everywhere", 2)
	f.eventually("the port is closed on worker2", func() string {
		if f.redisPing("worker2", 6380) == "" {
			return "it answers"
		}
		return ""
	})
	f.do("manager1", "node update --availability active worker2")
	f.running("manager1", "everywhere", 3)
	f.eventually("the port is open on worker2 again", func() string { return f.redisPing("worker2", 6380) })

	f.do("manager1", "service create --detach --name host --replicas 4 --publish mode=host,published=6381,target=6379 "+redisNew)
	f.eventually("one task of four has no node with the port free", func() string {
		ts := f.tasks("manager1", "host")
		up := map[string]bool{}
		waits := ""
		for _, x := range ts {
			if strings.HasPrefix(x.state, "Running") {
				up[x.node] = true
			} else {
				waits += x.err
			}
		}
		if len(ts) == 4 && len(up) == 3 && strings.Contains(waits, "no suitable node (host-mode port already in use on 3 nodes)") {
			return ""
		}
		return fmt.Sprintf("tasks: %+v", ts)
	})
	f.do("manager1", "service rm top everywhere host")
	for _, n := range nodes {
		f.eventually("nothing runs on "+n, func() string { return f.do(n, "ps -q") })
	}
}

// walkManager restarts the only manager, and then again as one of three managers. Services keep
// running, and the manager gets tasks back only by a forced update.
func (f *fleet) walkManager() {
	f.do("manager1", "service create --detach --name web --replicas 6 "+redisNew)
	f.running("manager1", "web", 6)
	f.skep("machine", "stop", "manager1")
	if ls := f.skep("machine", "ls"); !regexp.MustCompile(`(?m)^manager1 +stopped `).MatchString(ls) {
		f.t.Errorf("machine ls:\n%s", ls)
	}
	for _, n := range []string{"worker1", "worker2"} {
		r := f.exec(nil, "sh", "-c", "eval $("+skepBin()+" machine env "+n+") && docker ps -q")
		if len(strings.Fields(r.out)) != 2 {
			f.t.Errorf("without a manager %s runs %q, want its two tasks\n%s", n, r.out, r.err)
		}
	}
	f.skep("machine", "start", "manager1")
	f.running("manager1", "web", 6)

	f.do("manager1", "node promote worker1 worker2")
	f.roles("manager1", "manager1 Ready Leader", "worker1 Ready Reachable", "worker2 Ready Reachable")
	f.skep("machine", "stop", "manager1")
	f.eventually("another manager leads", func() string {
		ls := f.try("worker1", "node ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}").out
		if strings.Contains(ls, "manager1 Down Unreachable") && strings.Contains(ls, "Leader") {
			return ""
		}
		return "nodes: " + ls
	})
	f.running("worker1", "web", 6)
	f.skep("machine", "start", "manager1")
	f.eventually("manager1 is back", func() string {
		if ls := f.try("worker1", "node ls", "--format", "{{.Hostname}} {{.Status}}").out; !strings.Contains(ls, "manager1 Ready") {
			return ls
		}
		return ""
	})
	if n := perNode(f.running("worker1", "web", 6)); n["manager1"] != 0 {
		f.t.Errorf("tasks moved back by themselves: %v", n)
	}
	f.do("worker1", "service update --detach --force --update-parallelism 0 web")
	f.eventually("manager1 has tasks again", func() string {
		if n := perNode(f.running("worker1", "web", 6)); n["manager1"] == 0 {
			return fmt.Sprint(n)
		}
		return ""
	})
}
