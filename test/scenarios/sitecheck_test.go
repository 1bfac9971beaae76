package scenarios

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// updatedSite starts the gateway and a site that rolls a failed update back, and returns steady visitors of it.
func updatedSite(f *fleet.Fleet, flags string) *visitors.Traffic {
	f.Do("m1", "gateway enable --no-acme")
	f.Do("m1", "service create --name web --update-failure-action rollback "+flags+shopSite+"site:v1")
	visitors.Await(f, "m1", shopURL, http.StatusOK)

	return visitors.Visitor{URL: shopURL, Every: 500 * time.Millisecond, Patience: 3 * time.Minute}.Start(f, "m1")
}

func TestABrokenVersionMeetsNoVisitor(t *testing.T) {
	for _, order := range []string{"start-first", "stop-first"} {
		t.Run(order, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				traffic := updatedSite(f, "--update-order "+order)

				for flags, symptom := range map[string]string{
					"-status 500": "answers with status 500",
					"-status 404": "answers with status 404, unlike the running version",
					"-hang":       "gives no answer",
					"-redirect /": "redirects in a loop",
					"-port 81":    "refuses connections",
				} {
					f.Do("m1", "service update -d --image site:v2 --args", flags, "web")
					time.Sleep(gateways.CheckLimit)

					f.Eventually("the update is rolled back", func() string {
						status := f.Do("m1", "service inspect -f {{.UpdateStatus.Message}} web")
						if strings.HasPrefix(status, "rollback completed") && strings.Contains(status, "shop.test "+symptom) {
							return ""
						}
						return status
					})
				}

				answers := traffic.Stop()
				answers.WantNoFailure(t, "during the updates")
				if !slices.Equal(answers.Versions(), []string{"v1"}) {
					t.Errorf("visitors have met another version: %v", answers)
				}
			})
		})
	}
}

func TestANewTaskGetsVisitorsOnceItHasWarmedUp(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		var started sync.Map // the time of each task's first request
		f.Simulation().Handle("warms", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			first, _ := started.LoadOrStore(w.Header().Get("Task"), time.Now())
			if time.Since(first.(time.Time)) < 12*time.Second || r.Header.Get("X-Forwarded-Proto") != "https" || r.Host != "shop.test" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}))
		traffic := updatedSite(f, "--replicas 3")

		f.Do("m1", "service update --image site:v2 --args", "-handler warms", "web")

		answers := traffic.Stop()
		answers.WantNoFailure(t, "during the update")
		if !slices.Equal(answers.Versions(), []string{"v1", "v2"}) {
			t.Errorf("want v1 and then v2: %v", answers)
		}
	})
}

func TestTheCheckKeepsOutOnlyWhatIsWorse(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		var down atomic.Bool
		f.Simulation().Handle("database", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if down.Load() {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name web"+shopSite+"site:v1 -handler database")
		visitors.Await(f, "m1", shopURL, http.StatusOK)
		down.Store(true)

		f.Do("m1", "kill "+f.Container(f.Running("m1", "web", 1)[0]))
		time.Sleep(10 * time.Second)
		if a := visitors.Get(f, "m1", shopURL); a.Status != http.StatusInternalServerError {
			t.Errorf("the restarted task of the live version is kept out: %v", a)
		}

		f.Do("m1", "service update --image site:v2 web")
		if a := visitors.Get(f, "m1", shopURL); a.Version != "v2" {
			t.Errorf("a version that is no worse is kept out: %v", a)
		}
	})
}

func TestAnOverloadedSiteExcusesNoBrokenVersion(t *testing.T) {
	for name, flags := range map[string][]string{
		"an error":                 {"--args", "-status 500"},
		"no answer":                {"--args", "-hang"},
		"an error with stop-first": {"--args", "-status 500", "--update-order", "stop-first"},
	} {
		t.Run(name, func(t *testing.T) {
			inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
				var overloaded atomic.Bool
				f.Simulation().Handle("busy", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					for overloaded.Load() && r.Context().Err() == nil && t.Context().Err() == nil {
						time.Sleep(time.Second)
					}
				}))
				f.Do("m1", "gateway enable --no-acme")
				f.Do("m1", "service create --name web --update-failure-action rollback"+shopSite+
					"site:v1 -handler busy")
				time.Sleep(time.Minute) // for a regular check, as below
				overloaded.Store(true)
				time.Sleep(time.Minute)

				f.Do("m1", "service update -d --image site:v2 web", flags...)
				time.Sleep(5 * gateways.CheckLimit)
				f.Says("rollback completed", "m1", "service inspect -f {{.UpdateStatus.Message}} web")

				overloaded.Store(false)
				if a := visitors.Get(f, "m1", shopURL); a.Version != "v1" || a.Failed() {
					t.Errorf("want a page of v1: %v", a)
				}
			})
		})
	}
}

func TestTheCheckSeesBehindTheGuardsOfARoute(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name web --label skep.http.sources=10.9.9.9/32"+shopSite+"site:v1")
		visitors.Await(f, "m1", shopURL, http.StatusForbidden)

		f.Refused(1, "it has failed the readiness check: https://shop.test answers with status 500", "m1", "service update --args", "-status 500", "web")
		f.Prints("m1", "service ps --no-trunc web", "Starting", "answers with status 500")
	})
}

func TestNoPageLosesItsScriptInAnUpdate(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Simulation().Handle("bundled", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/" && r.URL.Path != "/app-"+w.Header().Get("Version")+".js" {
				w.WriteHeader(http.StatusNotFound)
			}
		}))
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name web --replicas 3 --update-delay 1s"+shopSite+"site:v1 -handler bundled")
		visitors.Await(f, "m1", shopURL, http.StatusOK)

		f.Do("m1", "service update -d --image site:v2 web")
		seen := map[string]bool{}
		for range 30 {
			version := visitors.Get(f, "m1", shopURL).Version
			seen[version] = true
			time.Sleep(700 * time.Millisecond)

			if script := visitors.Get(f, "m1", shopURL+"app-"+version+".js"); script.Failed() {
				t.Errorf("the script of %s: %v", version, script)
			}
		}

		if !seen["v1"] || !seen["v2"] {
			t.Errorf("the pages came only from %v", seen)
		}
		if a := visitors.Get(f, "m1", shopURL+"app-v1.js"); a.Status != http.StatusNotFound {
			t.Errorf("after the update, the old script answers: %v", a)
		}
	})
}
