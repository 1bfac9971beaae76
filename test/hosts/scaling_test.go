package hosts

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// TestScalingWithRequests scales services to zero and back, and by the requests that the gateways count.
func TestScalingWithRequests(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "manager1", "worker1", "worker2")
	f.swarm([]string{"manager1"}, []string{"worker1", "worker2"})
	f.do("manager1", "gateway enable --no-acme")
	f.refused(1, "nothing could start the service", "manager1", "service create -d --scale 0..1 -p 53:53/udp skep/whoami")
	f.do("manager1", "service create -d --name named --scale 0..1 --scale-idle 1s --host named.example.com --http-tls off skep/whoami")
	f.says("port 80/udp (ingress mode) neither starts it", "manager1", "service create -d --name port --scale 0..1 --scale-idle 1s -p 8080:80 -p 8080:80/udp skep/whoami")
	urls := map[string]string{"named": "http://named.example.com/", "port": "http://port.example.com:8080/"}

	f.step("the first request waits", func(f *fleet) {
		for _, m := range []string{"manager1", "worker2"} {
			for service, url := range urls {
				f.atZero(service)
				c, began := webClient(f.ip(m), nil, false, false), time.Now()
				if err := fromTask(webRequest(c, http.MethodPost, url)); err != nil {
					f.t.Fatalf("%s at %s: %v", url, m, err)
				}
				took := time.Since(began)
				f.t.Logf("%s at %s: answered after %v; the container's own start took %v", url, m, took.Round(time.Millisecond), f.ownStart(service))
			}
		}
		f.prints("manager1", "service ps port", "port: scaled from 1 to 0 replicas", "no requests or connections for 1s", "a request or connection waits")
	})
	f.step("open connections keep it running", func(f *fleet) {
		f.atZero("port")
		for _, way := range []string{"relayed", "redirected"} {
			conn, err := net.Dial("tcp", net.JoinHostPort(f.ip("worker1"), "8080"))
			if err != nil {
				f.t.Fatal(err)
			}
			fmt.Fprint(conn, "GET /slow?d=5s HTTP/1.0\r\n\r\n")
			if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode != http.StatusOK || f.replicas("port") != 1 {
				f.t.Errorf("a %s connection: %v, %v, %d replicas", way, resp, err, f.replicas("port"))
			}
			conn.Close()
		}
	})
	f.step("no request is lost on the way to zero", func(f *fleet) {
		var clients sync.WaitGroup
		for service, url := range urls {
			c := webClient(f.ip("worker1"), nil, false, false)
			clients.Go(func() {
				for _, delay := range []time.Duration{0, 0, 20 * time.Millisecond} {
					for f.replicas(service) > 0 {
						time.Sleep(5 * time.Millisecond)
					}
					time.Sleep(delay)
					if err := fromTask(webRequest(c, http.MethodPost, url)); err != nil {
						f.t.Errorf("%s: %v", url, err)
					}
				}
			})
		}
		clients.Wait()
	})
	f.step("a load that doubles", func(f *fleet) {
		f.do("manager1", "service create -d --name busy --scale 1..8 --scale-requests 20 --host busy.example.com --http-tls off skep/whoami")
		f.served("worker1", "http://busy.example.com/", nil, http.StatusOK)
		for i, m := range []string{"worker1", "worker2"} {
			defer f.steadyLoad(m, "http://busy.example.com/", 39)()
			began := time.Now()
			f.running("manager1", "busy", 2*(i+1))
			f.t.Logf("%d tasks run %v after the load rose to %d requests a second", 2*(i+1), time.Since(began).Round(100*time.Millisecond), 39*(i+1))
		}
		f.prints("manager1", "service ps busy", "to 4 replicas", "requests per second, the target is 20")
		f.prints("manager1", "events --since 0 --filter service=busy --until "+strconv.FormatInt(time.Now().Unix(), 10), "requests per second")
	})
}

// TestScalingWithCPU doubles the CPU time that busy tasks get.
func TestScalingWithCPU(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "manager1")
	f.swarm([]string{"manager1"}, nil)
	f.load("busybox", "manager1")
	f.do("manager1", "service create -d --no-resolve-image --name busy --scale 2..4 --scale-cpu 110% --reserve-cpu 0.02 --limit-cpu 0.02 "+
		"--stop-grace-period 0s busybox sh -c", "sleep 30; echo busy; while :; do :; done")
	f.running("manager1", "busy", 2)
	containers := strings.Fields(f.do("manager1", "ps -q"))
	for _, id := range containers {
		f.prints("manager1", "logs "+id, "busy")
	}
	f.do("manager1", "update --cpus 0.04", containers...)
	began := time.Now()
	f.running("manager1", "busy", 4)
	t.Logf("4 tasks run %v after the load rose", time.Since(began).Round(100*time.Millisecond))
	f.prints("manager1", "service ps busy", "to 4 replicas", "of their reserved CPU on average, the target is 110%")
}

// replicas returns the number of replicas in the spec of a service, or -1 if it cannot be read.
func (f *fleet) replicas(service string) int {
	var s swarm.Service
	if err := f.call("manager1", "GET", "/services/"+service, nil, &s); err != nil {
		return -1
	}
	return int(*s.Spec.Mode.Replicated.Replicas)
}

// atZero waits until a service has no replicas and its tasks are gone.
func (f *fleet) atZero(service string) {
	f.t.Helper()
	f.eventually(service+" has no tasks", func() string {
		if n := f.replicas(service); n != 0 {
			return fmt.Sprint(n, " replicas")
		}
		return f.do("manager1", "service ps -q "+service)
	})
}

// ownStart returns the time that the node of a service's only task took from receiving it until it listened.
func (f *fleet) ownStart(service string) time.Duration {
	var trace struct{ Steps []cluster.Step }
	if err := f.call("manager1", "GET", "/tasks/"+f.running("manager1", service, 1)[0].id+"/trace", nil, &trace); err != nil {
		f.t.Fatal(err)
	}
	steps := slices.DeleteFunc(trace.Steps, func(s cluster.Step) bool { return !s.Node })
	if len(steps) == 0 {
		f.t.Fatal("the trace has no steps of the node")
	}
	return steps[len(steps)-1].At.Sub(steps[0].At).Round(time.Millisecond)
}

// steadyLoad sends a number of requests a second to a machine until stop is called.
func (f *fleet) steadyLoad(machine, url string, perSecond int) (stop func()) {
	c, done := webClient(f.ip(machine), nil, true, false), make(chan struct{})
	var requests sync.WaitGroup
	requests.Go(func() {
		for tick := time.Tick(time.Second / time.Duration(perSecond)); ; {
			select {
			case <-done:
				return
			case <-tick:
			}
			requests.Go(func() {
				if err := fromTask(webRequest(c, http.MethodGet, url)); err != nil {
					f.t.Error(err)
				}
			})
		}
	})
	return func() { close(done); requests.Wait(); c.CloseIdleConnections() }
}
