//go:build root

package services

import (
	"bufio"
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// The redis images that images/build.sh builds from two Debian releases.
const (
	redisOld = "redis:7.0"
	redisNew = "redis:8.0"
)

// TestRollingUpdateTutorial takes a service through an update and two rollbacks, then tests
// published ports, scaling, draining, placement and a manager outage.
func TestRollingUpdateTutorial(t *testing.T) {
	fleet.Parallel(t)
	fleet.OneCLI(t, "skep", func(t *testing.T, cli string) {
		f := fleet.New(t, "manager1", "worker1", "worker2")
		f.CLI = cli
		nodes := []string{"manager1", "worker1", "worker2"}
		walkAddresses(f, nodes)
		f.Load("redis-7.0", nodes...)
		f.Load("redis-8.0", nodes...)
		delay := 2 * time.Second
		if cli == "skep" { // the delay of the original tutorials; once is enough
			delay = 10 * time.Second
		}
		walkPing(f)
		walkUpdate(f, delay)
		walkRollback(f)
		walkPorts(f, nodes)
		walkDrain(f)
		walkPlacement(f, nodes)
		walkManager(f)
	})
}

// walkAddresses creates the swarm with explicit listen and advertise addresses.
func walkAddresses(f *fleet.Fleet, nodes []string) {
	on := func(n string) string { return " --advertise-addr " + f.IP(n) + " --listen-addr " + f.IP(n) }
	f.Do(nodes[0], "swarm init"+on(nodes[0]))
	token := f.Do(nodes[0], "swarm join-token -q worker")
	for _, n := range nodes[1:] {
		f.Do(n, "swarm join --token "+token+on(n)+" "+f.IP(nodes[0])+":2377")
	}
}

// walkPing runs the first service of most tutorials.
func walkPing(f *fleet.Fleet) {
	command := "ping " + f.IP("worker1")
	f.Do("manager1", "service create --detach --replicas 1 --name helloworld "+redisOld+" "+command)
	x := f.Running("manager1", "helloworld", 1)[0]
	if out := f.Do(x.Node, "ps"); !strings.Contains(out, `"`+command+`"`) || !strings.Contains(out, "helloworld.1."+x.ID) {
		f.T.Errorf("docker ps on %s:\n%s", x.Node, out)
	}
	if out := f.Do("manager1", "service inspect --pretty helloworld"); !strings.Contains(out, " Args:\t\t"+command) {
		f.T.Errorf("inspect --pretty shows no %q:\n%s", command, out)
	}
	f.Do("manager1", "service scale --detach helloworld=5")
	f.Running("manager1", "helloworld", 5)
	f.Eventually("all five hear worker1", func() string {
		out := f.Do("manager1", "service logs helloworld")
		for i := range 5 {
			if !regexp.MustCompile(fmt.Sprintf(`(?m)^helloworld\.%d\..* bytes from `, i+1)).MatchString(out) {
				return out
			}
		}
		return ""
	})
	f.Do("manager1", "service rm helloworld")
}

// walkUpdate updates redis to the new version, one task at a time.
func walkUpdate(f *fleet.Fleet, delay time.Duration) {
	f.Do("manager1", fmt.Sprintf("service create --detach --name redis --replicas 3 --update-delay %v --update-monitor 1s --rollback-monitor 1s %s", delay, redisOld))
	if n := fleet.PerNode(f.Running("manager1", "redis", 3)); len(n) != 3 {
		f.T.Errorf("three tasks on %v", n)
	}
	checkRedisVersion(f, redisOld, 3)
	if out := f.Do("manager1", "service inspect --pretty redis"); !strings.Contains(out, fmt.Sprintf(" Delay:\t\t%v\n", delay)) {
		f.T.Errorf("inspect --pretty does not show the delay of %v:\n%s", delay, out)
	}
	f.Do("manager1", "service update --detach --image "+redisNew+" redis")
	await.UpdateState(f, "redis", "completed")
	checkRedisVersion(f, redisNew, 3)
	checkUpdateDelay(f, delay)
	history(f, redisOld, redisNew)
}

// checkRedisVersion waits until n tasks run, and checks that each is the redis version of image.
func checkRedisVersion(f *fleet.Fleet, image string, n int) {
	f.T.Helper()
	version := strings.TrimPrefix(image, "redis:")
	for _, x := range f.Running("manager1", "redis", n) {
		f.Eventually(x.Name+" answers", func() string {
			r := f.Try(x.Node, "exec "+f.Container(x)+" redis-cli INFO server")
			if strings.Contains(r.Out, "redis_version:"+version+".") {
				return ""
			}
			return fmt.Sprintf("it is not %s: %s%s", image, r.Out, r.Err)
		})
	}
	if out := f.Do("manager1", "service ls --format {{.Name}}|{{.Replicas}}|{{.Image}}"); !strings.Contains(out, fmt.Sprintf("redis|%d/%d|%s", n, n, image)) {
		f.T.Errorf("service ls says %s", out)
	}
}

// checkUpdateDelay checks that the running tasks were created at least delay apart.
func checkUpdateDelay(f *fleet.Fleet, delay time.Duration) {
	f.T.Helper()
	var at []time.Time
	for _, x := range f.Running("manager1", "redis", 3) {
		when, err := time.Parse(time.RFC3339Nano, f.Do("manager1", "inspect --type task --format {{.CreatedAt}} "+x.ID))
		if err != nil {
			// The command line prints times in Go's default format.
			when, err = time.Parse("2006-01-02 15:04:05.999999999 -0700 MST", f.Do("manager1", "inspect --type task --format {{.CreatedAt}} "+x.ID))
		}
		if err != nil {
			f.T.Fatal(err)
		}
		at = append(at, when)
	}
	for i := range at {
		for j := range i {
			if d := at[i].Sub(at[j]).Abs(); d < delay {
				f.T.Errorf("two new tasks were made %v apart; the delay is %v", d, delay)
			}
		}
	}
}

// history checks that every slot shows its new task above its old one.
func history(f *fleet.Fleet, older, newer string) {
	f.T.Helper()
	out := f.Do("manager1", "service ps redis")
	for _, slot := range []string{"redis.1", "redis.2", "redis.3"} {
		rows := regexp.MustCompile(` ` + slot + ` +` + newer + ` .* Running +Running .*\n\S+ +\\_ ` + slot + ` +` + older + ` .* Shutdown +Shutdown `)
		if !rows.MatchString(out) {
			f.T.Errorf("service ps shows no %s of %s below one of %s:\n%s", slot, older, newer, out)
		}
	}
}

// walkRollback rolls back twice. The second rollback undoes the first.
func walkRollback(f *fleet.Fleet) {
	f.Do("manager1", "service rollback --detach redis")
	await.UpdateState(f, "redis", "rollback_completed")
	checkRedisVersion(f, redisOld, 3)
	// The second uses the older syntax and waits, showing progress.
	r := f.Try("manager1", "service update --rollback redis")
	if r.Exit != 0 || !strings.Contains(r.Out, "rollback: manually requested rollback") ||
		!strings.Contains(r.Out, "rolling back update: 3 out of 3 tasks") || !strings.Contains(r.Out, "converged") {
		f.T.Errorf("service update --rollback, exit %d:\n%s%s", r.Exit, r.Out, r.Err)
	}
	await.UpdateState(f, "redis", "rollback_completed")
	checkRedisVersion(f, redisNew, 3)
	f.Refused(1, "other flags may not be combined with --rollback", "manager1", "service update --rollback --image "+redisOld+" redis")
	f.Do("manager1", "service create --detach --name never "+redisOld)
	f.Refused(1, "does not have a previous spec", "manager1", "service rollback never")
	f.Do("manager1", "service rm never")
}

// walkPorts opens a port on a running service and closes it again.
func walkPorts(f *fleet.Fleet, nodes []string) {
	f.Do("manager1", "service update --detach --update-delay 0s --publish-add 6379:6379 redis")
	await.UpdateState(f, "redis", "completed")
	checkRedisVersion(f, redisNew, 3)
	for _, n := range nodes {
		f.Eventually("redis on "+n, func() string { return redisPing(f, n, 6379) })
	}
	if out := f.Do("manager1", "service ls"); !strings.Contains(out, "*:6379->6379/tcp") {
		f.T.Errorf("service ls shows no port:\n%s", out)
	}
	f.Refused(1, "port '6379' is already in use by service 'redis'", "manager1", "service create --detach --name thief -p 6379:1 "+redisOld)
	f.Do("manager1", "service update --detach --publish-rm 6379 redis")
	await.UpdateState(f, "redis", "completed")
	checkRedisVersion(f, redisNew, 3)
	for _, n := range nodes {
		f.Eventually("the port is closed on "+n, func() string {
			if redisPing(f, n, 6379) == "" {
				return "redis answers"
			}
			return ""
		})
	}
	if out := f.Do("manager1", "service ls"); strings.Contains(out, "6379") {
		f.T.Errorf("service ls still shows the port:\n%s", out)
	}
}

// redisPing sends PING to redis on a machine's port. It returns "" on success, and otherwise the error.
func redisPing(f *fleet.Fleet, machine string, port int) string {
	c, err := net.DialTimeout("tcp", fmt.Sprintf("%s:%d", f.IP(machine), port), 2*time.Second)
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
func walkDrain(f *fleet.Fleet) {
	if out := f.Do("manager1", "service scale redis=6"); !strings.Contains(out, "redis scaled to 6") || !strings.Contains(out, "converged") {
		f.T.Errorf("service scale said:\n%s", out)
	}
	if n := fleet.PerNode(f.Running("manager1", "redis", 6)); n["manager1"] != 2 || n["worker1"] != 2 || n["worker2"] != 2 {
		f.T.Errorf("six tasks on %v", n)
	}
	f.Do("manager1", "service scale --detach redis=4")
	f.Running("manager1", "redis", 4)
	f.Do("manager1", "node update --availability drain worker1")
	f.Eventually("worker1 is empty", func() string {
		if n := fleet.PerNode(f.Running("manager1", "redis", 4)); n["worker1"] != 0 {
			return fmt.Sprint(n)
		}
		return f.Do("worker1", "ps -q")
	})
	if out := f.Do("manager1", "node ls --format {{.Hostname}}|{{.Availability}}"); !strings.Contains(out, "worker1|Drain") {
		f.T.Errorf("node ls says %s", out)
	}
	f.Do("manager1", "node update --availability active worker1")
	if n := fleet.PerNode(f.Running("manager1", "redis", 4)); n["worker1"] != 0 {
		f.T.Errorf("tasks moved back by themselves: %v", n)
	}
	f.Do("manager1", "service update --detach --force redis")
	await.UpdateState(f, "redis", "completed")
	if n := fleet.PerNode(f.Running("manager1", "redis", 4)); len(n) != 3 {
		f.T.Errorf("after update --force four tasks are on %v", n)
	}
	checkRedisVersion(f, redisNew, 4)
	f.Do("manager1", "service rm redis")
}

// walkPlacement tests placement constraints, global mode and host-mode ports.
func walkPlacement(f *fleet.Fleet, nodes []string) {
	f.Do("manager1", "service create --detach --name top --replicas 2 --constraint node.role==manager "+redisNew)
	if n := fleet.PerNode(f.Running("manager1", "top", 2)); n["manager1"] != 2 {
		f.T.Errorf("the manager's tasks are on %v", n)
	}
	f.Do("manager1", "service create --detach --name everywhere --mode global --publish mode=host,published=6380,target=6379 "+redisOld)
	if n := fleet.PerNode(f.Running("manager1", "everywhere", 3)); len(n) != 3 {
		f.T.Errorf("a global service's tasks are on %v", n)
	}
	for _, n := range nodes {
		f.Eventually("its port on "+n, func() string { return redisPing(f, n, 6380) })
	}
	f.Do("manager1", "node update --availability drain worker2")
	f.Running("manager1", "everywhere", 2)
	f.Eventually("the port is closed on worker2", func() string {
		if redisPing(f, "worker2", 6380) == "" {
			return "it answers"
		}
		return ""
	})
	f.Do("manager1", "node update --availability active worker2")
	f.Running("manager1", "everywhere", 3)
	f.Eventually("the port is open on worker2 again", func() string { return redisPing(f, "worker2", 6380) })

	f.Do("manager1", "service create --detach --name host --replicas 4 --publish mode=host,published=6381,target=6379 "+redisNew)
	f.Eventually("one task of four has no node with the port free", func() string {
		ts := f.Tasks("manager1", "host")
		up := map[string]bool{}
		waits := ""
		for _, x := range ts {
			if strings.HasPrefix(x.State, "Running") {
				up[x.Node] = true
			} else {
				waits += x.Err
			}
		}
		if len(ts) == 4 && len(up) == 3 && strings.Contains(waits, "no suitable node (host-mode port already in use on 3 nodes)") {
			return ""
		}
		return fmt.Sprintf("tasks: %+v", ts)
	})
	f.Do("manager1", "service rm top everywhere host")
	for _, n := range nodes {
		f.Eventually("nothing runs on "+n, func() string { return f.Do(n, "ps -q") })
	}
}

// walkManager restarts the only manager, and then again as one of three managers. Services keep
// running, and the manager gets tasks back only by a forced update.
func walkManager(f *fleet.Fleet) {
	f.Do("manager1", "service create --detach --name web --replicas 6 "+redisNew)
	f.Running("manager1", "web", 6)
	f.Skep("machine", "stop", "manager1")
	if ls := f.Skep("machine", "ls"); !regexp.MustCompile(`(?m)^manager1 +stopped `).MatchString(ls) {
		f.T.Errorf("machine ls:\n%s", ls)
	}
	for _, n := range []string{"worker1", "worker2"} {
		r := f.Exec(nil, "sh", "-c", "eval $("+fleet.SkepBin()+" machine env "+n+") && docker ps -q")
		if len(strings.Fields(r.Out)) != 2 {
			f.T.Errorf("without a manager %s runs %q, want its two tasks\n%s", n, r.Out, r.Err)
		}
	}
	f.Skep("machine", "start", "manager1")
	f.Running("manager1", "web", 6)

	f.Do("manager1", "node promote worker1 worker2")
	await.Nodes(f, "manager1", "manager1 Ready Leader", "worker1 Ready Reachable", "worker2 Ready Reachable")
	f.Skep("machine", "stop", "manager1")
	f.Eventually("another manager leads", func() string {
		ls := f.Try("worker1", "node ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}").Out
		if strings.Contains(ls, "manager1 Down Unreachable") && strings.Contains(ls, "Leader") {
			return ""
		}
		return "nodes: " + ls
	})
	f.Running("worker1", "web", 6)
	f.Skep("machine", "start", "manager1")
	f.Eventually("manager1 is back", func() string {
		if ls := f.Try("worker1", "node ls", "--format", "{{.Hostname}} {{.Status}}").Out; !strings.Contains(ls, "manager1 Ready") {
			return ls
		}
		return ""
	})
	if n := fleet.PerNode(f.Running("worker1", "web", 6)); n["manager1"] != 0 {
		f.T.Errorf("tasks moved back by themselves: %v", n)
	}
	f.Do("worker1", "service update --detach --force --update-parallelism 0 web")
	f.Eventually("manager1 has tasks again", func() string {
		if n := fleet.PerNode(f.Running("worker1", "web", 6)); n["manager1"] == 0 {
			return fmt.Sprint(n)
		}
		return ""
	})
}
