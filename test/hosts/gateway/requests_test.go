//go:build root

package gateway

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

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestGatewayLosesNoRequest sends requests to the gateways of all hosts during routine operations. Without
// SKEP_LONG it runs only those that depend on the kernel, and leaves the others to the scenario of this name. With
// SKEP_REQUESTS=100000 it repeats them until that many were sent.
func TestGatewayLosesNoRequest(t *testing.T) {
	fleet.Parallel(t)
	machines := []string{"manager1", "worker1", "worker2"}
	f := fleet.New(t, machines...)
	f.Swarm(machines[:1], machines[1:])
	ca := testca.Start(f, "worker1", 45*time.Second) // so that certificates are renewed all the time
	f.Do("manager1", "gateway enable "+ca.Flags)
	f.Do("manager1", "service create -d --name web --replicas 3 --update-monitor 100ms --http-host shop.example.com skep/whoami")
	f.Running("manager1", "web", 3)
	certificate := func(machine string) *x509.Certificate {
		return webclient.Served(f, machine, "https://shop.example.com/", ca.Issued, http.StatusOK).TLS.PeerCertificates[0]
	}
	update := func(f *fleet.Fleet, args string) {
		f.Do("manager1", "service update -d "+args+" web")
		await.UpdateState(f, "web", "completed")
	}
	want, _ := strconv.Atoi(os.Getenv("SKEP_REQUESTS"))
	for round, sent := 0, 0; round == 0 || sent < want && !t.Failed(); round++ {
		first := certificate("manager1")
		for _, step := range []struct {
			name string
			do   func(f *fleet.Fleet)
		}{
			{"update", func(f *fleet.Fleet) { update(f, fmt.Sprint("--update-order stop-first --env-add A=", round)) }},
			{"scale", func(f *fleet.Fleet) {
				f.Do("manager1", "service scale -d web=1")
				f.Eventually("one task is left", func() string {
					if tasks := f.Tasks("manager1", "web"); len(slices.DeleteFunc(tasks, func(t fleet.Task) bool { return !strings.HasPrefix(t.State, "Running") })) > 1 {
						return fmt.Sprint(tasks)
					}
					return ""
				})
			}},
			{"update of the only task", func(f *fleet.Fleet) {
				update(f, fmt.Sprint("--env-add B=", round))
				f.Do("manager1", "service scale -d web=3")
				f.Running("manager1", "web", 3)
			}},
			{"drain", func(f *fleet.Fleet) { f.Do("manager1", "node update --availability drain --wait worker1") }},
			{"update of the gateway", func(f *fleet.Fleet) {
				f.Says("running on 3 of 3 nodes", "manager1", "gateway update")
				f.Eventually("the old gateways have ended", func() string {
					if tasks := f.Tasks("manager1", "skep-gateway", "desired-state=shutdown"); slices.ContainsFunc(tasks, func(t fleet.Task) bool { return strings.HasPrefix(t.State, "Running") }) {
						return fmt.Sprint(tasks)
					}
					return ""
				})
				f.Do("manager1", "node update --availability active worker1")
			}},
			{"restart of daemons", func(f *fleet.Fleet) {
				for _, m := range []string{"worker2", "manager1"} {
					f.Inside(m, "pid=$(cat /run/skep.pid); kill $pid; while kill -0 $pid 2>/dev/null; do sleep 0.1; done")
					f.Eventually("its daemon is back", func() string { return f.Try(m, "ps -q").Err })
				}
				f.Eventually("the nodes are back", func() string {
					return strings.TrimSpace(strings.ReplaceAll(f.Do("manager1", "node ls --format {{.Status}}"), "Ready", ""))
				})
				update(f, fmt.Sprint("--update-order start-first --env-add C=", round))
			}},
			{"renewal", func(f *fleet.Fleet) {
				f.Eventually("the certificate is renewed", func() string {
					if certificate("worker2").Equal(first) {
						return "not yet"
					}
					return ""
				})
			}},
		} {
			needsKernel := step.name == "update of the gateway" || step.name == "restart of daemons"
			if !needsKernel && os.Getenv("SKEP_LONG") == "" {
				continue
			}

			gatewayStep(f, step.name, func(f *fleet.Fleet) {
				end := gatewayClients(f, ca.Issued, machines)
				defer func() { sent += end() }()
				step.do(f)
			})
		}
		t.Logf("%d requests", sent)
	}
}

// gatewayClients starts every kind of client. end stops them, reports lost requests and returns the number of all.
func gatewayClients(f *fleet.Fleet, roots *x509.CertPool, machines []string) (end func() int) {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, f.IP(m))
	}
	loads := map[string]*workload.Counter{}
	for _, kind := range []struct {
		method, path string
		keep, http2  bool
	}{
		{"GET", "/", false, false}, {"POST", "/", false, false}, {"GET", "/", true, false}, {"POST", "/", true, false},
		{"POST", "/", true, true}, {"GET", "/slow?d=700ms", true, true},
	} {
		clients := map[string]*http.Client{}
		for _, addr := range addrs {
			clients[addr] = webclient.New(addr, roots, kind.keep, kind.http2)
			f.T.Cleanup(clients[addr].CloseIdleConnections)
		}
		loads[fmt.Sprintf("%+v", kind)] = workload.Repeat(addrs, func(addr string) error {
			return webclient.FromTask(webclient.Request(clients[addr], kind.method, "https://shop.example.com"+kind.path))
		})
	}
	return func() (sent int) {
		var ended sync.WaitGroup
		for _, l := range loads {
			ended.Go(l.End)
		}
		ended.Wait()
		for kind, l := range loads {
			if sent += l.Asked; l.Lost > 0 {
				f.T.Errorf("%s: %d of %d requests were lost; the last: %v", kind, l.Lost, l.Asked, l.Last)
			}
		}
		return sent
	}
}
