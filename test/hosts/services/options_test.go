package services

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestServices tests the options of services and the output of the service commands.
func TestServices(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1", "w2")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"})
	f.Load("busybox", "m1", "w1", "w2")
	f.Do("m1", "node update --label-add zone=a w1")
	f.Do("m1", "node update --label-add zone=b w2")

	t.Run("create", func(t *testing.T) { checkCreateOptions(f.In(t)) })
	t.Run("global", func(t *testing.T) { global(f.In(t)) })
	t.Run("placement", func(t *testing.T) { placement(f.In(t)) })
	t.Run("logs", func(t *testing.T) { serviceLogs(f.In(t)) })
	t.Run("health", func(t *testing.T) { health(f.In(t)) })
	t.Run("restart", func(t *testing.T) { restarts(f.In(t)) })
	t.Run("waiting", func(t *testing.T) { checkPendingReasons(f.In(t)) })
	t.Run("progress", func(t *testing.T) { progress(f.In(t)) })
}

func checkCreateOptions(f *fleet.Fleet) {
	filled := filepath.Join(f.T.TempDir(), "filled")
	if err := os.WriteFile(filled, []byte(`{{.Service.Name}} {{.Node.Hostname}} {{env "A"}}`), 0o600); err != nil {
		f.T.Fatal(err)
	}
	f.Do("m1", "config create --template-driver golang filled", filled)
	f.Do("m1", "service create --detach --name all --env A=b --env", `SLOT={{.Task.Slot}}`,
		"--label", "tier=one", "--container-label", "inner=two", "--hostname", "h-{{.Service.Name}}-{{.Task.Slot}}",
		"--mount", "type=volume,src=data,dst=/data", "--mount", "type=tmpfs,dst=/scratch", "--user", "1000", "--workdir", "/tmp",
		"--limit-memory", "64m", "--limit-cpu", "0.5", "--reserve-memory", "16m", "--limit-pids", "50",
		"--stop-grace-period", "1s", "--stop-signal", "SIGKILL", "--constraint", "node.hostname==w1", "--config", "filled", "--ulimit", "nofile=100",
		"--dns", "192.0.2.53", "--host", "other:192.0.2.1", "--sysctl", "net.ipv4.ip_default_ttl=33", "--cap-drop", "NET_RAW", "--init", "--read-only=false",
		"busybox", "sleep", "1000000")
	x := f.Running("m1", "all", 1)[0]
	id := f.Container(x)
	in := func(cmd string) string { return f.Do(x.Node, "exec "+id+" sh -c", cmd) }
	for cmd, want := range map[string]string{
		"echo $A$SLOT":                          "b1",
		"hostname":                              "h-all-1",
		"cat /filled":                           "all w1 b",
		"id -u":                                 "1000",
		"cat /proc/1/comm":                      "docker-init",
		"pwd":                                   "/tmp",
		"ulimit -n":                             "100",
		"cat /proc/sys/net/ipv4/ip_default_ttl": "33",
		"grep -c 192.0.2.1 /etc/hosts":          "1",
		"grep -c ' /data \\| /scratch ' /proc/mounts": "2",
	} {
		if got := in(cmd); got != want {
			f.T.Errorf("in the task, %s says %q, want %q", cmd, got, want)
		}
	}
	for what, want := range map[string]string{
		`{{index .Config.Labels "inner"}}`:                                          "two",
		`{{index .Config.Labels "com.docker.swarm.service.name"}}`:                  "all",
		`{{index .Config.Labels "com.docker.swarm.task.name"}}`:                     "all.1." + x.ID,
		`{{.HostConfig.Memory}} {{.HostConfig.NanoCpus}} {{.HostConfig.PidsLimit}}`: "67108864 500000000 50",
		`{{.Name}}`: "/all.1." + x.ID,
	} {
		if got := f.Do(x.Node, "inspect "+id+" --format", what); got != want {
			f.T.Errorf("inspect %s is %q, want %q", what, got, want)
		}
	}
	if out := f.Do("m1", "service inspect --pretty all"); !strings.Contains(out, "Service Mode:\tReplicated") || !strings.Contains(out, "node.hostname==w1") {
		f.T.Errorf("inspect --pretty:\n%s", out)
	}
	f.Do("m1", "service rm all")
	f.Eventually("its container is gone", func() string { return f.Do("w1", "ps -aq --filter label=com.docker.swarm.service.name=all") })
}

func global(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name everywhere --mode global busybox sleep 1000000")
	if n := fleet.PerNode(f.Running("m1", "everywhere", 3)); len(n) != 3 {
		f.T.Errorf("global on %v", n)
	}
	f.Skep("machine", "create", "w3")
	f.Load("busybox", "w3")
	f.Do("w3", "swarm join --token "+f.Do("m1", "swarm join-token -q worker")+" "+f.IP("m1")+":2377")
	f.Running("m1", "everywhere", 4)
	f.Do("m1", "network create -d overlay --attachable loose")
	f.Do("w3", "run -d --name plain --network loose busybox sleep 1000000")
	f.Refused(1, "", "m1", "service scale everywhere=5")
	f.Do("m1", "service rm everywhere")
	f.Do("w3", "swarm leave")
	f.Do("w3", "restart -t 0 plain") // it has lost the swarm's network
	f.Skep("machine", "rm", "-f", "w3")
	f.Eventually("w3 is down", func() string {
		if strings.Contains(f.Do("m1", "node ls", "--format", "{{.Hostname}} {{.Status}}"), "w3 Down") {
			return ""
		}
		return "it is not"
	})
	f.Do("m1", "node rm w3")
	f.Do("m1", "network rm loose")
}

func placement(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name spread --replicas 4 --placement-pref spread=node.labels.zone --constraint node.role==worker busybox sleep 1000000")
	if n := fleet.PerNode(f.Running("m1", "spread", 4)); n["w1"] != 2 || n["w2"] != 2 {
		f.T.Errorf("spread over zones: %v", n)
	}
	f.Do("m1", "service update --detach --constraint-add node.labels.zone==a --update-monitor 100ms spread")
	f.Eventually("all on zone a", func() string {
		if n := fleet.PerNode(f.Running("m1", "spread", 4)); n["w1"] != 4 {
			return "they are on " + strings.Join(slices.Sorted(mapKeys(n)), ",")
		}
		return ""
	})
	f.Do("m1", "service rm spread")
}

func mapKeys(m map[string]int) func(func(string) bool) {
	return func(yield func(string) bool) {
		for k := range m {
			if !yield(k) {
				return
			}
		}
	}
}

func serviceLogs(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name talk --replicas 3 busybox sh -c", "echo out of $HOSTNAME; echo err >&2; sleep 1000000")
	f.Running("m1", "talk", 3)
	f.Eventually("service logs show every task", func() string {
		r := f.Try("m1", "service logs talk")
		if strings.Count(r.Out, "out of") == 3 && strings.Count(r.Err, "err") == 3 && strings.Contains(r.Out, "talk.1.") {
			return ""
		}
		return "so far: " + r.Out + r.Err
	})
	if r := f.Try("m1", "service logs --raw --tail 1 talk"); strings.Contains(r.Out, "talk.") {
		f.T.Errorf("--raw shows\n%s", r.Out)
	}
	id := f.Tasks("m1", "talk")[0].ID
	if r := f.Try("m1", "service logs "+id); strings.Count(r.Out, "out of") != 1 {
		f.T.Errorf("the logs of one task:\n%s%s", r.Out, r.Err)
	}
	f.Do("m1", "service rm talk")
}

func health(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name sick --health-cmd", "test ! -e /tmp/sick",
		"--health-interval", "200ms", "--health-retries", "2", "--restart-delay", "0s", "busybox", "sleep", "1000000")
	x := f.Running("m1", "sick", 1)[0]
	f.Try(x.Node, "exec "+f.Container(x)+" touch /tmp/sick") // the task may be stopped before exec returns
	f.Eventually("the sick task is replaced", func() string {
		for _, y := range f.Tasks("m1", "sick") {
			if y.ID == x.ID && strings.HasPrefix(y.State, "Failed") && strings.Contains(y.Err, "unhealthy") {
				return ""
			}
		}
		return "tasks: " + f.Do("m1", "service ps --no-trunc sick")
	})
	f.Running("m1", "sick", 1)
	f.Do("m1", "service rm sick")
}

func restarts(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name once --restart-condition none busybox true")
	f.Eventually("it is complete and stays so", func() string {
		ts := f.Tasks("m1", "once")
		if len(ts) == 1 && strings.HasPrefix(ts[0].State, "Complete") {
			return ""
		}
		return "tasks: " + f.Do("m1", "service ps once")
	})
	f.Do("m1", "service create --detach --name thrice --restart-condition on-failure --restart-max-attempts 2 --restart-delay 100ms busybox sh -c", "exit 9")
	f.Eventually("three tries, then no more", func() string {
		n := 0
		for _, x := range f.Tasks("m1", "thrice") {
			if strings.HasPrefix(x.State, "Failed") && strings.Contains(x.Err, "non-zero exit (9)") {
				n++
			}
		}
		if n == 3 {
			return ""
		}
		return "tasks: " + f.Do("m1", "service ps thrice")
	})
	f.Do("m1", "service rm once thrice")
}

func checkPendingReasons(f *fleet.Fleet) {
	f.Do("m1", "service create --detach --name big --reserve-memory 1000g busybox sleep 1")
	f.Do("m1", "service create --detach --name nowhere --constraint node.labels.zone==z busybox sleep 1")
	for service, why := range map[string]string{"big": "insufficient resources on 3 nodes", "nowhere": "scheduling constraints not satisfied on 3 nodes"} {
		f.Eventually(service+" says why it waits", func() string {
			out := f.Do("m1", "service ps --no-trunc "+service)
			if strings.Contains(out, "no suitable node ("+why+")") && strings.Contains(out, "Pending") {
				return ""
			}
			return "tasks: " + out
		})
	}
	f.Do("m1", "service rm big nowhere")
}

func progress(f *fleet.Fleet) {
	r := f.Try("m1", "service create --name shown --replicas 2 busybox sleep 1000000")
	if r.Exit != 0 || !strings.Contains(r.Out, "overall progress: 2 out of 2 tasks") || !strings.Contains(r.Out, "verify: Service ") || !strings.Contains(r.Out, "converged") {
		f.T.Errorf("service create without --detach, exit %d:\n%s%s", r.Exit, r.Out, r.Err)
	}
	r = f.Try("m1", "service scale shown=3")
	if r.Exit != 0 || !strings.Contains(r.Out, "shown scaled to 3") || !strings.Contains(r.Out, "converged") {
		f.T.Errorf("service scale, exit %d:\n%s%s", r.Exit, r.Out, r.Err)
	}
	f.Do("m1", "service rm shown")
}
