package hosts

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
)

// TestNoRequestIsLost sends requests with every kind of client to every host during routine
// operations on the service and its hosts. The reference application goes through the same.
// With SKEP_REQUESTS=100000 it repeats until each kind of
// client has sent that many, with a health check in every other round.
func TestNoRequestIsLost(t *testing.T) {
	t.Parallel()
	inCloud(t, loseNoRequest)
}

func loseNoRequest(t *testing.T) {
	nodes := []string{"manager1", "manager2", "manager3", "worker1", "worker2"}
	f := newCloudFleet(t, nodes...)
	f.swarm(nodes[:3], nodes[3:])
	l := f.newLedger("manager1", "manager1", nodes)
	l.deploy(f)
	l.waitServing(f, nodes...)
	f.do("manager1", "service create --detach --name web --replicas 5 --update-parallelism 2 --update-monitor 100ms --rollback-parallelism 2 --rollback-monitor 100ms --publish 8080:80 --publish 8080:80/udp skep/whoami")
	f.running("manager1", "web", 5)
	want, _ := strconv.Atoi(os.Getenv("SKEP_REQUESTS"))
	update := func(args string) {
		f.do("manager1", "service update --detach "+args+" web")
		f.updateState("web", "completed")
	}
	steps := []struct {
		name string
		do   func(round int)
	}{
		{"leave", func(int) {
			f.do("worker2", "swarm leave")
			f.running("manager1", "web", 5)
			f.do("worker2", "swarm join --advertise-addr eth0 --token "+f.do("manager1", "swarm join-token -q worker")+" "+f.ip("manager1")+":2377")
		}},
		{"reboot", func(int) {
			f.skep("machine", "stop", "worker2")
			f.running("manager1", "web", 5)
			f.skep("machine", "start", "worker2")
			f.eventually("worker2 answers again", func() string {
				if _, err := askAddr("tcp", f.ip("worker2"), 8080); err != nil {
					return err.Error()
				}
				return ""
			})
			l.waitServing(f, "worker2")
		}},
		{"update", func(n int) {
			update(fmt.Sprintf("--update-order stop-first --env-add COLOUR=%d", n))
			l.deploy(f)
		}},
		{"rollback", func(int) {
			f.do("manager1", "service rollback --detach web")
			f.do("manager1", "service rollback --detach ledger_web")
			f.updateState("web", "rollback_completed")
			f.updateState("ledger_web", "rollback_completed")
		}},
		{"update that starts first", func(n int) { update(fmt.Sprintf("--update-order start-first --env-add SHAPE=%d", n)) }},
		{"scale", func(int) {
			f.do("manager1", "service scale --detach web=2 ledger_web=2")
			f.running("manager1", "web", 2)
			f.running("manager1", "ledger_web", 2)
			f.do("manager1", "service scale --detach web=5 ledger_web=5")
		}},
		{"drain", func(int) {
			f.do("manager1", "node update --availability drain worker1")
			f.eventually("worker1 is empty", func() string { return f.do("worker1", "ps -q") })
			f.do("manager1", "node update --availability active worker1")
		}},
		{"daemon", func(int) { f.restartDaemon("worker2", "TERM") }},
		{"leader", func(int) {
			f.inside(f.leader("manager1"), "kill -9 $(cat /run/skep.pid)")
			f.eventually("there is a leader", func() string { return f.try("manager1", "service update --detach --label-add a=b web").err })
		}},
	}
	asked := map[string]int{}
	during := func(name string, machines []string, do func()) {
		t.Run(name, func(t *testing.T) {
			defer func(all *fleet) { f = all }(f)
			f = f.in(t) // for the steps too
			end := f.clients(want, asked, machines...)
			l.losesNoRequest(f, machines, func() {
				do()
				f.running("manager1", "web", 5)
				f.running("manager1", "ledger_web", 5)
			})
			end()
		})
	}
	for round := 0; ; round++ {
		if round > 0 {
			during("health", []string{"manager1", "worker1", "worker2"}, func() { f.setHealthCheck("web", round%2 == 1) })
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
	l.checkRows(f)
}

// setHealthCheck adds or removes a service's health check. It uses the API because Docker's flags
// create only checks that need a shell.
func (f *fleet) setHealthCheck(name string, on bool) {
	f.t.Helper()
	f.eventually("its health check is changed", func() string { // a control loop may have changed the version
		var s swarm.Service
		if err := f.call("manager1", "GET", "/services/"+name, nil, &s); err != nil {
			return err.Error()
		}
		s.Spec.TaskTemplate.ContainerSpec.Healthcheck = nil
		if on {
			s.Spec.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "/whoami", "-h"}, Interval: time.Second}
		}
		if err := f.call("manager1", "POST", fmt.Sprintf("/services/%s/update?version=%d", s.ID, s.Version.Index), s.Spec, nil); err != nil {
			return err.Error()
		}
		return ""
	})
	f.updateState(name, "completed")
}

// clients starts every kind of client against port 8080 of the machines. The larger want is, the more clients
// run, especially of the slow kind. end stops them, reports lost requests and adds their counts to asked.
func (f *fleet) clients(want int, asked map[string]int, machines ...string) (end func()) {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, f.ip(m))
	}
	loads := map[string][]*load{}
	for kind, dial := range clients {
		many := 1 + want/5000
		if kind == longAnswers {
			many = 1 + want/1000
		}
		for range many {
			ask, hangUp := dial(f.t)
			loads[kind] = append(loads[kind], ask8080(addrs, ask))
			f.t.Cleanup(hangUp)
		}
	}
	return func() {
		var ended sync.WaitGroup
		for _, l := range slices.Concat(slices.Collect(maps.Values(loads))...) {
			ended.Go(l.end)
		}
		ended.Wait()
		for _, kind := range slices.Sorted(maps.Keys(loads)) {
			var all load
			for _, l := range loads[kind] {
				all.asked += l.asked
				all.lost += l.lost
				all.last = cmp.Or(l.last, all.last)
				all.took += l.took
				all.most = max(all.most, l.most)
			}
			if all.lost > 0 || all.asked == 0 {
				f.t.Errorf("%s: %d of %d requests were lost; the last: %v", kind, all.lost, all.asked, all.last)
			} else if usual := all.took / time.Duration(all.asked); all.most > 3*time.Second+100*usual {
				f.t.Errorf("%s: of %d requests one took %v, the usual one %v", kind, all.asked, all.most, usual)
			}
			asked[kind] += all.asked
		}
	}
}

const longAnswers = "long answers"

// gaveUp is the timeout after which a request counts as lost. It is long because a request can take
// seconds on a busy machine; delays caused by the swarm are found by comparison with the mean.
const gaveUp = 30 * time.Second

var clients = map[string]func(testing.TB) (ask func(addr string) error, hangUp func()){
	"a connection a request": func(testing.TB) (func(string) error, func()) {
		return func(addr string) error { _, err := askWithin(gaveUp, "tcp", addr, 8080); return err }, func() {}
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
	c := &http.Client{Transport: tr, Timeout: gaveUp}
	return func(addr string) error {
		r, err := c.Get("http://" + addr + ":8080" + path)
		if err != nil {
			return err
		}
		defer r.Body.Close()
		b, err := io.ReadAll(r.Body)
		if err == nil && answer(string(b))["Task"] == "" {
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
		if err := c.SetReadDeadline(time.Now().Add(gaveUp)); err != nil {
			return err
		}
		for {
			n, from, err := c.ReadFrom(buf)
			if err == nil && from.String() != to.String() {
				continue // a late answer to a request that timed out
			}
			if err == nil && answer(string(buf[:n]))["Task"] == "" {
				err = fmt.Errorf("%s answered %q", from, buf[:n])
			}
			return err
		}
	}, func() { c.Close() }
}
