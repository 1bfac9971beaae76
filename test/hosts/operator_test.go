package hosts

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// httpPoller requests a URL continuously, on a new connection each time.
type httpPoller struct {
	asked, failed atomic.Int64
	last          atomic.Pointer[string] // the last failure
	stop          func()
}

func startHTTPPoller(t *testing.T, url string) *httpPoller {
	ctx, cancel := context.WithCancel(t.Context())
	a, done := &httpPoller{}, make(chan struct{})
	a.stop = func() { cancel(); <-done }
	c := &http.Client{Timeout: gaveUp, Transport: &http.Transport{DisableKeepAlives: true}}
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			req, err := http.NewRequestWithContext(ctx, "GET", url, nil)
			if err == nil {
				var resp *http.Response
				if resp, err = c.Do(req); err == nil {
					_, err = io.Copy(io.Discard, resp.Body)
					resp.Body.Close()
				}
			}
			if ctx.Err() != nil {
				return
			}
			a.asked.Add(1)
			if err != nil {
				a.failed.Add(1)
				text := err.Error()
				a.last.Store(&text)
			}
		}
	}()
	return a
}

// TestOperator tests the operator's tools: a drain that waits for completion and loses no request,
// task traces, metrics, configuration reload and doctor.
func TestOperator(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "--daemon-arg", "--metrics-addr=0.0.0.0:9323", "--daemon-arg", "--debug", "m1", "w1", "w2")
	f.swarm([]string{"m1"}, []string{"w1", "w2"})
	f.do("m1", "node update --availability drain --wait m1") // returns at once: the node has no tasks
	f.do("m1", "service create -d --name web --replicas 4 -p 8080:80 --update-order start-first skep/whoami")
	f.running("m1", "web", 4)
	client := startHTTPPoller(t, "http://"+f.ip("m1")+":8080/")
	f.eventually("the service answers", func() string {
		if client.asked.Load() > client.failed.Load() {
			return ""
		}
		return "no answer yet"
	})
	before := client.failed.Load()
	r := f.try("m1", "node update --availability drain --wait w1")
	if r.exit != 0 {
		t.Fatalf("drain: %+v", r)
	}
	for _, x := range f.tasks("m1", "web", "node=w1") {
		if strings.HasPrefix(x.state, "Running") {
			t.Errorf("the node is drained, and has %+v", x)
		}
	}
	up := 0
	for _, x := range f.tasks("m1", "web", "desired-state=running") {
		if strings.HasPrefix(x.state, "Running") && x.node == "w2" {
			up++
		}
	}
	if up != 4 {
		t.Errorf("the drain is said to be done with %d of 4 tasks elsewhere", up)
	}
	client.stop()
	if lost := client.failed.Load() - before; lost > 0 {
		t.Errorf("%d of %d requests were lost, the last with %s", lost, client.asked.Load(), *client.last.Load())
	}
	f.refused(1, "--wait goes with --availability drain", "m1", "node update --availability active --wait w1")

	t.Run("trace", func(t *testing.T) { f.in(t).checkTrace() })
	t.Run("metrics", func(t *testing.T) { f.in(t).checkMetrics() })
	t.Run("reload", func(t *testing.T) { f.in(t).checkReload() })
	t.Run("doctor", func(t *testing.T) { f.in(t).checkDoctor() }) // last, because it kills the manager
}

// checkReload reloads a running daemon's configuration and checks that the managers see its new label.
func (f *fleet) checkReload() {
	pid := f.inside("w2", `mkdir -p /etc/skep && echo '{"labels": ["rack=7"], "mtu": 1400}' >/etc/skep/daemon.json && kill -HUP $(cat /run/skep.pid) && cat /run/skep.pid`)
	f.eventually("the managers know the node's label", func() string {
		if r := f.try("m1", "node inspect --format {{.Description.Engine.Labels.rack}} w2"); strings.TrimSpace(r.out) != "7" {
			return r.out + r.err
		}
		return ""
	})
	if got := f.do("w2", "info --format {{.Labels}}"); got != "[rack=7]" {
		f.t.Errorf("info shows the labels %s", got)
	}
	f.eventually("there is an event", func() string {
		if got := f.do("w2", "events --since 0 --until 0s --filter event=reload --format {{.Type}}"); got != "daemon" {
			return fmt.Sprintf("events of a reload: %q", got)
		}
		return ""
	})
	if now := f.inside("w2", "cat /run/skep.pid"); now != pid {
		f.t.Errorf("the daemon was process %s and is %s", pid, now)
	}
}

func (f *fleet) checkTrace() {
	x := f.running("m1", "web", 4)[0]
	last := -1
	out := f.do("m1", "task trace "+x.id)
	for _, step := range []string{"created", "allocated", "assigned", "accepted by the node", "container created", "ready", "container started", "running"} {
		at := strings.Index(out, step)
		if at <= last {
			f.t.Errorf("%s is not where it should be in\n%s", step, out)
		}
		last = at
	}
	f.refused(1, "not found", "m1", "task trace none")
	f.refused(1, "not a swarm manager", "w1", "task trace "+x.id)
	f.do("m1", "service create -d --name bad --restart-condition none --constraint node.hostname==w2 skep/whoami --no-such-flag")
	f.eventually("the failed task's way", func() string {
		for _, x := range f.tasks("m1", "bad") {
			if r := f.try("m1", "task trace "+x.id); strings.Contains(r.out, "failed: task: non-zero exit") {
				return ""
			} else if r.exit != 0 {
				return r.err
			}
		}
		return "it has not failed yet"
	})
}

// checkMetrics fetches the Prometheus metrics and a profile.
func (f *fleet) checkMetrics() {
	get := func(url string) string {
		resp, err := http.Get(url)
		if err != nil {
			f.t.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != 200 {
			f.t.Fatalf("%s: %v %s %s", url, err, resp.Status, b)
		}
		return string(b)
	}
	manager, worker := get("http://"+f.ip("m1")+":9323/metrics"), get("http://"+f.ip("w2")+":9323/metrics")
	for _, line := range []string{
		"swarm_manager_leader 1", `swarm_manager_nodes{state="ready"} 3`, `skep_service_tasks_running{service="web"} 4`, "swarm_node_manager 1",
		`skep_managers{reachable="true"} 1`,
	} {
		if !strings.Contains(manager, "\n"+line+"\n") {
			f.t.Errorf("the manager does not say %s", line)
		}
	}
	for _, name := range []string{"swarm_dispatcher_scheduling_delay_seconds_count", "swarm_raft_transaction_latency_seconds_count"} {
		if !strings.Contains(manager, name+" ") || strings.Contains(manager, name+" 0\n") {
			f.t.Errorf("nothing was counted as %s", name)
		}
	}
	for _, line := range []string{"swarm_node_manager 0", `engine_daemon_container_actions_seconds_count{action="start"}`, `engine_daemon_network_actions_seconds_count{action="allocate"}`} {
		if !strings.Contains(worker, "\n"+line) {
			f.t.Errorf("the worker does not say %s", line)
		}
	}
	if code, b := f.api("m1").send("GET", "/debug/pprof/goroutine?debug=1", nil); code != 200 || !strings.Contains(string(b), "goroutine profile") {
		f.t.Errorf("a profile: %d %.200s", code, b)
	}
}

func (f *fleet) checkDoctor() {
	r := f.try("m1", "doctor")
	if !strings.Contains(r.out, "there is one manager") || !strings.Contains(r.out, "certificate  ok") {
		f.t.Errorf("doctor: %+v", r)
	}
	f.refused(1, "skep.fence", "m1", "service create --label skep.fence=soon skep/whoami")
	f.do("m1", "service create -d --name once --label skep.fence=2s --constraint node.hostname==w2 skep/whoami")
	f.running("m1", "once", 1)
	f.skep("machine", "kill", "m1")
	f.eventually("what must not run twice ends on a node that is cut off, and the rest goes on", func() string {
		names := f.do("w2", "ps --format {{.Names}}")
		if !strings.Contains(names, "once.") && strings.Count(names, "web.") == 4 {
			return ""
		}
		return names
	})
	f.eventually("a worker without its manager", func() string {
		if r := f.try("w2", "doctor"); r.exit != 1 || !strings.Contains(r.out, "a manager cannot be reached at "+f.ip("m1")+":2377") {
			return r.out + r.err
		}
		return ""
	})
}
