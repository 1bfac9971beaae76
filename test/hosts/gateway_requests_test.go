package hosts

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestGatewayLosesNoRequest sends requests to the gateways of all hosts during routine operations. With
// SKEP_REQUESTS=100000 it repeats them until that many were sent.
func TestGatewayLosesNoRequest(t *testing.T) {
	t.Parallel()
	machines := []string{"manager1", "worker1", "worker2"}
	f := newFleet(t, machines...)
	f.swarm(machines[:1], machines[1:])
	ca := f.newAuthority("worker1", 45*time.Second) // so that certificates are renewed all the time
	f.do("manager1", "gateway enable "+ca.flags)
	f.do("manager1", "service create -d --name web --replicas 3 --update-monitor 100ms --host shop.example.com skep/whoami")
	f.running("manager1", "web", 3)
	certificate := func(machine string) *x509.Certificate {
		return f.served(machine, "https://shop.example.com/", ca.Issued, http.StatusOK).TLS.PeerCertificates[0]
	}
	update := func(f *fleet, args string) {
		f.do("manager1", "service update -d "+args+" web")
		f.updateState("web", "completed")
	}
	want, _ := strconv.Atoi(os.Getenv("SKEP_REQUESTS"))
	for round, sent := 0, 0; round == 0 || sent < want && !t.Failed(); round++ {
		first := certificate("manager1")
		for _, step := range []struct {
			name string
			do   func(f *fleet)
		}{
			{"update", func(f *fleet) { update(f, fmt.Sprint("--update-order stop-first --env-add A=", round)) }},
			{"scale", func(f *fleet) {
				f.do("manager1", "service scale -d web=1")
				f.eventually("one task is left", func() string {
					if tasks := f.tasks("manager1", "web"); len(slices.DeleteFunc(tasks, func(t task) bool { return !strings.HasPrefix(t.state, "Running") })) > 1 {
						return fmt.Sprint(tasks)
					}
					return ""
				})
			}},
			{"update of the only task", func(f *fleet) {
				update(f, fmt.Sprint("--env-add B=", round))
				f.do("manager1", "service scale -d web=3")
				f.running("manager1", "web", 3)
			}},
			{"drain", func(f *fleet) { f.do("manager1", "node update --availability drain --wait worker1") }},
			{"update of the gateway", func(f *fleet) {
				f.says("running on 3 of 3 nodes", "manager1", "gateway enable")
				f.eventually("the old gateways have ended", func() string {
					if tasks := f.tasks("manager1", "skep-gateway", "desired-state=shutdown"); slices.ContainsFunc(tasks, func(t task) bool { return strings.HasPrefix(t.state, "Running") }) {
						return fmt.Sprint(tasks)
					}
					return ""
				})
				f.do("manager1", "node update --availability active worker1")
			}},
			{"restart of daemons", func(f *fleet) {
				for _, m := range []string{"worker2", "manager1"} {
					f.inside(m, "pid=$(cat /run/skep.pid); kill $pid; while kill -0 $pid 2>/dev/null; do sleep 0.1; done")
					f.eventually("its daemon is back", func() string { return f.try(m, "ps -q").err })
				}
				f.eventually("the nodes are back", func() string {
					return strings.TrimSpace(strings.ReplaceAll(f.do("manager1", "node ls --format {{.Status}}"), "Ready", ""))
				})
				update(f, fmt.Sprint("--update-order start-first --env-add C=", round))
			}},
			{"renewal", func(f *fleet) {
				f.eventually("the certificate is renewed", func() string {
					if certificate("worker2").Equal(first) {
						return "not yet"
					}
					return ""
				})
			}},
		} {
			f.step(step.name, func(f *fleet) {
				end := f.gatewayClients(ca.Issued, machines)
				defer func() { sent += end() }()
				step.do(f)
			})
		}
		t.Logf("%d requests", sent)
	}
}

// gatewayClients starts every kind of client. end stops them, reports lost requests and returns the number of all.
func (f *fleet) gatewayClients(roots *x509.CertPool, machines []string) (end func() int) {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, f.ip(m))
	}
	loads := map[string]*load{}
	for _, kind := range []struct {
		method, path string
		keep, http2  bool
	}{
		{"GET", "/", false, false}, {"POST", "/", false, false}, {"GET", "/", true, false}, {"POST", "/", true, false},
		{"POST", "/", true, true}, {"GET", "/slow?d=700ms", true, true},
	} {
		clients := map[string]*http.Client{}
		for _, addr := range addrs {
			clients[addr] = webClient(addr, roots, kind.keep, kind.http2)
			f.t.Cleanup(clients[addr].CloseIdleConnections)
		}
		loads[fmt.Sprintf("%+v", kind)] = ask8080(addrs, func(addr string) error {
			return fromTask(webRequest(clients[addr], kind.method, "https://shop.example.com"+kind.path))
		})
	}
	return func() (sent int) {
		var ended sync.WaitGroup
		for _, l := range loads {
			ended.Go(l.end)
		}
		ended.Wait()
		for kind, l := range loads {
			if sent += l.asked; l.lost > 0 {
				f.t.Errorf("%s: %d of %d requests were lost; the last: %v", kind, l.lost, l.asked, l.last)
			}
		}
		return sent
	}
}
