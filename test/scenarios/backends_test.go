package scenarios

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const proxiedStack = `services:
  proxy:
    image: site
    command: [-handler, proxy]
    deploy: {labels: {skep.http.host: shop.test, skep.http.port: "80", skep.http.tls: "off"}}
  app: {image: busybox, command: [sleep, 1d], environment: {VERSION: %s}}
`

func TestADeployThatBreaksTheServiceBehindASiteIsUndone(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		// Simulated containers do not reach each other, so the proxy asks the API which version is behind it.
		f.Simulation().Handle("proxy", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			var app swarm.Service
			err := f.Call("m1", "GET", "/services/shop_app", nil, &app)
			if err != nil || slices.Contains(app.Spec.TaskTemplate.ContainerSpec.Env, "VERSION=broken") {
				w.WriteHeader(http.StatusInternalServerError)
			}
		}))
		deploy := func(version string) string {
			return "stack deploy shop -c " + f.File(fmt.Sprintf(proxiedStack, version))
		}

		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deploy("first"))
		visitors.Await(f, "m1", "http://shop.test/", http.StatusOK)

		f.Refused(2, "status 500\nthe stack was rolled back to revision 1", "m1", deploy("broken"))
		visitors.Await(f, "m1", "http://shop.test/", http.StatusOK)
		f.Says("Stack shop serves", "m1", deploy("second"))
	})
}
