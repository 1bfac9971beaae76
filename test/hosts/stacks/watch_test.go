//go:build root

package stacks

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestABadReleaseUndoesItself deploys a config with which a site answers skep's own checks, but fails its visitors.
func TestABadReleaseUndoesItself(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Load("busybox", "m1")
	f.Load("nginx", "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Do("m1", "gateway enable --no-acme")
	deploy := func(status int, worker string) string {
		page := f.File(fmt.Sprintf("user root; events {} http { server { listen 80; if ($http_user_agent ~ ^skep-) { return 200; } return %d; } }", status))
		return "stack deploy --resolve-image never --prune shop -c " + f.File(fmt.Sprintf(`
services:
  web:
    image: nginx
    entrypoint: [nginx, -c, /page.conf, -g, "daemon off;"]
    stop_signal: KILL
    configs: [{source: page, target: /page.conf}]
    deploy:
      update_config: {monitor: 1s}
      labels: {skep.http.host: shop.test, skep.http.tls: "off", skep.http.port: "80", skep.update.watch: 1m}
  %[1]s: {image: busybox, command: sleep 1d, stop_signal: KILL, networks: [%[1]s]}
networks: {%[1]s: {}}
configs: {page: {file: %[2]s}}`, worker, page))
	}
	f.Says("shop_web was not judged", "m1", deploy(http.StatusOK, "old"))
	f.Refused(1, "skep.update.watch works only with", "m1", "service update -d --no-resolve-image --env-add A=b shop_web")

	webclient.Served(f, "m1", "http://shop.test/", nil, http.StatusOK)
	browser := webclient.New(f.IP("m1"), nil, false, false)
	go func(ctx context.Context) {
		for poll.Sleep(ctx, time.Second) == nil {
			for range 10 {
				_, _ = webclient.Request(browser, http.MethodGet, "http://shop.test/") // the gateway counts the answers
			}
		}
	}(t.Context())
	f.Eventually("the leader has a baseline", func() string {
		var status skepapi.GatewayStatus
		if err := f.Call("m1", "GET", "/skep/gateway", nil, &status); err != nil || len(status.Services) == 0 || status.Services[0].Requests == nil {
			return fmt.Sprint(status.Services, err)
		}
		return ""
	})

	f.Refused(2, "in the hour before\nthe stack was rolled back to revision 1", "m1", deploy(http.StatusInternalServerError, "new"))
	webclient.Served(f, "m1", "http://shop.test/", nil, http.StatusOK)
	f.Prints("m1", "stack history shop --format {{.Revision}}{{.Changes}}{{.Result}}", "3back to 1", "2(failed)", "requests failed")
	f.Says("Nothing to change", "m1", "stack diff shop") // it stays until the next --prune
	f.Prints("m1", "info", "stack shop: revision 2: service shop_web: ")
}
