package scenarios

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const plainMaintenancePage = "Down for maintenance"

// deployMaintained returns the command that deploys the stack shop with two sites. flags are those of the site at shopURL.
func deployMaintained(f *fleet.Fleet, version, flags string) string {
	return deployLocal + f.File(fmt.Sprintf(`services:
  web:
    image: site:%s
    command: %q
    deploy: {labels: {skep.http.host: shop.test, skep.http.tls: local}}
  admin:
    image: site:v1
    deploy: {labels: {skep.http.host: admin.test, skep.http.tls: local}}
`, version, flags)) + " shop"
}

func wantMaintenancePage(t *testing.T, a visitors.Answer, text string) {
	t.Helper()
	if a.Status != http.StatusServiceUnavailable || a.Took > 0 || !strings.Contains(a.Text, text) {
		t.Errorf("want status 503 with %q, without a wait: %v", text, a)
	}
}

func TestMaintenanceKeepsVisitorsOutUntilItIsEnded(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		in := inbox.Start(f, "m1")
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "alert receiver add --no-test all "+in.URL+"/all")
		f.Do("m1", deployMaintained(f, "v1", "-port 80"))
		visitors.Await(f, "w1", "https://admin.test/", http.StatusOK)
		traffic := visitors.Visitor{URL: shopURL, Every: time.Second}.Start(f, "m1", "w1")
		time.Sleep(time.Minute)
		f.Says("is not in maintenance", "m1", "stack maintenance shop")

		const state = "service inspect -f {{.Version.Index}} shop_web shop_admin"
		before := f.Do("m1", state)
		f.Prints("m1", "stack maintenance shop on", "is in maintenance since", "a plain page")
		for _, machine := range []string{"m1", "w1"} {
			wantMaintenancePage(t, visitors.Get(f, machine, shopURL), plainMaintenancePage)
			wantMaintenancePage(t, visitors.Get(f, machine, "https://admin.test/"), plainMaintenancePage)
		}

		f.Says("its own page", "m1", "stack maintenance shop on --page "+f.File("<h1>Back at noon</h1>"))
		wantMaintenancePage(t, visitors.Get(f, "w1", shopURL), "Back at noon")
		traffic.Take()

		time.Sleep(5 * time.Minute)
		if after := f.Do("m1", state); after != before {
			t.Errorf("the services had the versions %q, and now have %q", before, after)
		}
		f.Prints("m1", "status", "shop_web, in maintenance", "Note: Stack shop is in maintenance", "by "+cluster.Root, "Nothing is wrong.")

		var stacks []skepapi.StackStatus
		if err := f.Call("m1", "GET", "/skep/stacks", nil, &stacks); err != nil || stacks[0].Maintenance == nil || !stacks[0].Maintenance.OwnPage {
			t.Errorf("the list of stacks is %+v, %v", stacks, err)
		}

		f.Do("m1", "service scale shop_web=0")
		time.Sleep(3 * time.Minute)
		wantMaintenancePage(t, visitors.Get(f, "w1", shopURL), "Back at noon")
		f.Do("m1", "service scale shop_web=1")

		f.Says("Stack shop is in maintenance since", "m1", deployMaintained(f, "v2", "-port 80"))
		f.Refused(2, "answers with status 500", "m1", deployMaintained(f, "v3", "-status 500"))
		f.Do("m1", deployMaintained(f, "v4", "-port 80"))
		time.Sleep(2 * time.Minute)
		if answers := traffic.Take(); answers.Statuses()[http.StatusServiceUnavailable] != len(answers) {
			t.Errorf("visitors have got in: %v", answers)
		}

		f.Says("is not in maintenance", "m1", "stack maintenance shop off")
		if a := visitors.Get(f, "w1", shopURL); a.Version != "v4" {
			t.Errorf("after the maintenance: %v", a)
		}

		time.Sleep(6 * time.Minute)
		traffic.Stop()
		f.Says("works as well as before", "m1", "stack history shop")
		f.Says("Maintenance of stack shop (by "+cluster.Root+")", "m1", "timeline")
		if status := f.Do("m1", "status"); strings.Contains(status, "maintenance") {
			t.Errorf("the status still has it:\n%s", status)
		}

		for _, call := range in.Calls("all") {
			if call.Kind != "deploy" {
				t.Errorf("there was the alert %v", call)
			}
		}
	})
}

func TestFailuresFromBeforeAMaintenanceDoNotReturnAtItsEnd(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		var broken atomic.Bool
		f.Simulation().Handle("database", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if broken.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployMaintained(f, "v1", "-handler database"))
		traffic := visitors.Start(f, shopURL, "m1")
		time.Sleep(3 * time.Minute)

		broken.Store(true)
		time.Sleep(3 * time.Minute)
		traffic.Stop()
		f.Refused(2, "Requests to service shop_web fail", "m1", "status")

		f.Do("m1", "stack maintenance shop on")
		time.Sleep(time.Minute)
		f.Says("Nothing is wrong.", "m1", "status")

		broken.Store(false)
		f.Do("m1", "stack maintenance shop off")
		time.Sleep(20 * time.Second)
		f.Says("Nothing is wrong.", "m1", "status")
	})
}

func TestMaintenanceOutlastsTheLeaderAndARebootOfAllNodes(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name shop_web -l com.docker.stack.namespace=shop --http-tls off --http-host shop.test site")
		f.Do("m1", "stack maintenance shop on")

		f.Skep("machine", "kill", "m1")
		time.Sleep(time.Minute)
		wantMaintenancePage(t, visitors.Get(f, "w1", "http://shop.test/"), plainMaintenancePage)

		f.Skep("machine", "kill", "w1")
		f.Skep("machine", "start", "m1", "w1")
		wantMaintenancePage(t, visitors.Await(f, "w1", "http://shop.test/", http.StatusServiceUnavailable), plainMaintenancePage)
	})
}

func TestMaintenanceNeitherWakesNorScalesAService(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		const create = "service create -d -l com.docker.stack.namespace=shop --http-tls off "
		replicas := func(when, want string) {
			t.Helper()
			got := f.Do("m1", "service inspect -f {{.Spec.Mode.Replicated.Replicas}} asleep awake busy")
			if got = strings.Join(strings.Fields(got), " "); got != want {
				t.Errorf("%s, the services have %s replicas, want %s", when, got, want)
			}
		}

		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", create+"--name asleep --http-host asleep.test -l skep.scale=0..1 -l skep.scale.idle=1m site")
		time.Sleep(3 * time.Minute)
		f.Do("m1", create+"--name awake --http-host awake.test -l skep.scale=0..1 -l skep.scale.idle=1m site")
		f.Do("m1", create+"--name busy --http-host busy.test --replicas 3 -l skep.scale=1..5 -l skep.scale.requests=10 site")
		f.Do("m1", "stack maintenance shop on")

		wantMaintenancePage(t, visitors.Get(f, "m1", "http://asleep.test/"), plainMaintenancePage)
		time.Sleep(10 * time.Second)
		replicas("after a request", "0 1 3")

		time.Sleep(10 * time.Minute)
		f.Do("m1", "stack maintenance shop off")
		time.Sleep(10 * time.Second)
		replicas("just after the maintenance", "0 1 3")

		time.Sleep(6 * time.Minute)
		replicas("later", "0 0 1")
	})
}

func TestMaintenanceNeedsTheRoleOperateForTheStack(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployMaintained(f, "v1", "-port 80"))
		shop, cafe, reader := operator(f, "shop"), operator(f, "cafe"), tenant.Of(f, "m1", "reader")
		f.Do("m1", "access socket --role read --stack shop "+reader.Socket)
		const path = "/skep/stacks/shop/maintenance"

		for _, method := range []string{"GET", "POST", "DELETE"} {
			cafe.Answers(http.StatusNotFound, method, path, "{}")
		}
		reader.Answers(http.StatusForbidden, "POST", path, "{}")

		for _, page := range []string{strings.Repeat("x", cluster.MaxMaintenancePage+1), "\xff"} {
			body, _ := json.Marshal(skepapi.MaintenanceRequest{Page: []byte(page)})
			shop.Answers(http.StatusBadRequest, "POST", path, string(body))
		}

		largest := strings.Repeat("x", cluster.MaxMaintenancePage)
		shop.Do("stack maintenance shop on --page " + f.File(largest))
		wantMaintenancePage(t, visitors.Await(f, "m1", shopURL, http.StatusServiceUnavailable), largest)

		time.Sleep(5 * time.Second) // the problems and the timeline follow
		reader.Answers(http.StatusForbidden, "DELETE", path, "")
		contains(t, reader.Do("stack maintenance shop"), "is in maintenance", "shop.sock")
		contains(t, reader.Answers(http.StatusOK, "GET", "/skep/problems", ""), "Stack shop is in maintenance")
		for _, list := range []string{"/skep/problems", "/skep/timeline", "/skep/stacks", "/skep/stacks/shop/revisions?from=1"} {
			if text := cafe.Answers(http.StatusOK, "GET", list, ""); strings.Contains(text, "aintenance") {
				t.Errorf("%s tells another stack: %s", list, text)
			}
		}

		shop.Do("stack maintenance shop off")
		f.Eventually("the audit log has the end", func() string {
			if log := f.Do("m1", "access log"); !strings.Contains(log, "DELETE "+path) {
				return log
			}
			return ""
		})
	})
}

func TestMaintenanceSaysWhatItDoesNotCover(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		warns := func(line string, warnings ...string) {
			t.Helper()
			contains(t, f.Try("m1", line).Err, warnings...)
		}

		f.Do("m1", "gateway enable --no-acme")
		f.Refused(1, "stack shop not found", "m1", "stack maintenance shop on")
		f.Refused(1, "write on or off", "m1", "stack maintenance shop yes")
		f.Refused(1, "--page needs", "m1", "stack maintenance shop --page "+f.File("a"))

		f.Do("m1", deployLocal+f.File(`services: {web: {image: site, ports: ["8080:80"]}}`)+" shop")
		warns("stack maintenance shop on", "has no site", "stay open: 8080/tcp (shop_web)")

		f.Do("m1", "stack rm shop")
		time.Sleep(time.Minute)
		if status := f.Do("m1", "status"); strings.Contains(status, "maintenance") {
			t.Errorf("the status has the maintenance of a removed stack:\n%s", status)
		}

		f.Says("Stack shop is in maintenance since", "m1", deployMaintained(f, "v1", "-port 80"))
		wantMaintenancePage(t, visitors.Await(f, "m1", shopURL, http.StatusServiceUnavailable), plainMaintenancePage)

		f.Do("m1", "service scale shop_web=0")
		warns("stack maintenance shop off", "scaled to 0 cannot answer visitors: shop_web")
	})
}

func TestVisitorsDoNotWaitForASiteThatIsScaledToZero(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name web --http-host shop.test --http-tls off site:v1")
		visitors.Await(f, "m1", "http://shop.test/", http.StatusOK)
		f.Do("m1", "service scale web=0")
		time.Sleep(time.Minute)

		began := time.Now() // on the fake clock
		if visitors.Await(f, "m1", "http://shop.test/", http.StatusServiceUnavailable); time.Since(began) > time.Second {
			t.Errorf("a visitor has waited for %v", time.Since(began))
		}

		f.Do("m1", "service scale web=1")
		visitors.Await(f, "m1", "http://shop.test/", http.StatusOK)
	})
}
