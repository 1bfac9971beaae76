//go:build root

package operations

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestOperator tests the operator's tools: a drain that waits for completion and loses no request,
// task traces, metrics, configuration reload and doctor.
func TestOperator(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--daemon-arg", "--metrics-addr=0.0.0.0:9323", "--daemon-arg", "--debug", "m1", "w1", "w2")
	f.Swarm([]string{"m1"}, []string{"w1", "w2"})
	f.Do("m1", "node update --availability drain --wait m1") // returns at once: the node has no tasks
	f.Do("m1", "service create -d --name web --replicas 4 -p 8080:80 --update-order start-first skep/whoami")
	f.Running("m1", "web", 4)
	ask := func(addr string) error {
		_, err := webclient.AskWithin(webclient.GaveUp, "tcp", addr, 8080)
		return err
	}
	f.Eventually("the service answers", func() string { return fleet.ErrorText(ask(f.IP("m1"))) })
	client := workload.Repeat([]string{f.IP("m1")}, ask)
	defer client.End()
	r := f.Try("m1", "node update --availability drain --wait w1")
	if r.Exit != 0 {
		t.Fatalf("drain: %+v", r)
	}
	for _, x := range f.Tasks("m1", "web", "node=w1") {
		if strings.HasPrefix(x.State, "Running") {
			t.Errorf("the node is drained, and has %+v", x)
		}
	}
	up := 0
	for _, x := range f.Tasks("m1", "web", "desired-state=running") {
		if strings.HasPrefix(x.State, "Running") && x.Node == "w2" {
			up++
		}
	}
	if up != 4 {
		t.Errorf("the drain is said to be done with %d of 4 tasks elsewhere", up)
	}
	if client.End(); client.Lost > 0 {
		t.Errorf("%d of %d requests were lost, the last with %v", client.Lost, client.Asked, client.Last)
	}
	f.Refused(1, "--wait goes with --availability drain", "m1", "node update --availability active --wait w1")

	t.Run("trace", func(t *testing.T) { checkTrace(f.In(t)) })
	t.Run("metrics", func(t *testing.T) { checkMetrics(f.In(t)) })
	t.Run("reload", func(t *testing.T) { checkReload(f.In(t)) })
	t.Run("doctor", func(t *testing.T) { checkDoctor(f.In(t)) }) // last, because it kills the manager
}

// checkReload reloads a running daemon's configuration and checks that the managers see its new label.
func checkReload(f *fleet.Fleet) {
	pid := f.Inside("w2", `mkdir -p /etc/skep && echo '{"labels": ["rack=7"], "mtu": 1400}' >/etc/skep/daemon.json && kill -HUP $(cat /run/skep.pid) && cat /run/skep.pid`)
	f.Eventually("the managers know the node's label", func() string {
		if r := f.Try("m1", "node inspect --format {{.Description.Engine.Labels.rack}} w2"); strings.TrimSpace(r.Out) != "7" {
			return r.Out + r.Err
		}
		return ""
	})
	if got := f.Do("w2", "info --format {{.Labels}}"); got != "[rack=7]" {
		f.T.Errorf("info shows the labels %s", got)
	}
	f.Eventually("there is an event", func() string {
		if got := f.Do("w2", "events --since 0 --until 0s --filter event=reload --format {{.Type}}"); got != "daemon" {
			return fmt.Sprintf("events of a reload: %q", got)
		}
		return ""
	})
	if now := f.Inside("w2", "cat /run/skep.pid"); now != pid {
		f.T.Errorf("the daemon was process %s and is %s", pid, now)
	}
}

func checkTrace(f *fleet.Fleet) {
	x := f.Running("m1", "web", 4)[0]
	last := -1
	out := f.Do("m1", "task trace "+x.ID)
	for _, step := range []string{"created", "allocated", "assigned", "accepted by the node", "container created", "ready", "container started", "running"} {
		at := strings.Index(out, step)
		if at <= last {
			f.T.Errorf("%s is not where it should be in\n%s", step, out)
		}
		last = at
	}
	f.Refused(1, "not found", "m1", "task trace none")
	f.Refused(1, "not a swarm manager", "w1", "task trace "+x.ID)
	f.Do("m1", "service create -d --name bad --restart-condition none --constraint node.hostname==w2 skep/whoami --no-such-flag")
	f.Eventually("the failed task's way", func() string {
		for _, x := range f.Tasks("m1", "bad") {
			if r := f.Try("m1", "task trace "+x.ID); strings.Contains(r.Out, "failed: task: non-zero exit") {
				return ""
			} else if r.Exit != 0 {
				return r.Err
			}
		}
		return "it has not failed yet"
	})
}

// checkMetrics fetches the Prometheus metrics and a profile.
func checkMetrics(f *fleet.Fleet) {
	get := func(url string) string {
		resp, err := http.Get(url)
		if err != nil {
			f.T.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != 200 {
			f.T.Fatalf("%s: %v %s %s", url, err, resp.Status, b)
		}
		return string(b)
	}
	manager, worker := get("http://"+f.IP("m1")+":9323/metrics"), get("http://"+f.IP("w2")+":9323/metrics")
	for _, line := range []string{
		"swarm_manager_leader 1", `swarm_manager_nodes{state="ready"} 3`, `skep_service_tasks_running{service="web"} 4`, "swarm_node_manager 1",
		`skep_managers{reachable="true"} 1`,
	} {
		if !strings.Contains(manager, "\n"+line+"\n") {
			f.T.Errorf("the manager does not say %s", line)
		}
	}
	for _, name := range []string{"swarm_dispatcher_scheduling_delay_seconds_count", "swarm_raft_transaction_latency_seconds_count"} {
		if !strings.Contains(manager, name+" ") || strings.Contains(manager, name+" 0\n") {
			f.T.Errorf("nothing was counted as %s", name)
		}
	}
	for _, line := range []string{"swarm_node_manager 0", `engine_daemon_container_actions_seconds_count{action="start"}`, `engine_daemon_network_actions_seconds_count{action="allocate"}`} {
		if !strings.Contains(worker, "\n"+line) {
			f.T.Errorf("the worker does not say %s", line)
		}
	}
	if code, b := apiclient.NewRaw(f, "m1").Send("GET", "/debug/pprof/goroutine?debug=1", nil); code != 200 || !strings.Contains(string(b), "goroutine profile") {
		f.T.Errorf("a profile: %d %.200s", code, b)
	}
}

func checkDoctor(f *fleet.Fleet) {
	r := f.Try("m1", "doctor")
	if !strings.Contains(r.Out, "there is one manager") || !strings.Contains(r.Out, "certificate  ok") {
		f.T.Errorf("doctor: %+v", r)
	}
	f.Refused(1, "skep.fence", "m1", "service create --label skep.fence=soon skep/whoami")
	f.Do("m1", "service create -d --name once --label skep.fence=2s --constraint node.hostname==w2 skep/whoami")
	f.Running("m1", "once", 1)
	f.Skep("machine", "kill", "m1")
	f.Eventually("what must not run twice ends on a node that is cut off, and the rest goes on", func() string {
		names := f.Do("w2", "ps --format {{.Names}}")
		if !strings.Contains(names, "once.") && strings.Count(names, "web.") == 4 {
			return ""
		}
		return names
	})
	f.Eventually("a worker without its manager", func() string {
		if r := f.Try("w2", "doctor"); r.Exit != 1 || !strings.Contains(r.Out, "a manager cannot be reached at "+f.IP("m1")+":2377") {
			return r.Out + r.Err
		}
		return ""
	})
}
