//go:build root

package roles

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestRoutesOfLimitedClients keeps the middlewares of a stack's client apart from those of other stacks.
func TestRoutesOfLimitedClients(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Do("m1", "access socket --role operate --stack shop "+filepath.Join(f.Root, "m1", "shop.sock"))
	f.Do("m1", createRouted+"bank_keys --replicas 0 "+middlewareLabel+"key.headers.customresponseheaders.X-Key=bank skep/whoami")
	f.Do("m1", createRouted+"bank_web "+routerLabel+"web.rule=Host(`bank.test`) "+routerLabel+"web.middlewares=sso "+
		routerLabel+"tenants.rule=HostRegexp(`{name}.tenants.bank.test`) skep/whoami")
	f.Do("m1", "gateway enable --no-acme --expose all --https explicit")
	t.Run("middlewares", func(t *testing.T) { separateMiddlewares(f.In(t)) })
}

const (
	createRouted    = "service create -d --no-resolve-image --name "
	routerLabel     = "--label traefik.http.routers."
	middlewareLabel = "--label traefik.http.middlewares."
)

// shopWrites runs a command as the client of the stack shop. It must succeed, or fail if refusal is not empty.
func shopWrites(f *fleet.Fleet, refusal, line string) string {
	f.T.Helper()
	r := f.Exec([]string{"DOCKER_HOST=unix://" + filepath.Join(f.Root, "m1", "shop.sock")}, fleet.SkepBin(), strings.Fields(line)...)
	if (r.Exit != 0) != (refusal != "") || !strings.Contains(r.Err, refusal) {
		f.T.Errorf("%s: want the error %q, got %+v", line, refusal, r)
	}
	return r.Out + r.Err
}

func separateMiddlewares(f *fleet.Fleet) {
	file := filepath.Join(f.T.TempDir(), "shop.yml")
	fleet.WriteFile(f.T, file, `services:
  web:
    image: skep/whoami
    deploy:
      labels:
        traefik.http.routers.web.rule: Host("shop.test")
        traefik.http.routers.web.middlewares: sso
        traefik.http.middlewares.sso.compress: "true"
`)
	deploy := "stack deploy -d --resolve-image never -c " + file + " shop"
	shopWrites(f, "", deploy)
	webclient.Served(f, "m1", "http://shop.test/", nil, http.StatusOK)
	shopWrites(f, "publishing the port 443", "create -p 440-450:80 skep/whoami")
	if out := shopWrites(f, "", deploy); strings.Contains(out, "Updating") {
		f.T.Errorf("the same file changes the stack:\n%s", out)
	}
	// The gateway has the shop's sso by now.
	if a, err := webclient.Request(webclient.New(f.IP("m1"), nil, false, false), http.MethodGet, "http://bank.test/"); err != nil {
		f.T.Fatal(err)
	} else if a.StatusCode != http.StatusServiceUnavailable {
		f.T.Fatalf("the router that waits for sso answers %s", a.Status)
	}
	f.Prints("m1", "gateway status", "Service bank_web: routers that use the middleware sso answer with status 503")

	useKey := "service update -d --label-add traefik.http.routers.web.middlewares=key shop_web"
	shopWrites(f, "skep.middlewares=shared SERVICE", useKey)
	shopWrites(f, "skep.middlewares", "service update -d --label-add skep.middlewares=shared shop_web")
	f.Do("m1", "service update -d --label-add skep.middlewares=shared bank_keys")
	shopWrites(f, "", useKey)
	f.Eventually("the shop gets the shared middleware", func() string {
		if a := webclient.Served(f, "m1", "http://shop.test/", nil, http.StatusOK); a.Header.Get("X-Key") != "bank" {
			return "no header X-Key"
		}
		return ""
	})
	f.Do("m1", "service update -d --label-rm skep.middlewares bank_keys")
	webclient.Served(f, "m1", "http://shop.test/", nil, http.StatusServiceUnavailable)
	f.Prints("m1", "gateway status", "Service shop_web: routers that use the middleware key answer with status 503")
	shopWrites(f, "", "service rollback -d shop_web")
	webclient.Served(f, "m1", "http://shop.test/", nil, http.StatusOK)

	f.Do("m1", createRouted+"shop_old --replicas 0 "+inShop+middlewareLabel+"office.ipallowlist.sourcerange=0.0.0.0/0 skep/whoami")
	f.Do("m1", "service update -d --label-rm traefik.http.middlewares.office.ipallowlist.sourcerange shop_old")
	shopWrites(f, "", "service rollback -d shop_old")
	f.Prints("m1", "service inspect shop_old --format {{.Spec.Labels}}", "skep.middlewares:private:shop")
}
