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

// TestForwardAuth puts the real oauth2-proxy, as a service on another node, before a site.
func TestForwardAuth(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	conda.Program(t, "oauth2-proxy")
	f := fleet.New(t, "manager1", "worker1")
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	conda.Load(f, "oauth2-proxy", "manager1")
	f.Do("manager1", "gateway enable --no-acme --https explicit --access-log")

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
}
