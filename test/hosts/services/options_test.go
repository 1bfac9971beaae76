//go:build root

package services

import (
	"fmt"
	"os"
	"path/filepath"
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

	t.Run("create", func(t *testing.T) { checkCreateOptions(f.In(t)) })
	t.Run("global", func(t *testing.T) { global(f.In(t)) })
	t.Run("logs", func(t *testing.T) { serviceLogs(f.In(t)) })
	t.Run("health", func(t *testing.T) { health(f.In(t)) })
	t.Run("stacks", func(t *testing.T) { stackMessages(f.In(t)) })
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
	f.Do("m1", "service create --detach --name everywhere --mode global --stop-signal SIGKILL busybox sleep 1000000")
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
	f.Do("m1", "service create --detach --name sick --stop-signal SIGKILL --health-cmd", "test ! -e /tmp/sick",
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

func stackMessages(f *fleet.Fleet) {
	const deploy = "stack deploy --resolve-image never -c "
	f.Do("m1", "create --name plain busybox")
	f.Do("m1", "commit --change", `VOLUME ["/data", "/covered"]`, "plain", "localhost:5999/data")
	file := func(volume string) string {
		return f.File(fmt.Sprintf("services: {s: {image: 'localhost:5999/data', volumes: ['%[1]s:/covered/'],"+
			" deploy: {mode: global, placement: {constraints: [node.hostname==none]}}}}\n"+
			"volumes: {%[1]s: }\nnetworks: {default: {attachable: true}}", volume))
	}
	f.Says("no mount covers the image's VOLUME /data, so", "m1", deploy+file("b_v")+" -d a")
	f.Says("the stack a also has a volume a_b_v", "m1", deploy+file("v")+" -d a_b")
	f.Do("m1", "run -d --pull never --name visitor --network a_default busybox sleep 1d")
	f.Refused(1, "the container visitor on node m1", "m1", "stack rm a")
}
