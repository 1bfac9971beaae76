package scenarios

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/simca"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestGatewayLosesNoRequest(t *testing.T) {
	inSwarm(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet) {
		const url = "https://shop.example.com/"
		ca := simca.Start(f, "w1", 45*time.Second) // so that certificates are renewed all the time
		f.Do("m1", "gateway enable "+ca.Flags)
		f.Do("m1", "service create --name web --replicas 3 --update-monitor 100ms --http-host shop.example.com skep/whoami")
		visitor := visitors.Visitor{URL: url, Roots: ca.Roots}
		first := visitor.Await(f, "m1", http.StatusOK).Certificate

		var streams []*visitors.Traffic
		for _, v := range []visitors.Visitor{
			{URL: url, NewConnections: true, Every: 1300 * time.Millisecond},
			{URL: url, Method: http.MethodPost, NewConnections: true, Every: 1100 * time.Millisecond},
			{URL: url},
			{URL: url, Method: http.MethodPost, Every: 130 * time.Millisecond},
			{URL: url, Method: http.MethodPost, HTTP2: true},
			{URL: url + "slow?d=700ms", HTTP2: true},
		} {
			v.Roots = ca.Roots
			streams = append(streams, v.Start(f, "m1", "w1", "w2"))
		}
		lostNone := func(step string) {
			t.Helper()
			time.Sleep(2 * time.Second) // every stream has then sent a request
			for i, s := range streams {
				s.Take().WantNoFailure(t, fmt.Sprint(step, ", stream ", i))
			}
		}

		f.Do("m1", "service update --update-order stop-first --env-add A=1 web")
		lostNone("update")

		f.Do("m1", "service scale web=1")
		awaitRunningTasks(f, "web", 1)
		lostNone("scale")

		f.Do("m1", "service update --env-add B=1 web")
		f.Do("m1", "service scale web=3")
		lostNone("update of the only task")

		f.Do("m1", "node update --availability drain --wait w1")
		lostNone("drain")

		f.Says("running on 3 of 3 nodes", "m1", "gateway update")
		awaitRunningTasks(f, "skep-gateway", 3)
		f.Do("m1", "node update --availability active w1")
		lostNone("update of the gateway")

		f.Simulation().RestartDaemon("w2")
		f.Simulation().RestartDaemon("m1")
		f.Prints("m1", "node ls --format {{.Hostname}}={{.Status}}", "m1=Ready", "w1=Ready", "w2=Ready")
		f.Do("m1", "service update --update-order start-first --env-add C=1 web")
		lostNone("restart of daemons")

		f.Eventually("the certificate is renewed", func() string {
			if visitor.Await(f, "w2", http.StatusOK).Certificate.Equal(first) {
				return "not yet"
			}
			return ""
		})
		lostNone("renewal")
	})
}

// awaitRunningTasks waits until n tasks of a service run, including those that should stop.
func awaitRunningTasks(f *fleet.Fleet, service string, n int) {
	f.T.Helper()
	f.Eventually("the tasks of "+service, func() string {
		running := slices.DeleteFunc(f.Tasks("m1", service), func(t fleet.Task) bool { return t.State != "Running" })
		return fleet.Wants(n, len(running), "running tasks")
	})
}

func TestRequestsStartAServiceWithoutTasks(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Refused(1, "nothing could start the service", "m1", "service create -d --scale 0..1 -p 53:53/udp skep/whoami")
		f.Do("m1", "service create -d --name web --scale 0..1 --scale-idle 1s"+shopSite+"skep/whoami")
		visitors.Await(f, "m1", shopURL, http.StatusOK)
		buyer := visitors.Visitor{URL: shopURL, Method: http.MethodPost}

		for _, machine := range []string{"m1", "w1"} {
			f.Eventually("web has no tasks", func() string { return fleet.Wants(0, len(f.Tasks("m1", "web")), "tasks") })
			if a := buyer.Send(f, machine); a.Status != http.StatusOK || a.Took == 0 {
				t.Errorf("the first request should wait for a task: %v", a)
			}
		}
		f.Prints("m1", "service ps web", "web: scaled from 1 to 0 replicas", "no requests or connections for 1s", "a request or connection waits")

		for _, delay := range []time.Duration{0, 0, 20 * time.Millisecond} {
			for len(f.Tasks("m1", "web", "desired-state=running")) > 0 {
				time.Sleep(20 * time.Millisecond)
			}
			time.Sleep(delay)
			if a := buyer.Send(f, "w1"); a.Status != http.StatusOK {
				t.Errorf("%v after the last task was told to stop: %v", delay, a)
			}
		}
	})
}

func TestAServiceScalesWithItsRequests(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create -d --name busy --scale 1..8 --scale-requests 20 --http-host busy.test --http-tls off skep/whoami")
		visitor := visitors.Visitor{URL: "http://busy.test/", Every: time.Second / 39}
		visitor.Await(f, "w1", http.StatusOK)

		first := visitor.Start(f, "m1")
		f.Running("m1", "busy", 2)
		second := visitor.Start(f, "w1")
		f.Running("m1", "busy", 4)

		append(first.Stop(), second.Stop()...).WantNoFailure(t, "while the load doubled")
		f.Prints("m1", "service ps busy", "to 4 replicas", "requests per second, the target is 20")
		f.Prints("m1", fmt.Sprint("events --since 0 --filter service=busy --until ", time.Now().Unix()+1), "requests per second")
	})
}

// TestABadReleaseUndoesItself deploys a version that answers skep's own checks, but fails its visitors.
func TestABadReleaseUndoesItself(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		deploy := func(status int, name string) string {
			return "stack deploy --prune shop -c " + f.File(fmt.Sprintf(`
services:
  web:
    image: site:%[1]s
    command: -visitors-only -status %[2]d
    deploy:
      labels: {skep.http.host: shop.test, skep.http.tls: local, skep.http.port: "80", skep.update.watch: 1m}
  %[1]s: {image: busybox, command: sleep 1d, networks: [%[1]s]}
networks: {%[1]s: {}}`, name, status))
		}
		f.Says("shop_web was not judged", "m1", deploy(http.StatusOK, "old"))

		traffic := visitors.Visitor{URL: shopURL, Every: 100 * time.Millisecond}.Start(f, "m1")
		time.Sleep(90 * time.Second) // the leader then has a baseline
		traffic.Take().WantNoFailure(t, "before the release")

		f.Refused(2, "in the hour before\nthe stack was rolled back to revision 1", "m1", deploy(http.StatusInternalServerError, "new"))
		if during := traffic.Take(); !slices.Equal(during.Versions(), []string{"old", "new"}) {
			t.Errorf("during the release: %v", during)
		}
		time.Sleep(5 * time.Second)
		traffic.Stop().WantNoFailure(t, "after the undo")

		f.Prints("m1", "stack history shop --format {{.Revision}}{{.Changes}}{{.Result}}", "3back to 1", "2(failed)", "requests failed")
		f.Says("Nothing to change", "m1", "stack diff --last-deploy shop")
		f.Prints("m1", "info", "stack shop: revision 2: service shop_web: ")
	})
}

func TestARepeatedDeployFailsWhileVisitorsGetErrors(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		deploy := deployOf(f, "shop", "v1", "webserver -status 500 -visitors-only", hostLabels("shop.test", ""))
		f.Do("m1", deploy)

		traffic := visitors.Visitor{URL: shopURL, Every: 500 * time.Millisecond}.Start(f, "m1")
		defer traffic.Stop()
		time.Sleep(2 * time.Minute)

		f.Refused(2, "service shop_web still fails", "m1", deploy)
		if status := f.Try("m1", "status").Out; strings.Contains(status, "after the start of the deploy") {
			t.Errorf("a deploy without changes is blamed:\n%s", status)
		}
	})
}
