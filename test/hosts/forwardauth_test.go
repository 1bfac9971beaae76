package hosts

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
)

// TestForwardAuth puts the real oauth2-proxy, as a service on another node, before a site. It also finds a wrong port in the status.
func TestForwardAuth(t *testing.T) {
	t.Parallel()
	condaProgram(t, "oauth2-proxy")
	f := newFleet(t, "manager1", "worker1")
	f.swarm([]string{"manager1"}, []string{"worker1"})
	f.loadConda("oauth2-proxy", "manager1")
	f.do("manager1", "gateway enable --no-acme --https explicit --access-log")
	f.do("manager1", "service create -d --name wrong --host wrong.test --http-tls off --http-port 3000 skep/whoami")

	f.do("manager1", "stack deploy -d --resolve-image never -c testdata/forwardauth-stack.yml team")
	f.prints("manager1", "gateway status", "port 4180 of the service team_auth: add the label skep.http.port=4180")
	f.served("worker1", "http://wiki.test/", nil, http.StatusServiceUnavailable)
	f.do("manager1", "service update -d --no-resolve-image --label-add skep.http.port=4180 team_auth")
	if a := f.served("worker1", "http://wiki.test/", nil, http.StatusForbidden); !strings.Contains(a.body, "/oauth2/sign_in") {
		t.Errorf("no form to sign in:\n%s", a.body)
	}
	f.served("worker1", "http://ann:wrong@wiki.test/", nil, http.StatusForbidden)
	if err := fromTask(f.served("worker1", "http://ann:test@wiki.test/", nil, http.StatusOK), nil); err != nil {
		t.Error(err)
	}
	f.prints("manager1", "service logs skep-gateway", " - ann [")

	f.do("manager1", "service update -d --no-resolve-image --host-add wiki.test/oauth2 --http-tls off team_auth")
	f.served("worker1", "http://wiki.test/oauth2/sign_in", nil, http.StatusOK)
	browser := webClient(f.ip("worker1"), nil, false, false)
	browser.Jar, _ = cookiejar.New(nil)
	browser.CheckRedirect = nil
	resp, err := browser.PostForm("http://wiki.test/oauth2/sign_in", url.Values{"username": {"ann"}, "password": {"test"}, "rd": {"/"}})
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if err := fromTask(webRequest(browser, http.MethodGet, "http://wiki.test/")); err != nil {
		t.Errorf("with the session: %v", err)
	}

	f.prints("manager1", "gateway status", "Service wrong: its tasks refuse connections on port 3000")
	t.Run("outages in info", func(t *testing.T) { f.in(t).prints("manager1", "info", "refuse connections on port 3000") })
	t.Run("untrusted balancer", func(t *testing.T) {
		c := &comparison{addr: f.ip("worker1")}
		if _, err := c.exchange(probe{request: "GET https://wiki.test/ | Proxy: 203.0.113.7"}, "80", "443"); err == nil {
			t.Error("its header is accepted")
		}
		f.in(t).prints("manager1", "service logs skep-gateway", "add it to --trusted-proxies")
	})
	f.do("manager1", "service update -d --http-port 80 wrong")
	f.served("worker1", "http://wrong.test/", nil, http.StatusOK)
	if status := f.try("manager1", "gateway status"); strings.Contains(status.out+status.err, "port 3000") {
		t.Errorf("the problem stays:\n%s%s", status.out, status.err)
	}
	t.Run("a deploy with a wrong port", func(t *testing.T) { deployWrongPort(f.in(t)) })
	t.Run("settings that break routes", func(t *testing.T) {
		f.in(t).refused(1, "nothing was changed", "manager1", "gateway enable --http-middlewares typo@file")
	})
	t.Run("a server that is down", func(t *testing.T) { authServerDown(f.in(t)) })
	t.Run("a login without a dashboard", func(t *testing.T) {
		f := f.in(t)
		f.do("manager1", "service update -d --label-add skep.http.login=ann wrong")
		f.prints("manager1", "info", "its login answers with status 503")
	})
	t.Run("no node for the gateway", func(t *testing.T) {
		f := f.in(t)
		f.do("manager1", "service rm wrong team_auth team_wiki")
		f.refused(1, "no node can run the gateway", "manager1", "gateway enable --constraint node.labels.edge==yes")
		f.refused(2, "0 of 2 nodes", "manager1", "gateway status")
		f.prints("manager1", "info", "no host name is served")
	})
}

func deployWrongPort(f *fleet) {
	deploy := func(port string) string {
		return "stack deploy --resolve-image never port -c " + f.file(`services: {web: {image: skep/whoami, deploy: {
  placement: {constraints: [node.role==worker]}, labels: {skep.http.host: port.test, skep.http.tls: "off", skep.http.port: "`+port+`"}}}}`)
	}
	r := f.try("manager1", deploy("3001"))
	if !strings.Contains(r.out, "Stack port runs, but") || !strings.Contains(r.err, "port_web: its tasks refuse connections on port 3001") {
		f.t.Errorf("the deploy said:\n%s%s", r.out, r.err)
	}
	f.says("Stack port serves", "manager1", deploy("80"))
	f.do("manager1", "service update -d --no-resolve-image --constraint-add node.labels.a==b port_web")
	f.prints("manager1", "gateway status", "Service port_web: it has no running task")
	f.refused(2, "it has no running task", "manager1", "gateway status")
	f.do("manager1", "stack rm port")
}

func authServerDown(f *fleet) {
	f.do("manager1", "service create -d --name down -l traefik.enable=true -l traefik.http.routers.down.middlewares=down "+
		"-l traefik.http.middlewares.down.forwardauth.address=http://127.0.0.1:9/ skep/whoami")
	f.served("worker1", "http://down/", nil, http.StatusBadGateway)
	f.prints("manager1", "gateway status", "Service down: its requests get status 502")
	f.do("manager1", "service rm down")
}
