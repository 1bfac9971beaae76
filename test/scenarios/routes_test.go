package scenarios

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// admitAnn is a server for forwardauth that admits the user ann with the password test.
func admitAnn(w http.ResponseWriter, r *http.Request) {
	if user, password, _ := r.BasicAuth(); user != "ann" || password != "test" {
		http.Error(w, "sign in at /oauth2/sign_in", http.StatusForbidden)
		return
	}
	w.Header().Set("X-Auth-Request-User", "ann")
	w.WriteHeader(http.StatusAccepted)
}

func TestAServiceOnAnotherNodeChecksRequests(t *testing.T) {
	const file = `
services:
  auth:
    image: site
    command: -port 4180 -handler auth
    deploy: {placement: {constraints: [node.role==manager]}}
  wiki:
    image: skep/whoami
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.wiki.rule: Host("wiki.test")
        traefik.http.routers.wiki.middlewares: sso
        traefik.http.middlewares.sso.forwardauth.address: http://auth:4180/
        traefik.http.middlewares.sso.forwardauth.headerfield: X-Auth-Request-User
`
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Simulation().Handle("auth", http.HandlerFunc(admitAnn))
		f.Do("m1", "gateway enable --no-acme --https explicit --access-log")
		f.Do("m1", "stack deploy -d team -c "+f.File(file))
		f.Prints("m1", "gateway status", "port 4180 of the service team_auth: add the label skep.http.port=4180")
		visitors.Await(f, "w1", "http://wiki.test/", http.StatusServiceUnavailable)

		f.Do("m1", "service update -d --label-add skep.http.port=4180 team_auth")
		contains(t, visitors.Await(f, "w1", "http://wiki.test/", http.StatusForbidden).Text, "/oauth2/sign_in")
		visitors.Await(f, "w1", "http://ann:wrong@wiki.test/", http.StatusForbidden)
		contains(t, visitors.Await(f, "w1", "http://ann:test@wiki.test/", http.StatusOK).Text, "Service: team_wiki")
		f.Prints("m1", "service logs skep-gateway", " - ann [")
	})
}

func TestTheStatusSaysWhyARouteFails(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme --https explicit")
		f.Do("m1", "service create -d --name wrong --http-host wrong.test --http-tls off --http-port 3000 skep/whoami")
		f.Prints("m1", "gateway status", "Service wrong: its tasks refuse connections on port 3000")
		f.Prints("m1", "info", "refuse connections on port 3000")

		f.Do("m1", "service update --http-port 80 wrong")
		visitors.Await(f, "w1", "http://wrong.test/", http.StatusOK)
		if status := f.Try("m1", "gateway status"); strings.Contains(status.Out+status.Err, "port 3000") {
			t.Errorf("the problem stays:\n%s%s", status.Out, status.Err)
		}
		f.Refused(1, "nothing was changed", "m1", "gateway update --http-middlewares typo@file")

		f.Do("m1", "service create -d --name down -l traefik.enable=true -l traefik.http.routers.down.middlewares=down "+
			"-l traefik.http.middlewares.down.forwardauth.address=http://"+f.OwnAddr("m1")+":9/ skep/whoami")
		visitors.Await(f, "w1", "http://down/", http.StatusBadGateway)
		f.Prints("m1", "gateway status", "Service down: its requests get status 502")

		f.Do("m1", "service update -d --label-add skep.http.login=ann wrong")
		f.Prints("m1", "info", "its login answers with status 503")

		f.Do("m1", "service rm wrong down")
		f.Do("m1", "service create -d --name web"+shopSite+"skep/whoami")
		f.Refused(1, "no node can run the gateway", "m1", "gateway update --constraint node.labels.edge==yes")
		f.Refused(2, "0 of 2 nodes", "m1", "gateway status")
		f.Prints("m1", "info", "no host name is served")
	})
}

func TestADeployWithAWrongPortSaysSo(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		deploy := func(port string) string {
			return "stack deploy port -c " + f.File(`services: {web: {image: skep/whoami, deploy: {
  placement: {constraints: [node.role==worker]},
  labels: {skep.http.host: port.test, skep.http.tls: "off", skep.http.port: "`+port+`"}}}}`)
		}
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", deploy("3001")+" --detach")
		f.Prints("m1", "stack history port", "port_web: http://port.test refuses connections on port 3001")
		f.Refused(2, "refuses connections on port 3001", "m1", deploy("3001"))
		f.Says("Stack port serves", "m1", deploy("80"))

		f.Do("m1", "service update -d --update-order stop-first --constraint-add node.labels.a==b port_web")
		f.Prints("m1", "gateway status", "Service port_web: it has no running task")
		f.Refused(2, "it has no running task", "m1", "gateway status")
	})
}

func TestADetachedDeployWarnsOfARouterThatRefuses(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "gateway enable --no-acme")
		file := f.File(`services:
  a:
    image: site:v1
    deploy:
      labels: {skep.http.host: a.test, skep.http.tls: "off", traefik.enable: "true", traefik.http.routers.a.rule: Host("r.test"),
        traefik.http.routers.a.middlewares: "zip,absent"}
  b:
    image: site:v1
    deploy:
      labels: {skep.http.host: b.test, skep.http.tls: "off", traefik.enable: "true", traefik.http.middlewares.zip.compress: "true"}
`)

		r := f.Try("m1", "stack deploy -d --resolve-image never -c "+file+" shop")
		if r.Exit != 0 || strings.Count(r.Err, "middleware absent") != 1 {
			t.Errorf("want one warning of the missing middleware: %+v", r)
		}
		if strings.Contains(r.Err, "middleware zip") {
			t.Errorf("a middleware of a later service is reported as missing: %s", r.Err)
		}
	})
}

func TestOnlyATrustedBalancerMayNameTheClient(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		send := func() string {
			conn, err := f.Dial(t.Context(), "tcp", f.IP("m1")+":80")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			_ = conn.SetDeadline(time.Now().Add(time.Minute))
			_, _ = io.WriteString(conn, "PROXY TCP4 203.0.113.7 "+f.IP("m1")+" 50000 80\r\nGET / HTTP/1.0\r\nHost: wiki.test\r\n\r\n")
			answer, _ := io.ReadAll(conn) // after any error, the answer lacks what the test wants
			return string(answer)
		}
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "service create --name wiki --http-host wiki.test --http-tls off skep/whoami")
		contains(t, send(), "400 Bad Request")
		f.Prints("m1", "service logs skep-gateway", "add it to --trusted-proxies")

		f.Do("m1", "gateway update --trusted-proxies "+f.OwnAddr("m1"))
		contains(t, send(), "200 OK", "X-Real-Ip: 203.0.113.7")
	})
}
