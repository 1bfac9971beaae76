package scenarios

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// stubborn has a site that finishes its jobs after its stop signal.
const stubborn = `services:
  web:
    image: site:v%d
    command: -graceful -handler jobs
    stop_grace_period: 12s
    deploy:
      update_config: {order: stop-first}
      labels: {skep.http.host: shop.test, skep.http.tls: local, skep.http.port: "80"}
`

func TestATaskThatWasKilledAtItsStopSaysSo(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		over := make(chan struct{})
		defer close(over)
		f.Simulation().Handle("jobs", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				<-over
			}
		}))

		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deployLocal+f.File(fmt.Sprintf(stubborn, 1))+" shop")
		visitors.Await(f, "m1", shopURL, http.StatusOK)
		f.Do("m1", deployLocal+f.File(fmt.Sprintf(stubborn, 2))+" shop")
		f.OutputIs("", "m1", "stack ps --format {{.Error}} shop")

		wait := slowPOSTs(f, "m1", "1h")
		third := f.Try("m1", deployLocal+f.File(fmt.Sprintf(stubborn, 3))+" shop")
		wait()

		contains(t, third.Out, "Stack shop serves")
		contains(t, f.Do("m1", "stack ps --no-trunc shop"), "killed after 12s", "stop_grace_period")
		contains(t, third.Err, "a task of service shop_web was killed after 12s")
	})
}
