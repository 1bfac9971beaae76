//go:build root

package gateway

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestConnectionsToAPortStartAService scales a service with a published port to zero and back.
func TestConnectionsToAPortStartAService(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "worker1")
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	f.Says("port 80/udp (ingress mode) neither starts it", "manager1",
		"service create -d --name port --scale 0..1 --scale-idle 1s -p 8080:80 -p 8080:80/udp skep/whoami")
	post := func(f *fleet.Fleet, machine string) {
		c := webclient.New(f.IP(machine), nil, false, false)
		if err := webclient.FromTask(webclient.Request(c, http.MethodPost, "http://port.example.com:8080/")); err != nil {
			f.T.Fatalf("at %s: %v", machine, err)
		}
	}

	f.Step("the first request waits", func(f *fleet.Fleet) {
		for _, m := range []string{"manager1", "worker1"} {
			atZero(f, "port")
			began := time.Now()
			post(f, m)
			took := time.Since(began).Round(time.Millisecond)
			f.T.Logf("at %s: answered after %v; the container's own start took %v", m, took, ownStart(f, "port"))
		}
		f.Prints("manager1", "service ps port", "port: scaled from 1 to 0 replicas", "no requests or connections for 1s", "a request or connection waits")
	})
	f.Step("open connections keep it running", func(f *fleet.Fleet) {
		atZero(f, "port")
		for _, way := range []string{"relayed", "redirected"} {
			conn, err := net.Dial("tcp", net.JoinHostPort(f.IP("worker1"), "8080"))
			if err != nil {
				f.T.Fatal(err)
			}
			fmt.Fprint(conn, "GET /slow?d=5s HTTP/1.0\r\n\r\n")
			if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode != http.StatusOK || replicas(f, "port") != 1 {
				f.T.Errorf("a %s connection: %v, %v, %d replicas", way, resp, err, replicas(f, "port"))
			}
			conn.Close()
		}
	})
	f.Step("no request is lost on the way to zero", func(f *fleet.Fleet) {
		for _, delay := range []time.Duration{0, 0, 20 * time.Millisecond} {
			for replicas(f, "port") > 0 {
				time.Sleep(5 * time.Millisecond)
			}
			time.Sleep(delay)
			post(f, "worker1")
		}
	})
}

// TestScalingWithCPU doubles the CPU time that busy tasks get.
func TestScalingWithCPU(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "manager1")
	f.Swarm([]string{"manager1"}, nil)
	f.Load("busybox", "manager1")
	f.Do("manager1", "service create -d --no-resolve-image --name busy --scale 2..4 --scale-cpu 110% --reserve-cpu 0.02 --limit-cpu 0.02 "+
		"--stop-grace-period 0s busybox sh -c", "sleep 30; echo busy; while :; do :; done")
	f.Running("manager1", "busy", 2)
	containers := strings.Fields(f.Do("manager1", "ps -q"))
	for _, id := range containers {
		f.Prints("manager1", "logs "+id, "busy")
	}
	f.Do("manager1", "update --cpus 0.04", containers...)
	began := time.Now()
	f.Running("manager1", "busy", 4)
	t.Logf("4 tasks run %v after the load rose", time.Since(began).Round(100*time.Millisecond))
	f.Prints("manager1", "service ps busy", "to 4 replicas", "of their reserved CPU on average, the target is 110%")
}

// replicas returns the number of replicas in the spec of a service, or -1 if it cannot be read.
func replicas(f *fleet.Fleet, service string) int {
	var s swarm.Service
	if err := f.Call("manager1", "GET", "/services/"+service, nil, &s); err != nil {
		return -1
	}
	return int(*s.Spec.Mode.Replicated.Replicas)
}

// atZero waits until a service has no replicas and its tasks are gone.
func atZero(f *fleet.Fleet, service string) {
	f.T.Helper()
	f.Eventually(service+" has no tasks", func() string {
		if n := replicas(f, service); n != 0 {
			return fmt.Sprint(n, " replicas")
		}
		var tasks []swarm.Task
		if err := f.Call("manager1", "GET", `/tasks?filters={"service":["`+service+`"]}`, nil, &tasks); err != nil {
			return err.Error()
		}
		return fleet.Wants(0, len(tasks), "tasks")
	})
}

// ownStart returns the time that the node of a service's only task took from receiving it until it listened.
func ownStart(f *fleet.Fleet, service string) time.Duration {
	var trace struct{ Steps []skepapi.Step }
	if err := f.Call("manager1", "GET", "/tasks/"+f.Running("manager1", service, 1)[0].ID+"/trace", nil, &trace); err != nil {
		f.T.Fatal(err)
	}
	steps := slices.DeleteFunc(trace.Steps, func(s skepapi.Step) bool { return !s.Node })
	if len(steps) == 0 {
		f.T.Fatal("the trace has no steps of the node")
	}
	return steps[len(steps)-1].At.Sub(steps[0].At).Round(time.Millisecond)
}
