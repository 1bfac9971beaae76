//go:build root

package gateway

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/conda"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestForwardAuth puts the real oauth2-proxy, as a service on another node, before a site. It also finds a wrong port in the status.
func TestForwardAuth(t *testing.T) {
	fleet.Parallel(t)
	conda.Program(t, "oauth2-proxy")
	f := fleet.New(t, "manager1", "worker1")
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	conda.Load(f, "oauth2-proxy", "manager1")
	f.Do("manager1", "gateway enable --no-acme --https explicit --access-log")
	f.Do("manager1", "service create -d --name wrong --http-host wrong.test --http-tls off --http-port 3000 skep/whoami")

	f.Do("manager1", "stack deploy -d --resolve-image never -c testdata/forwardauth-stack.yml team")
	f.Prints("manager1", "gateway status", "port 4180 of the service team_auth: add the label skep.http.port=4180")
	webclient.Served(f, "worker1", "http://wiki.test/", nil, http.StatusServiceUnavailable)
	f.Do("manager1", "service update -d --no-resolve-image --label-add skep.http.port=4180 team_auth")
	if a := webclient.Served(f, "worker1", "http://wiki.test/", nil, http.StatusForbidden); !strings.Contains(a.Text, "/oauth2/sign_in") {
		t.Errorf("no form to sign in:\n%s", a.Text)
	}
	webclient.Served(f, "worker1", "http://ann:wrong@wiki.test/", nil, http.StatusForbidden)
	if err := webclient.FromTask(webclient.Served(f, "worker1", "http://ann:test@wiki.test/", nil, http.StatusOK), nil); err != nil {
		t.Error(err)
	}
	f.Prints("manager1", "service logs skep-gateway", " - ann [")

	f.Do("manager1", "service update -d --no-resolve-image --http-host-add wiki.test/oauth2 --http-tls off team_auth")
	webclient.Served(f, "worker1", "http://wiki.test/oauth2/sign_in", nil, http.StatusOK)
	browser := webclient.New(f.IP("worker1"), nil, false, false)
	browser.Jar, _ = cookiejar.New(nil)
	browser.CheckRedirect = nil
	resp, err := browser.PostForm("http://wiki.test/oauth2/sign_in", url.Values{"username": {"ann"}, "password": {"test"}, "rd": {"/"}})
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if err := webclient.FromTask(webclient.Request(browser, http.MethodGet, "http://wiki.test/")); err != nil {
		t.Errorf("with the session: %v", err)
	}

	f.Prints("manager1", "gateway status", "Service wrong: its tasks refuse connections on port 3000")
	t.Run("outages in info", func(t *testing.T) { f.In(t).Prints("manager1", "info", "refuse connections on port 3000") })
	t.Run("untrusted balancer", func(t *testing.T) {
		c := &comparison{addr: f.IP("worker1")}
		if _, err := c.exchange(probe{request: "GET https://wiki.test/ | Proxy: 203.0.113.7"}, "80", "443"); err == nil {
			t.Error("its header is accepted")
		}
		f.In(t).Prints("manager1", "service logs skep-gateway", "add it to --trusted-proxies")
	})
	f.Do("manager1", "service update -d --http-port 80 wrong")
	webclient.Served(f, "worker1", "http://wrong.test/", nil, http.StatusOK)
	if status := f.Try("manager1", "gateway status"); strings.Contains(status.Out+status.Err, "port 3000") {
		t.Errorf("the problem stays:\n%s%s", status.Out, status.Err)
	}
	t.Run("a deploy with a wrong port", func(t *testing.T) { deployWrongPort(f.In(t)) })
	t.Run("settings that break routes", func(t *testing.T) {
		f.In(t).Refused(1, "nothing was changed", "manager1", "gateway enable --http-middlewares typo@file")
	})
	t.Run("a server that is down", func(t *testing.T) { authServerDown(f.In(t)) })
	t.Run("a login without a dashboard", func(t *testing.T) {
		f := f.In(t)
		f.Do("manager1", "service update -d --label-add skep.http.login=ann wrong")
		f.Prints("manager1", "info", "its login answers with status 503")
	})
	t.Run("no node for the gateway", func(t *testing.T) {
		f := f.In(t)
		f.Do("manager1", "service rm wrong team_auth team_wiki")
		f.Refused(1, "no node can run the gateway", "manager1", "gateway enable --constraint node.labels.edge==yes")
		f.Refused(2, "0 of 2 nodes", "manager1", "gateway status")
		f.Prints("manager1", "info", "no host name is served")
	})
}

func deployWrongPort(f *fleet.Fleet) {
	deploy := func(port string) string {
		return "stack deploy --resolve-image never port -c " + f.File(`services: {web: {image: skep/whoami, deploy: {
  placement: {constraints: [node.role==worker]}, labels: {skep.http.host: port.test, skep.http.tls: "off", skep.http.port: "`+port+`"}}}}`)
	}
	f.Do("manager1", deploy("3001")+" --detach")
	f.Prints("manager1", "stack history port", "port_web: its tasks refuse connections on port 3001")
	f.Refused(2, "refuse connections on port 3001", "manager1", deploy("3001")+" --timeout 6s")
	f.Says("Stack port serves", "manager1", deploy("80"))
	f.Do("manager1", "service update -d --no-resolve-image --update-order stop-first --constraint-add node.labels.a==b port_web")
	f.Prints("manager1", "gateway status", "Service port_web: it has no running task")
	f.Refused(2, "it has no running task", "manager1", "gateway status")
	f.Do("manager1", "stack rm port")
}

func authServerDown(f *fleet.Fleet) {
	f.Do("manager1", "service create -d --name down -l traefik.enable=true -l traefik.http.routers.down.middlewares=down "+
		"-l traefik.http.middlewares.down.forwardauth.address=http://127.0.0.1:9/ skep/whoami")
	webclient.Served(f, "worker1", "http://down/", nil, http.StatusBadGateway)
	f.Prints("manager1", "gateway status", "Service down: its requests get status 502")
	f.Do("manager1", "service rm down")
}
