//go:build root

package gateway

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/conda"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// takeoverStack has a Traefik on m1, whose settings are in its arguments, its labels, a config and a secret.
const takeoverStack = `
services:
  traefik:
    image: traefik
    command:
      - --global.checknewversion=false
      - --global.sendanonymoususage=false
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.refreshseconds=1
      - --providers.swarm.network=edge_default
      - --providers.providersthrottleduration=100ms
      - --providers.file.directory=/dynamic
      - --entrypoints.plain.address=:80
      - --entrypoints.tls.address=:443
      - --entrypoints.tls.http.tls.certresolver=own
      - --entrypoints.inner.address=:81
      - --certificatesresolvers.own.acme.caserver=%s
      - --certificatesresolvers.own.acme.cacertificates=/ca.pem
      - --certificatesresolvers.own.acme.email=admin@example.com
      - --certificatesresolvers.own.acme.keytype=EC256
      - --certificatesresolvers.own.acme.httpchallenge.entrypoint=plain
      - --certificatesresolvers.own.acme.storage=/data/acme.json
    ports: [{target: 80, published: 80, mode: host}, {target: 443, published: 443, mode: host}]
    volumes: [/var/run/docker.sock:/var/run/docker.sock, data:/data, %q]
    configs: [{source: ca, target: /ca.pem}, {source: dynamic, target: /dynamic/shared.yml}]
    secrets: [users]
    deploy:
      placement: {constraints: [node.hostname==m1]}
      restart_policy: {delay: 500ms}
      labels:
        traefik.enable: "true"
        traefik.http.services.dummy.loadbalancer.server.port: "1"
        traefik.http.middlewares.up.redirectscheme.scheme: https
        traefik.http.routers.all.rule: HostRegexp("^.+")
        traefik.http.routers.all.entrypoints: plain
        traefik.http.routers.all.middlewares: up
  shop:
    image: skep/whoami
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.services.shop.loadbalancer.server.port: "80"
        traefik.http.routers.shop.rule: Host("shop.example.com")
        traefik.http.routers.shop.entrypoints: tls
        traefik.http.routers.shop.middlewares: staff@file
        traefik.http.routers.inner.rule: Host("inner.example.com")
        traefik.http.routers.inner.entrypoints: inner
volumes: {data: {}}
secrets: {users: {file: users}}
configs:
  ca: {file: ca.pem}
  dynamic: {content: "http: {middlewares: {staff: {basicAuth: {usersFile: /run/secrets/users}}}}"}
`

func TestGatewayTakesOverFromTraefik(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	conda.Program(t, "traefik")
	f := fleet.New(t, "m1", "m2")
	f.Swarm([]string{"m1", "m2"}, nil)
	mount := conda.LoadWithoutProgram(f, "traefik", "m1")
	ca, dir := testca.Start(f, "m1", 0), t.TempDir()
	fleet.WriteFile(t, filepath.Join(dir, "stack.yml"), fmt.Sprintf(takeoverStack, ca.Directory, mount))
	fleet.WriteFile(t, filepath.Join(dir, "ca.pem"), string(ca.RootsPEM))
	fleet.WriteFile(t, filepath.Join(dir, "users"), "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n")
	deploy := "stack deploy -d --resolve-image never -c " + filepath.Join(dir, "stack.yml") + " edge"
	f.Do("m1", deploy)
	const shop = "https://ann:password@shop.example.com/"
	issued := webclient.Served(f, "m1", shop, ca.Issued, http.StatusOK).TLS.PeerCertificates[0]
	servedBy := func(realm string) {
		t.Helper()
		f.Eventually("the realm "+realm, func() string {
			asked := webclient.Served(f, "m1", "https://shop.example.com/", ca.Issued, http.StatusUnauthorized).Header.Get("WWW-Authenticate")
			if !strings.Contains(asked, realm) {
				return asked
			}
			return ""
		})
		if !webclient.Served(f, "m1", shop, ca.Issued, http.StatusOK).TLS.PeerCertificates[0].Equal(issued) {
			t.Errorf("%s serves another certificate", realm)
		}
		webclient.Served(f, "m1", "http://any.example.com/", nil, http.StatusFound)
	}

	// All commands go to the manager that does not have Traefik's files.
	r := f.Try("m2", "migrate traefik --dry-run")
	if t.Log(r.Out, r.Err); r.Exit != 0 || !strings.Contains(r.Out, "1 will be imported; new ones are from "+ca.Directory) {
		t.Fatalf("the preview lacks Traefik's CA or its certificate: %v", r)
	}
	f.Refused(1, "run `skep migrate traefik`", "m2", "gateway enable --no-acme")
	f.Do("m2", "service create -d --no-resolve-image --replicas 0 --name db --network edge_default -l traefik.enable=true "+
		"-l traefik.tcp.routers.db.entrypoints=tls skep/whoami")
	f.Refused(1, "would not serve the same", "m2", "migrate traefik")
	f.Do("m2", "service rm db")
	f.Refused(1, "has no gateway", "m2", "gateway status")

	f.Do("m2", "run -d --pull never --name squatter -p 443:80 skep/whoami")
	f.Refused(1, "The takeover is undone", "m2", "migrate traefik --constraint node.role==manager")
	servedBy("traefik")
	f.Do("m2", "rm -f squatter")

	t.Log(f.Do("m2", "migrate traefik"))
	servedBy("skep")
	if a, err := webclient.Request(webclient.New(f.IP("m1"), nil, false, false), http.MethodGet, "http://inner.example.com/"); err != nil ||
		a.StatusCode != http.StatusFound {
		t.Errorf("the router of an entry point that was not published: %v, %v", a.Text, err)
	}
	f.Refused(1, "Either remove Traefik or this port from the stack file", "m2", deploy)

	swapHostNames(f)

	// This is the state if the command is killed after it has stopped Traefik.
	f.Do("m2", "service update -d --constraint-add node.id==waits-for-edge_traefik skep-gateway")
	f.Refused(1, "was interrupted", "m2", "gateway enable")
	f.Do("m2", "migrate traefik")
	servedBy("skep")

	f.Do("m2", "gateway disable")
	f.Do("m2", "service rollback -d edge_traefik")
	servedBy("traefik")
}

// swapHostNames deploys a stack twice, with the host names of its services exchanged. The first service uses a middleware
// of the second.
func swapHostNames(f *fleet.Fleet) {
	const stack = `
services:
  a:
    image: skep/whoami
    deploy:
      labels: {skep.http.host: %s, skep.http.tls: "off", traefik.enable: "true", traefik.http.routers.a.rule: Host("r.test"),
        traefik.http.routers.a.middlewares: "zip,absent"}
  b:
    image: skep/whoami
    deploy:
      labels: {skep.http.host: %s, skep.http.tls: "off", traefik.enable: "true", traefik.http.middlewares.zip.compress: "true"}
`
	file := filepath.Join(f.T.TempDir(), "stack.yml")
	deploy := func(a, b string) fleet.Result {
		fleet.WriteFile(f.T, file, fmt.Sprintf(stack, a, b))
		return f.Try("m2", "stack deploy -d --resolve-image never -c "+file+" swap")
	}
	for _, names := range [][2]string{{"1.test", "2.test"}, {"2.test", "1.test"}} {
		if r := deploy(names[0], names[1]); r.Exit != 0 || strings.Contains(r.Err, "middleware zip") || strings.Count(r.Err, "middleware absent") != 1 {
			f.T.Errorf("a deploy with %v: %v", names, r)
		}
	}
	if r := deploy("1.test", "1.test"); r.Exit != 1 || !strings.Contains(r.Err, "already in use") {
		f.T.Errorf("a deploy with one name for both: %v", r)
	}
	if host := f.Do("m2", `service inspect swap_a`); !strings.Contains(host, `"skep.http.host": "2.test"`) {
		f.T.Errorf("the refused deploy has changed a service: %s", host)
	}
	f.Do("m2", "service rm swap_a swap_b")
}
