package scenarios

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestAPageIsBrokenUntilItWorksOrIsReplaced(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		var broken atomic.Bool
		f.Simulation().Handle("report", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if broken.Load() && r.URL.Path == "/report" {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		in := inbox.Start(f, "m1")
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "alert receiver add --no-test all "+in.URL+"/all")
		f.Do("m1", deployMaintained(f, "v1", "-handler report"))

		browse := func(d time.Duration) {
			others := visitors.Visitor{URL: shopURL, Every: time.Second}.Start(f, "m1")
			report := visitors.Visitor{URL: shopURL + "report", Every: 6 * time.Second}.Start(f, "m1")
			time.Sleep(d)
			others.Stop()
			report.Stop()
		}
		const failure = `"GET /report" has worked before`

		browse(90 * time.Second)
		broken.Store(true)
		browse(90 * time.Second)
		in.Await("all", "firing site shop_web")

		for _, restart := range []func(){
			func() { f.Simulation().RestartDaemon("m1") },
			func() { f.Do("m1", "gateway update") },
			func() {
				f.Skep("machine", "stop", "m1")
				f.Skep("machine", "start", "m1")
			},
		} {
			restart()
			visitors.Await(f, "m1", shopURL, http.StatusOK)
			browse(3 * time.Minute)
			f.Refused(2, failure, "m1", "status")
		}
		if calls := in.Calls("all"); len(calls) != 1 {
			t.Errorf("want one message, got %v", calls)
		}

		broken.Store(false)
		browse(30 * time.Second)
		f.Says("Nothing is wrong", "m1", "status")

		browse(time.Minute)
		broken.Store(true)
		browse(90 * time.Second)
		f.Refused(2, failure, "m1", "status")
		f.Do("m1", deployMaintained(f, "v2", ""))
		time.Sleep(15 * time.Second)
		f.Says("Nothing is wrong", "m1", "status")
	})
}

func TestStatusWaitsUntilANewLeaderHasCheckedTheSites(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		var broken atomic.Bool
		f.Simulation().Handle("page", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if broken.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployMaintained(f, "v1", "-handler page"))
		time.Sleep(time.Minute)

		f.Simulation().RestartDaemon("m1")
		f.Says("Nothing is wrong", "m1", "status")

		broken.Store(true)
		f.Simulation().RestartDaemon("m1")
		f.Refused(2, "has worked before, and now", "m1", "status")
	})
}

func TestLogsNameTheNodeThatHasThem(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", deployShop(f, "sh -c 'echo started; sleep 1d'"))
		f.Do("m1", "node update --availability active m1")
		time.Sleep(10 * time.Minute)

		f.Skep("machine", "kill", "w1")
		time.Sleep(10 * time.Minute)
		f.Refused(1, "node w1 is not available", "m1", "stack logs shop")

		f.Do("m1", "node rm w1")
		time.Sleep(time.Minute)
		for _, line := range []string{"stack logs --until 15m shop", "service logs --since 1h shop_a"} {
			f.Refused(1, "node w1 was removed", "m1", line)
		}
		f.Says("Node w1 was down, and was removed", "m1", "timeline")

		f.Says("started", "m1", "stack logs shop")
		if out := f.Do("m1", "stack logs --since 2m shop"); strings.Contains(out, "w1") {
			t.Errorf("the time after its loss: %s", out)
		}
	})
}
