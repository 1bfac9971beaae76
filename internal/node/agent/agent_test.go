package agent_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/agent"
	"github.com/skep-dev/skep/internal/node/agent/agenttest"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

func TestFakeConforms(t *testing.T) {
	rt := agenttest.New("image")
	agenttest.Conform(t, rt, "image", func(id string, code int) { rt.Exit("conform-a", code) })
}

// node is an agent on a fake host, inside a synctest bubble.
type node struct {
	t        *testing.T
	dir      string
	rt       *agenttest.Runtime
	net      *agenttest.Network
	a        *agent.Agent
	stop     func()
	provided func(task, secret string) (nodeapi.Provided, error)
	volumes  *volumes
	health   *health.Board
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, dir: t.TempDir(), rt: agenttest.New("image:1"), net: &agenttest.Network{}, volumes: &volumes{at: map[string]string{}}}
	n.health = health.New(slog.New(slog.DiscardHandler))
	n.boot()
	return n
}

func (n *node) boot() {
	n.a = agent.New(agent.Config{
		Dir: filepath.Join(n.dir, "data"), RunDir: filepath.Join(n.dir, "run"), Runtime: n.rt, Network: n.net, NodeID: "node1",
		Describe: func() swarm.NodeDescription {
			return swarm.NodeDescription{Hostname: "worker1", Platform: swarm.Platform{Architecture: "x86_64", OS: "linux"}}
		},
		Provided: func(_ context.Context, task, secret string) (nodeapi.Provided, error) {
			return n.provided(task, secret)
		},
		Volumes: n.volumes, Health: n.health,
	})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.a.Run(ctx) }()
	n.stop = func() {
		cancel()
		if err := <-ended; err != nil {
			n.t.Error(err)
		}
	}
}

// task returns an assigned task, modified by change.
func task(id string, desired cluster.State, change ...func(*nodeapi.WantedTask)) nodeapi.Item {
	t := &nodeapi.WantedTask{
		ID: id, Name: "web.1." + id, ServiceID: "svc", ServiceName: "web", ServiceLabels: map[string]string{"tier": "front"},
		Slot: 1, NodeID: "node1", Desired: desired, Spec: &swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "image:1"}},
	}
	for _, c := range change {
		c(t)
	}
	return nodeapi.Item{Kind: nodeapi.ItemTask, ID: id, Task: t}
}

func (n *node) assign(complete bool, items ...nodeapi.Item) {
	n.t.Helper()
	if err := n.a.Assign(context.Background(), complete, items); err != nil {
		n.t.Fatal(err)
	}
	synctest.Wait()
}

func (n *node) after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// is checks a task's state, whether it serves, and its error.
func (n *node) is(id string, state cluster.State, serving bool, err string) cluster.Status {
	n.t.Helper()
	st, ok := n.a.Statuses()[id]
	if !ok || st.State != state || st.Serving != serving || st.Err != err {
		n.t.Errorf("task %s: %v serving %v err %q (known: %v), want %v %v %q", id, st.State, st.Serving, st.Err, ok, state, serving, err)
	}
	return st
}

func bubble(t *testing.T, f func(t *testing.T, n *node)) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		f(t, n)
		n.stop()
	})
}

func TestLifeOfATask(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.Delay("create", 2*time.Second)
		n.rt.Delay("start", 3*time.Second)
		n.assign(true, task("t1", cluster.StateRunning))
		if st := n.is("t1", cluster.StatePreparing, false, ""); st.Message != "preparing" {
			t.Errorf("message %q", st.Message)
		}
		n.after(2 * time.Second)
		if st := n.is("t1", cluster.StateStarting, false, ""); st.Message != "starting" || st.ContainerID == "" {
			t.Errorf("%+v", st)
		}
		n.after(3 * time.Second)
		if st := n.is("t1", cluster.StateRunning, true, ""); st.Message != "started" || st.PID == 0 || st.At.IsZero() {
			t.Errorf("%+v", st)
		}
		n.rt.Gone("web.1.t1") // it must get no requests during the cleanup
		synctest.Wait()
		n.is("t1", cluster.StateRunning, false, "")
		n.rt.Exit("web.1.t1", 137)
		synctest.Wait()
		if st := n.is("t1", cluster.StateFailed, false, "task: non-zero exit (137)"); st.ExitCode != 137 || st.Message != "started" {
			t.Errorf("%+v", st)
		}
		if _, _, ok := n.rt.Container("web.1.t1"); !ok {
			t.Error("the container was removed before the manager deleted the task")
		}
		n.assign(false, nodeapi.Item{Kind: nodeapi.ItemTask, ID: "t1"})
		if _, _, ok := n.rt.Container("web.1.t1"); ok {
			t.Error("the container outlives the task")
		}
		if got := n.a.Statuses(); len(got) != 0 {
			t.Errorf("%v", got)
		}
		if left, _ := filepath.Glob(filepath.Join(n.dir, "data", "tasks", "*")); len(left) != 0 {
			t.Errorf("left on disk: %v", left)
		}
	})
}

func TestReadyWaits(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateReady))
		n.after(time.Hour)
		if st := n.is("t1", cluster.StateReady, false, ""); st.Message != "prepared" {
			t.Errorf("%+v", st)
		}
		n.assign(false, task("t1", cluster.StateRunning))
		n.is("t1", cluster.StateRunning, true, "")
	})
}

func TestJobCompletes(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateComplete))
		n.is("t1", cluster.StateRunning, true, "")
		n.rt.Exit("web.1.t1", 0)
		synctest.Wait()
		if st := n.is("t1", cluster.StateComplete, false, ""); st.Message != "finished" {
			t.Errorf("%+v", st)
		}
	})
}

func TestShutdownKeepsTheContainer(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.IgnoreStop()
		grace := 30 * time.Second
		with := func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.StopGracePeriod = &grace }
		n.assign(true, task("t1", cluster.StateRunning, with))
		n.assign(false, task("t1", cluster.StateShutdown, with))
		n.after(29 * time.Second)
		n.is("t1", cluster.StateRunning, true, "")
		n.after(time.Second)
		st := n.is("t1", cluster.StateShutdown, false, "")
		if st.ExitCode != 137 || !strings.HasPrefix(st.Message, "killed after 30s") {
			t.Errorf("%+v", st)
		}
		if c, _, ok := n.rt.Container("web.1.t1"); !ok || c.State != container.StateExited {
			t.Errorf("%+v", c)
		}
		n.assign(true) // a complete set without it
		if _, _, ok := n.rt.Container("web.1.t1"); ok {
			t.Error("the container outlives the task")
		}
	})
}

func TestRemoveEndsAndRemoves(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning))
		n.assign(false, task("t1", cluster.StateRemove))
		n.is("t1", cluster.StateShutdown, false, "")
		if _, _, ok := n.rt.Container("web.1.t1"); ok {
			t.Error("the container is still there")
		}
	})
}

func TestDesiredStateChangesDuringPull(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.Offer("big:1", nil)
		n.rt.Delay("pull", time.Hour)
		big := func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image = "big:1" }
		n.assign(true, task("t1", cluster.StateRunning, big))
		if st := n.is("t1", cluster.StatePreparing, false, ""); st.Message != "preparing: pulling big:1: 1MB of 4MB" {
			t.Errorf("%+v", st)
		}
		n.assign(false, task("t1", cluster.StateShutdown, big))
		n.is("t1", cluster.StateShutdown, false, "")
	})
}

func TestPullThatStalls(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.Offer("big:1", nil)
		n.rt.Delay("pull", time.Hour)
		n.assign(true, task("t1", cluster.StateRunning, func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image = "big:1" }))
		n.after(5 * time.Minute)
		n.is("t1", cluster.StateRejected, false, "No such image: big:1 (pulling big:1: no progress for 5m0s)")
	})
}

func TestErrorsOfTasksHaveNoRPCCode(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.Offer("big:1", errors.New("rpc error: code = Unknown desc = no leader"))
		n.assign(true, task("t1", cluster.StateRunning, func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image = "big:1" }))
		n.is("t1", cluster.StateRejected, false, "No such image: big:1 (no leader)")
	})
}

func TestPulledWhenMissing(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.Offer("new:1", nil)
		n.rt.Offer("data:1", nil)
		with := func(image string) func(*nodeapi.WantedTask) {
			return func(w *nodeapi.WantedTask) {
				w.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeImage, Source: image, Target: "/x"}}
			}
		}
		n.assign(true,
			task("t4", cluster.StateRunning, with("data:{{.Task.Slot}}")),
			task("t5", cluster.StateRunning, with("none:2")),
			task("t1", cluster.StateRunning, func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image = "new:1" }),
			task("t2", cluster.StateRunning), // present: no pull
			task("t3", cluster.StateRunning, func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image = "none:1" }))
		n.is("t1", cluster.StateRunning, true, "")
		n.is("t2", cluster.StateRunning, true, "")
		n.is("t3", cluster.StateRejected, false, "pull access denied for none:1 (No such image: none:1)")
		n.is("t4", cluster.StateRunning, true, "")
		n.is("t5", cluster.StateRejected, false, "pull access denied for none:2 (No such image: none:2)")
		if log := n.rt.Log(); slices.Contains(log, "pull image:1") || !slices.Contains(log, "pull new:1") || !slices.Contains(log, "pull data:1") {
			t.Errorf("%v", log)
		}
	})
}

func TestPullWithCredentials(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		auth, err := authconfig.Encode(registry.AuthConfig{Username: "me", Password: "secret"})
		if err != nil {
			t.Fatal(err)
		}
		with := func(image string) func(*nodeapi.WantedTask) {
			return func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image, w.RegistryAuth = image, auth }
		}
		n.rt.AddImage("pinned@sha256:1", agent.Image{})
		n.rt.AddImage("moving:1", agent.Image{})
		n.rt.Offer("moving:1", nil)
		n.assign(true, task("t1", cluster.StateRunning, with("image:1")), task("t2", cluster.StateRunning, with("pinned@sha256:1")), task("t3", cluster.StateRunning, with("moving:1")))
		for _, id := range []string{"t1", "t2", "t3"} { // t1's registry does not answer
			n.is(id, cluster.StateRunning, true, "")
		}
		pulls := slices.DeleteFunc(n.rt.Log(), func(l string) bool { return !strings.HasPrefix(l, "pull ") })
		slices.Sort(pulls)
		if diff := cmp.Diff([]string{"pull image:1 as me", "pull moving:1 as me"}, pulls); diff != "" {
			t.Error(diff)
		}
	})
}

// TestNewCredentialsReachATaskThatPulls: a pull that fails with the old credentials is retried.
func TestNewCredentialsReachATaskThatPulls(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		as := func(user string) nodeapi.Item {
			auth, err := authconfig.Encode(registry.AuthConfig{Username: user, Password: "secret"})
			if err != nil {
				t.Fatal(err)
			}
			return task("t1", cluster.StateRunning, func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image, w.RegistryAuth = "mine:1", auth })
		}
		n.rt.OfferTo("new", "mine:1")
		n.rt.Delay("pull", time.Minute)
		n.assign(true, as("old"))
		n.after(time.Second)
		n.assign(false, as("new"))
		n.after(3 * time.Minute)
		n.is("t1", cluster.StateRunning, true, "")
	})
}

// TestCredentialsAreNotStored: a daemon that restarts during a pull resumes it once a manager has sent the
// registry credentials again.
func TestCredentialsAreNotStored(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		auth, err := authconfig.Encode(registry.AuthConfig{Username: "me", Password: "secret"})
		if err != nil {
			t.Fatal(err)
		}
		wanted := task("t1", cluster.StateRunning, func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Image, w.RegistryAuth = "mine:1", auth })
		n.rt.Offer("mine:1", nil)
		n.rt.Delay("pull", time.Minute)
		n.assign(true, wanted)
		n.after(time.Second)
		n.stop()
		raw, err := os.ReadFile(filepath.Join(n.dir, "data", "tasks", "t1.json"))
		if err != nil || strings.Contains(string(raw), auth) {
			t.Errorf("%v; on disk: %s", err, raw)
		}
		n.rt.Delay("pull", 0)
		n.boot()
		synctest.Wait()
		n.is("t1", cluster.StatePreparing, false, "pulling mine:1 waits until a manager sends the registry credentials")
		n.assign(true, wanted)
		n.after(time.Minute)
		n.is("t1", cluster.StateRunning, true, "")
	})
}

func TestErrors(t *testing.T) {
	for _, c := range []struct {
		name, op string
		err      error
		state    cluster.State
		want     string
		passes   bool
	}{
		{"create", "create", errs.Invalidf(`invalid mount config for type "bind": bind source path does not exist: /x`), cluster.StateRejected, `invalid mount config for type "bind": bind source path does not exist: /x`, false},
		{"start", "start", errors.New("failed to create task"), cluster.StateFailed, "starting container failed: failed to create task", false},
		{"create, passing", "create", errs.Unavailablef("busy"), cluster.StatePreparing, "busy", true},
		{"start, passing", "start", errs.Unavailablef("busy"), cluster.StateStarting, "starting container failed: busy", true},
		{"inspect, passing", "inspect", errs.Unavailablef("busy"), cluster.StatePreparing, "busy", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *node) {
				n.rt.Fail(c.op, c.err)
				n.assign(true, task("t1", cluster.StateRunning))
				n.after(10 * time.Second)
				n.is("t1", c.state, false, c.want)
				n.rt.Fail(c.op, nil)
				n.after(2 * time.Second)
				if c.passes {
					n.is("t1", cluster.StateRunning, true, "")
				} else {
					n.is("t1", c.state, false, c.want)
				}
			})
		})
	}
}

func TestStopIsTriedUntilItWorks(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning))
		n.rt.Fail("stop", errors.New("shim is stuck"))
		n.assign(false, task("t1", cluster.StateShutdown))
		n.after(5 * time.Second)
		n.is("t1", cluster.StateRunning, true, "shim is stuck")
		n.rt.Fail("stop", nil)
		n.after(time.Second)
		n.is("t1", cluster.StateShutdown, false, "")
	})
}

func healthy(w *nodeapi.WantedTask) {
	w.Spec.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "true"}}
}

func TestHealth(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning, healthy))
		n.after(time.Minute)
		if st := n.is("t1", cluster.StateStarting, false, ""); st.PID == 0 {
			t.Errorf("%+v", st)
		}
		n.rt.Health("web.1.t1", container.Healthy)
		synctest.Wait()
		n.is("t1", cluster.StateRunning, true, "")
		n.rt.Delay("stop", 4*time.Second)
		n.rt.Health("web.1.t1", container.Unhealthy)
		synctest.Wait()
		n.is("t1", cluster.StateRunning, false, "") // removed from the load balancers before the stop
		n.after(4 * time.Second)
		n.is("t1", cluster.StateFailed, false, "task: non-zero exit (143): unhealthy container")
	})
}

func TestUnhealthyFromTheStart(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning, healthy), task("t2", cluster.StateRunning, healthy))
		n.rt.Health("web.1.t1", container.Unhealthy)
		n.rt.Exit("web.1.t2", 1)
		synctest.Wait()
		n.is("t1", cluster.StateFailed, false, "task: non-zero exit (143): unhealthy container")
		n.is("t2", cluster.StateFailed, false, "task: non-zero exit (1)")
	})
}

func TestContainerRemovedByHand(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning))
		if err := n.rt.Remove(context.Background(), "web.1.t1"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		st := n.a.Statuses()["t1"]
		if st.State != cluster.StateFailed || !strings.HasPrefix(st.Err, "No such container: ") {
			t.Errorf("%+v", st)
		}
	})
}

// TestBrokenNetworkBlocksOnlyItsTasks: a network that cannot be set up delays neither tasks in other networks
// nor later assignments.
func TestBrokenNetworkBlocksOnlyItsTasks(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		var nets []nodeapi.Item
		in := map[string]func(*nodeapi.WantedTask){}
		for _, id := range []string{"good", "bad"} {
			nets = append(nets, nodeapi.Item{Kind: nodeapi.ItemNetwork, ID: id, Network: &nodeapi.WantedNetwork{ID: id, Name: id, Driver: "overlay"}})
			in[id] = func(w *nodeapi.WantedTask) { w.Networks = []cluster.Attachment{{NetworkID: id}} }
		}
		n.net.Fail(errors.Join(&nodeapi.NetworkError{ID: "bad", Err: errors.New("no such key")}))
		began := time.Now()
		n.assign(true, append(nets, task("t1", cluster.StateRunning, in["good"]), task("t2", cluster.StateRunning, in["bad"]))...)
		if waited := time.Since(began); waited >= time.Second { // on the bubble's clock
			t.Errorf("the next assignment waits %v", waited)
		}
		n.is("t1", cluster.StateRunning, true, "")
		n.is("t2", cluster.StatePreparing, false, "network bad: no such key")
		n.net.Fail(nil)
		n.after(2 * time.Second)
		n.is("t2", cluster.StateRunning, true, "")
	})
}

func TestNetworksComeFirst(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		net := nodeapi.Item{Kind: nodeapi.ItemNetwork, ID: "n1", Network: &nodeapi.WantedNetwork{ID: "n1", Name: "front", Driver: "overlay"}}
		in := func(w *nodeapi.WantedTask) { w.Networks = []cluster.Attachment{{NetworkID: "n1"}} }
		n.net.Fail(errors.New("VXLAN is not there"))
		n.assign(true, task("t1", cluster.StateRunning, in), task("t2", cluster.StateRunning), net)
		n.is("t1", cluster.StatePreparing, false, "network front: VXLAN is not there")
		n.is("t2", cluster.StateRunning, true, "") // needs no network
		n.net.Fail(nil)
		n.after(2 * time.Second)
		n.is("t1", cluster.StateRunning, true, "")
		if !n.net.Has(nodeapi.ItemNetwork, "n1") {
			t.Error("the network was not applied")
		}
		n.assign(false, task("t3", cluster.StateRunning, func(w *nodeapi.WantedTask) { w.Networks = []cluster.Attachment{{NetworkID: "n2"}} }))
		n.is("t3", cluster.StatePreparing, false, "network n2 is not known to this node yet")
	})
}

// TestStopWaitsForPendingConnections: a task accepts its pending connections before it is stopped or removed.
func TestStopWaitsForPendingConnections(t *testing.T) {
	for _, desired := range []cluster.State{cluster.StateShutdown, cluster.StateRemove} {
		l, err := net.Listen("tcp4", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		c, err := net.Dial("tcp4", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		bubble(t, func(t *testing.T, n *node) {
			in := func(w *nodeapi.WantedTask) { w.Networks = []cluster.Attachment{{NetworkID: "n1"}} }
			n.assign(true, task("t1", cluster.StateRunning, in), nodeapi.Item{Kind: nodeapi.ItemNetwork, ID: "n1", Network: &nodeapi.WantedNetwork{ID: "n1", Name: "front", Driver: "overlay"}})
			n.rt.Process("web.1.t1", os.Getpid())
			n.after(time.Second)
			n.assign(false, task("t1", desired, in))
			n.after(500 * time.Millisecond)
			if len(n.rt.Running()) != 1 {
				t.Errorf("%v: the task was stopped while a connection was pending", desired)
			}
			n.after(time.Second)
			if len(n.rt.Running()) != 0 {
				t.Errorf("%v: the task is still running", desired)
			}
		})
	}
}

func TestRestartOfTheDaemon(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("runs", cluster.StateRunning), task("ends", cluster.StateRunning), task("waits", cluster.StateReady), task("over", cluster.StateShutdown))
		n.stop()
		n.rt.Exit("web.1.ends", 5)
		n.boot()
		synctest.Wait()
		n.is("runs", cluster.StateRunning, true, "")
		n.is("ends", cluster.StateFailed, false, "task: non-zero exit (5)")
		n.is("waits", cluster.StateReady, false, "")
		n.is("over", cluster.StateShutdown, false, "")
		n.rt.Exit("web.1.runs", 0) // watched again
		n.assign(false, task("waits", cluster.StateRunning))
		n.is("runs", cluster.StateComplete, false, "")
		n.is("waits", cluster.StateRunning, true, "")
		var starts int
		for _, l := range n.rt.Log() {
			if strings.HasPrefix(l, "start ") {
				starts++
			}
		}
		if starts != 3 {
			t.Errorf("%d starts: %v", starts, n.rt.Log())
		}
	})
}

func TestRestartDuringAStep(t *testing.T) {
	for _, op := range []string{"create", "start", "stop"} {
		t.Run(op, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *node) {
				if op != "stop" {
					n.rt.Delay(op, time.Minute)
				}
				n.assign(true, task("t1", cluster.StateRunning))
				want := cluster.StateRunning
				if op == "stop" {
					n.rt.Delay(op, time.Minute)
					n.assign(false, task("t1", cluster.StateShutdown))
					want = cluster.StateShutdown
				}
				n.after(time.Second)
				n.stop()
				n.rt.Delay(op, 0)
				n.boot()
				synctest.Wait()
				n.is("t1", want, want == cluster.StateRunning, "")
			})
		})
	}
}

func TestBrokenRecordsAreLeftAlone(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, task("t1", cluster.StateRunning))
		n.stop()
		if err := os.WriteFile(filepath.Join(n.dir, "data", "tasks", "bad.json"), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		n.boot()
		synctest.Wait()
		n.is("t1", cluster.StateRunning, true, "")
		n.assign(false, task("../evil", cluster.StateRunning))
		if _, ok := n.a.Statuses()["../evil"]; ok {
			t.Error("a task ID that is a path was accepted")
		}
	})
}

func TestLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.assign(true, task("t1", cluster.StateRunning), task("t2", cluster.StateReady))
		n.stop()
		for range 2 {
			if err := n.a.Leave(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{"web.1.t1", "web.1.t2"} {
			if _, _, ok := n.rt.Container(name); ok {
				t.Errorf("%s is still there", name)
			}
		}
		if !n.net.Left {
			t.Error("the networks were not left")
		}
	})
}

func TestAHundredTasks(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.Delay("start", time.Second)
		var items []nodeapi.Item
		for i := range 100 {
			items = append(items, task(ident.Base36([]byte{byte(i)}, 3), cluster.StateRunning))
		}
		n.assign(true, items...)
		n.after(time.Minute)
		for id, st := range n.a.Statuses() {
			if st.State != cluster.StateRunning {
				t.Errorf("%s: %+v", id, st)
			}
		}
		select {
		case <-n.a.Changed():
		default:
			t.Error("no status change was signalled")
		}
		if diff := cmp.Diff(100, len(n.a.Statuses())); diff != "" {
			t.Error(diff)
		}
	})
}
