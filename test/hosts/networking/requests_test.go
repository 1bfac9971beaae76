//go:build root

package networking

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/ledger"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestNoRequestIsLost sends requests with every kind of client to every host during routine
// operations on the service and its hosts. With SKEP_LONG=1 the reference application goes through the same.
// With SKEP_REQUESTS=100000 it repeats until each kind of
// client has sent that many, with a health check in every other round.
func TestNoRequestIsLost(t *testing.T) {
	fleet.Parallel(t)
	cloud.Run(t, loseNoRequest)
}

func loseNoRequest(t *testing.T) {
	nodes := []string{"manager1", "manager2", "manager3", "worker1", "worker2"}
	f := cloud.NewFleet(t, nodes...)
	f.Swarm(nodes[:3], nodes[3:])
	services := []string{"web"}
	var l *ledger.App // nil in a short run
	if os.Getenv("SKEP_LONG") != "" {
		l = ledger.New(f, "manager1", "manager1", nodes)
		l.Deploy(f)
		l.WaitServing(f, nodes...)
		services = append(services, "ledger_web")
	}
	f.Do("manager1", "service create --detach --name web --replicas 5 --update-parallelism 2 --update-monitor 100ms --rollback-parallelism 2 --rollback-monitor 100ms --publish 8080:80 --publish 8080:80/udp skep/whoami")
	f.Running("manager1", "web", 5)
	want, _ := strconv.Atoi(os.Getenv("SKEP_REQUESTS"))
	update := func(args string) {
		f.Do("manager1", "service update --detach "+args+" web")
		await.UpdateState(f, "web", "completed")
	}
	running := func(replicas int) {
		for _, service := range services {
			f.Running("manager1", service, replicas)
		}
	}
	steps := []struct {
		name string
		do   func(round int)
	}{
		{"leave", func(int) {
			f.Do("worker2", "swarm leave")
			f.Running("manager1", "web", 5)
			f.Do("worker2", "swarm join --advertise-addr eth0 --token "+f.Do("manager1", "swarm join-token -q worker")+" "+f.IP("manager1")+":2377")
		}},
		{"reboot", func(int) {
			f.Skep("machine", "stop", "worker2")
			f.Running("manager1", "web", 5)
			f.Skep("machine", "start", "worker2")
			f.Eventually("worker2 answers again", func() string {
				if _, err := webclient.AskAddr("tcp", f.IP("worker2"), 8080); err != nil {
					return err.Error()
				}
				return ""
			})
			if l != nil {
				l.WaitServing(f, "worker2")
			}
		}},
		{"update", func(n int) {
			update(fmt.Sprintf("--update-order stop-first --env-add COLOUR=%d", n))
			if l != nil {
				l.Deploy(f)
			}
		}},
		{"rollback", func(int) {
			for _, service := range services {
				f.Do("manager1", "service rollback --detach "+service)
			}
			for _, service := range services {
				await.UpdateState(f, service, "rollback_completed")
			}
		}},
		{"update that starts first", func(n int) { update(fmt.Sprintf("--update-order start-first --env-add SHAPE=%d", n)) }},
		{"scale", func(int) {
			for _, replicas := range []int{2, 5} {
				for _, service := range services {
					f.Do("manager1", fmt.Sprintf("service scale --detach %s=%d", service, replicas))
				}
				running(replicas)
			}
		}},
		{"drain", func(int) {
			f.Do("manager1", "node update --availability drain worker1")
			f.Eventually("worker1 is empty", func() string { return f.Do("worker1", "ps -q") })
			f.Do("manager1", "node update --availability active worker1")
		}},
		{"daemon", func(int) { daemons.Restart(f, "worker2", "TERM") }},
		{"leader", func(int) {
			f.Inside(f.Leader("manager1"), "kill -9 $(cat /run/skep.pid)")
			f.Eventually("there is a leader", func() string { return f.Try("manager1", "service update --detach --label-add a=b web").Err })
		}},
	}
	asked := map[string]int{}
	during := func(name string, machines []string, do func()) {
		t.Run(name, func(t *testing.T) {
			defer func(all *fleet.Fleet) { f = all }(f)
			f = f.In(t) // for the steps too
			end := startClients(f, want, asked, machines...)
			run := func() { do(); running(5) }
			if l != nil {
				l.LosesNoRequest(f, machines, run)
			} else {
				run()
			}
			end()
		})
	}
	for round := 0; ; round++ {
		if round > 0 {
			during("health", []string{"manager1", "worker1", "worker2"}, func() { setHealthCheck(f, "web", round%2 == 1) })
		}
		for _, step := range steps {
			machines := []string{"manager1", "worker1", "worker2"}
			if step.name == "leave" || step.name == "reboot" {
				machines = machines[:2]
			}
			during(step.name, machines, func() { step.do(round) })
		}
		t.Logf("asked: %v", asked)
		if t.Failed() || slices.Min(slices.Collect(maps.Values(asked))) >= want {
			break
		}
	}
	if l != nil {
		l.CheckRows(f)
	}
}

// setHealthCheck adds or removes a service's health check. It uses the API because Docker's flags
// create only checks that need a shell.
func setHealthCheck(f *fleet.Fleet, name string, on bool) {
	f.T.Helper()
	f.Eventually("its health check is changed", func() string { // a control loop may have changed the version
		var s swarm.Service
		if err := f.Call("manager1", "GET", "/services/"+name, nil, &s); err != nil {
			return err.Error()
		}
		s.Spec.TaskTemplate.ContainerSpec.Healthcheck = nil
		if on {
			s.Spec.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "/whoami", "-h"}, Interval: time.Second}
		}
		if err := f.Call("manager1", "POST", fmt.Sprintf("/services/%s/update?version=%d", s.ID, s.Version.Index), s.Spec, nil); err != nil {
			return err.Error()
		}
		return ""
	})
	await.UpdateState(f, name, "completed")
}

// startClients starts every kind of client against port 8080 of the machines. The larger want is, the more clients
// run, especially of the slow kind. end stops them, reports lost requests and adds their counts to asked.
func startClients(f *fleet.Fleet, want int, asked map[string]int, machines ...string) (end func()) {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, f.IP(m))
	}
	timed := os.Getenv("SKEP_LONG") != "" // other runs share the machine with many tests
	loads := map[string][]*workload.Counter{}
	for kind, dial := range clients {
		many := 1 + want/5000
		if kind == longAnswers {
			many = 1 + want/1000
		}
		for range many {
			ask, hangUp := dial(f.T)
			loads[kind] = append(loads[kind], workload.Repeat(addrs, ask))
			f.T.Cleanup(hangUp)
		}
	}
	return func() {
		var ended sync.WaitGroup
		for _, l := range slices.Concat(slices.Collect(maps.Values(loads))...) {
			ended.Go(l.End)
		}
		ended.Wait()
		for _, kind := range slices.Sorted(maps.Keys(loads)) {
			var all workload.Counter
			for _, l := range loads[kind] {
				all.Asked += l.Asked
				all.Lost += l.Lost
				all.Last = cmp.Or(l.Last, all.Last)
				all.Took += l.Took
				all.Most = max(all.Most, l.Most)
			}
			if all.Lost > 0 || all.Asked == 0 {
				f.T.Errorf("%s: %d of %d requests were lost; the last: %v", kind, all.Lost, all.Asked, all.Last)
			} else if usual := all.Took / time.Duration(all.Asked); timed && all.Most > 3*time.Second+100*usual {
				f.T.Errorf("%s: of %d requests one took %v, the usual one %v", kind, all.Asked, all.Most, usual)
			}
			asked[kind] += all.Asked
		}
	}
}

const longAnswers = "long answers"

var clients = map[string]func(testing.TB) (ask func(addr string) error, hangUp func()){
	"a connection a request": func(testing.TB) (func(string) error, func()) {
		return func(addr string) error {
			_, err := webclient.AskWithin(webclient.GaveUp, "tcp", addr, 8080)
			return err
		}, func() {}
	},
	"connections kept alive": func(testing.TB) (func(string) error, func()) { return overHTTP("/", false) },
	"HTTP/2, as gRPC has it": func(testing.TB) (func(string) error, func()) { return overHTTP("/", true) },
	longAnswers:              func(testing.TB) (func(string) error, func()) { return overHTTP("/slow?d=700ms", false) },
	"UDP from one port":      fromOnePort,
}

func overHTTP(path string, two bool) (func(string) error, func()) {
	var p http.Protocols
	p.SetHTTP1(!two)
	p.SetUnencryptedHTTP2(two)
	tr := &http.Transport{Protocols: &p}
	c := &http.Client{Transport: tr, Timeout: webclient.GaveUp}
	return func(addr string) error {
		r, err := c.Get("http://" + addr + ":8080" + path)
		if err != nil {
			return err
		}
		defer r.Body.Close()
		b, err := io.ReadAll(r.Body)
		if err == nil && webclient.ParseWhoami(string(b))["Task"] == "" {
			err = fmt.Errorf("%s: %s answered %q", addr, r.Status, b)
		}
		return err
	}, tr.CloseIdleConnections
}

func fromOnePort(t testing.TB) (func(string) error, func()) {
	c, err := net.ListenPacket("udp4", ":0")
	if err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 4096)
	return func(addr string) error {
		to := &net.UDPAddr{IP: net.ParseIP(addr), Port: 8080}
		if _, err := c.WriteTo([]byte("who?"), to); err != nil {
			return err
		}
		if err := c.SetReadDeadline(time.Now().Add(webclient.GaveUp)); err != nil {
			return err
		}
		for {
			n, from, err := c.ReadFrom(buf)
			if err == nil && from.String() != to.String() {
				continue // a late answer to a request that timed out
			}
			if err == nil && webclient.ParseWhoami(string(buf[:n]))["Task"] == "" {
				err = fmt.Errorf("%s answered %q", from, buf[:n])
			}
			return err
		}
	}, func() { c.Close() }
}
