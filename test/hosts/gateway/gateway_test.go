//go:build root

package gateway

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/chromium"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

var gatewayHosts = []string{"manager1", "manager2", "manager3"}

// TestGateway serves services by host name on three managers, with certificates from all sources.
func TestGateway(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, gatewayHosts...)
	f.Swarm(gatewayHosts, nil)
	ca := testca.Start(f, "manager3", 0)
	for _, s := range []struct {
		name string
		run  func(*fleet.Fleet, *testca.CA)
	}{
		{"enable", enableGateway},
		{"Traefik's labels", serveTraefikStack},
		{"host name", serveHostName},
		{"curl and Chromium", askWithRealClients},
		{"own and local certificates", serveOwnCertificates},
		{"failed order", retryFailedOrder},
		{"firewall", serveBehindFirewall},
		{"limited clients", limitGatewayClients},
		{"disable", disableGateway},
		{"leader lost during an order", loseLeaderDuringOrder},
	} {
		gatewayStep(f, s.name, func(f *fleet.Fleet) { s.run(f, ca) })
	}
}

func enableGateway(f *fleet.Fleet, ca *testca.CA) {
	f.Do("manager1", "stack deploy -d -c testdata/traefik-stack.yml blog")
	f.Running("manager1", "blog_admin", 1)
	if nets := f.Do("manager1", "inspect "+f.Running("manager1", "blog_web", 2)[0].ID); strings.Contains(nets, "ingress") {
		f.T.Errorf("without a gateway, a task with Traefik's labels is in the ingress network: %s", nets)
	}
	f.Says("run `skep gateway enable`", "manager1", "service create -d --name shop --replicas 2 --update-monitor 100ms --http-host shop.example.com --host db:192.0.2.1 skep/whoami")
	f.Refused(1, "skep gateway enable", "manager1", "gateway status")

	f.Do("manager1", "service create -d --name traefik --replicas 0 -p 443:443 skep/whoami")
	f.Refused(1, "port 443/tcp is published by service 'traefik'", "manager1", "gateway enable "+ca.Flags)
	f.Do("manager1", "service rm traefik")

	f.Says("Service blog_web gets a rolling update", "manager2", "gateway enable --email admin@example.com "+ca.Flags)
	f.Says("running on 3 of 3 nodes", "manager1", "gateway enable --email admin@example.com "+ca.Flags)
	f.Refused(1, "skep gateway update", "manager1", "gateway enable --email other@example.com")
	f.Refused(1, "port 80/tcp is already in use by the gateway", "manager1", "service create -d --name traefik -p 80:80 skep/whoami")
}

func serveTraefikStack(f *fleet.Fleet, ca *testca.CA) {
	if to := webclient.Served(f, "manager1", "http://blog.example.com/a", nil, http.StatusMovedPermanently).Header.Get("Location"); to != "https://blog.example.com/a" {
		f.T.Errorf("redirected to %q", to)
	}
	if a := webclient.Served(f, "manager2", "https://blog.example.com/", ca.Issued, http.StatusOK); webclient.ParseWhoami(a.Text)["Service"] != "blog_web" {
		f.T.Errorf("/ is answered by:\n%s", a.Text)
	}
	webclient.Served(f, "manager3", "https://blog.example.com/admin/healthz", ca.Issued, http.StatusUnauthorized)
	if a := webclient.Served(f, "manager3", "https://test:test@blog.example.com/admin/healthz", ca.Issued, http.StatusOK); a.Text != "ok\n" {
		f.T.Errorf("the prefix was not stripped: %q", a.Text)
	}
	f.Says("service blog_web: label traefik.tcp.routers.db.rule", "manager1", "service update -d --label-add traefik.tcp.routers.db.rule=HostSNI(`*`) blog_web")
	f.Prints("manager1", "gateway status", "Service blog_web: label traefik.tcp.routers.db.rule", "https://blog.example.com/admin")
}

func serveHostName(f *fleet.Fleet, ca *testca.CA) {
	var first *x509.Certificate
	for _, m := range gatewayHosts {
		cert := webclient.Served(f, m, "https://shop.example.com/", ca.Issued, http.StatusOK).TLS.PeerCertificates[0]
		if first = cmp.Or(first, cert); !cert.Equal(first) {
			f.T.Errorf("%s has another certificate", m)
		}
	}
	// The authority validates at manager3. An order fails if the gateway there does not listen yet.
	log := f.Try("manager1", "service logs skep-gateway")
	if n, early := int(ca.Orders()), strings.Count(log.Out+log.Err, "certificate order failed"); n-early != 2 {
		f.T.Errorf("%d orders for two names, of which %d failed", n, early)
	}
	if hosts := f.Do("manager1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Hosts}} shop"); hosts != "[192.0.2.1 db]" {
		f.T.Errorf("entries for /etc/hosts: %s", hosts)
	}
	f.Refused(1, "shop.example.com is already in use by service 'shop'", "manager1", "service create -d --name other --http-host shop.example.com skep/whoami")

	// The gateway allows the address of the test, and not that of its node.
	f.Do("manager1", "service update -d --http-sources "+f.IP("manager1")+" shop")
	webclient.Served(f, "manager1", "https://shop.example.com/", ca.Issued, http.StatusForbidden)
	f.Do("manager1", "service update -d --http-sources "+f.OwnAddr("manager1")+" --http-host-add www.example.com shop")
	webclient.Served(f, "manager1", "https://www.example.com/", ca.Issued, http.StatusOK)
	f.Do("manager1", "service update -d --http-host-rm www.example.com --label-rm skep.http.sources shop")
	webclient.Served(f, "manager1", "http://www.example.com/", nil, http.StatusNotFound)
}

func askWithRealClients(f *fleet.Fleet, ca *testca.CA) {
	dir, addr := f.T.TempDir(), f.IP("manager2")
	fleet.WriteFile(f.T, filepath.Join(dir, "ca.pem"), string(ca.IssuedPEM))
	for _, version := range []string{"1.1", "2"} {
		r := f.Exec(nil, "curl", "-sSL", "--noproxy", "*", "--http"+version, "--cacert", filepath.Join(dir, "ca.pem"), "-w", "HTTP/%{http_version}",
			"--resolve", "shop.example.com:80:"+addr, "--resolve", "shop.example.com:443:"+addr, "http://shop.example.com/")
		if webclient.ParseWhoami(r.Out)["Service"] != "shop" || !strings.HasSuffix(r.Out, "HTTP/"+version) {
			f.T.Errorf("curl --http%s: %+v", version, r)
		}
	}
	if _, err := exec.LookPath(chromium.Program); err != nil {
		testenv.Missing(f.T, "chromium-headless-shell is not installed")
	}
	key := sha256.Sum256(webclient.Served(f, "manager2", "https://shop.example.com/", ca.Issued, http.StatusOK).TLS.PeerCertificates[0].RawSubjectPublicKeyInfo)
	ctx, cancel := context.WithTimeout(f.T.Context(), fleet.CmdTimeout)
	defer cancel()
	page := chromium.Run(f, exec.CommandContext(ctx, chromium.Program, "--disable-gpu", "--no-sandbox", "--no-proxy-server", "--disable-background-networking",
		"--user-data-dir="+dir, "--host-resolver-rules=MAP shop.example.com "+addr+", MAP * ~NOTFOUND",
		"--ignore-certificate-errors-spki-list="+base64.StdEncoding.EncodeToString(key[:]),
		"--dump-dom", "https://shop.example.com/"))
	if !strings.Contains(page, "Service: shop") {
		f.T.Error("Chromium does not show the page of the service")
	}
}

func serveOwnCertificates(f *fleet.Fleet, ca *testca.CA) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		f.T.Fatal(err)
	}
	template := &x509.Certificate{DNSNames: []string{"*.own.example.com"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	der, err1 := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, err2 := x509.MarshalPKCS8PrivateKey(key)
	if err := cmp.Or(err1, err2); err != nil {
		f.T.Fatal(err)
	}
	cert, file, roots, orders := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), filepath.Join(f.T.TempDir(), "own.pem"), x509.NewCertPool(), ca.Orders()
	fleet.WriteFile(f.T, file, string(cert))
	f.Refused(1, "must have a certificate chain and its key", "manager1", "secret create --label skep.gateway.certificate=true own "+file)
	fleet.WriteFile(f.T, file, string(cert)+string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})))
	f.Do("manager1", "secret create --label skep.gateway.certificate=true own "+file)
	f.Do("manager1", "service update -d --http-host-add a.own.example.com shop")
	roots.AppendCertsFromPEM(cert)
	webclient.Served(f, "manager3", "https://a.own.example.com/", roots, http.StatusOK)
	f.Prints("manager1", "gateway status", "secret own")

	f.Refused(1, "--http-tls local", "manager1", "gateway ca")
	f.Do("manager1", "service create -d --name wiki --http-host wiki.internal --http-tls local skep/whoami")
	f.Prints("manager2", "gateway ca", "BEGIN CERTIFICATE")
	roots.AppendCertsFromPEM([]byte(f.Do("manager2", "gateway ca")))
	webclient.Served(f, "manager1", "https://wiki.internal/", roots, http.StatusOK)
	if ca.Orders() != orders {
		f.T.Errorf("%d certificates were ordered", ca.Orders()-orders)
	}
}

func retryFailedOrder(f *fleet.Fleet, ca *testca.CA) {
	ca.Names.Store("late.example.com", func() netip.Addr { return netip.Addr{} })
	f.Do("manager1", "service update -d --http-host-add late.example.com shop")
	f.Prints("manager1", "gateway status", "https://late.example.com: no new certificate", "next attempt in 14m")
	f.Refused(2, "no new certificate", "manager1", "gateway status")
	ca.Names.Delete("late.example.com")
	f.Says("late.example.com", "manager1", "gateway retry")
	webclient.Served(f, "manager2", "https://late.example.com/", ca.Issued, http.StatusOK)
}

// serveBehindFirewall keeps two nodes from the authority, and closes the gateway's ports as ufw does.
func serveBehindFirewall(f *fleet.Fleet, ca *testca.CA) {
	for _, m := range []string{"manager1", "manager3"} {
		f.Inside(m, fmt.Sprintf("iptables -A OUTPUT -p tcp --dport %d -j REJECT --reject-with tcp-reset", ca.Port))
		defer f.Inside(m, "iptables -F OUTPUT")
	}
	f.Inside("manager3", "iptables -A INPUT -p tcp --dport 80:443 -j DROP")
	f.Eventually("the ports are open", func() string {
		if rules := f.Inside("manager3", "iptables -S"); !strings.Contains(rules, "-A SKEP-INPUT -p udp -m udp --dport 443") {
			return rules
		}
		return ""
	})
	f.Do("manager1", "service update -d --http-host-add far.example.com shop")
	for _, m := range gatewayHosts {
		webclient.Served(f, m, "https://far.example.com/", ca.Issued, http.StatusOK)
	}
	log, err := os.ReadFile(filepath.Join(f.Root, "manager3", "daemon.log"))
	if n := strings.Count(string(log), "in the INPUT chain"); err != nil || n != 1 {
		f.T.Errorf("the rules were written %d times: %v", n, err)
	}
}

func limitGatewayClients(f *fleet.Fleet, _ *testca.CA) {
	refused := func(socket, words, line string, more ...string) {
		f.T.Helper()
		r := f.Exec([]string{"DOCKER_HOST=unix://" + socket}, fleet.SkepBin(), append(strings.Fields(line), more...)...)
		if r.Exit == 0 || !strings.Contains(r.Err, words) {
			f.T.Errorf("%s %q: want %q, got %+v", line, more, words, r)
		}
	}
	team, all := filepath.Join(f.Root, "manager1", "team.sock"), filepath.Join(f.Root, "manager1", "all.sock")
	f.Do("manager1", "access socket --role operate --stack team "+team)
	f.Do("manager1", "access socket --role operate "+all)
	create := "service create -d --no-resolve-image --name team_web "
	refused(team, "may not use the host name blog.example.com", create+"--http-host blog.example.com skep/whoami")
	refused(team, "may not use the host name shop.example.com", create+"--label", "traefik.http.routers.x.rule=Host(`shop.example.com`) && Path(`/login`)", "skep/whoami")
	refused(team, "rules that name their hosts", create+"--label traefik.http.routers.x.rule=PathPrefix(`/`) --label traefik.http.routers.x.priority=9999 skep/whoami")
	refused(all, "the gateway", "service update -d --label-rm skep.gateway skep-gateway")
	refused(all, "needs the role admin", "exec "+f.Do("manager1", "ps -q --filter name=skep-gateway")+" /gateway")
	refused(all, "the label skep.gateway", create+"--label skep.gateway=true skep/whoami")
	if r := f.Exec([]string{"DOCKER_HOST=unix://" + team}, fleet.SkepBin(), "gateway", "status"); r.Exit != 0 || strings.Contains(r.Out, "https://shop") {
		f.T.Errorf("the status for another stack: %+v", r)
	}
}

func disableGateway(f *fleet.Fleet, ca *testca.CA) {
	orders := ca.Orders()
	f.Do("manager1", "gateway disable")
	f.Eventually("the gateway has ended and its ports are closed", func() string {
		if rules := f.Inside("manager3", "iptables -S"); strings.Contains(rules, "SKEP-INPUT") {
			return rules
		}
		return f.Do("manager3", "ps -q --filter name=skep-gateway")
	})
	f.Do("manager1", "gateway enable --email admin@example.com "+ca.Flags)
	webclient.Served(f, "manager3", "https://shop.example.com/", ca.Issued, http.StatusOK)
	if ca.Orders() != orders {
		f.T.Errorf("%d certificates were ordered again", ca.Orders()-orders)
	}
}

func loseLeaderDuringOrder(f *fleet.Fleet, ca *testca.CA) {
	leader := f.Leader("manager1")
	rest := slices.DeleteFunc(slices.Clone(gatewayHosts), func(m string) bool { return m == leader })
	validating, killed, at := make(chan struct{}), make(chan struct{}), netip.MustParseAddr(f.IP(rest[0]))
	begin := sync.OnceFunc(func() { close(validating) })
	ca.Names.Store("lost.example.com", func() netip.Addr { begin(); <-killed; return at })
	f.Do(leader, "service update -d --http-host-add lost.example.com shop")
	select {
	case <-validating:
	case <-time.After(fleet.Patience):
		f.T.Fatal("no certificate was ordered")
	}
	f.Skep("machine", "kill", leader)
	close(killed)
	began := time.Now()
	for _, m := range rest {
		webclient.Served(f, m, "https://lost.example.com/", ca.Issued, http.StatusOK)
	}
	f.T.Logf("served %v after the leader was lost", time.Since(began).Round(time.Millisecond))
	f.Says("certificates are deleted", rest[0], "gateway disable --remove-certificates")
	f.Refused(1, "does not exist yet", rest[0], "gateway ca")
}

// TestGatewayWithManyNames orders SKEP_NAMES certificates, and reads them again in a new gateway.
func TestGatewayWithManyNames(t *testing.T) {
	n, _ := strconv.Atoi(os.Getenv("SKEP_NAMES"))
	if n == 0 {
		t.Skip("takes minutes and an idle machine: only with SKEP_NAMES=2000")
	}
	fleet.Alone(t)
	f := fleet.New(t, gatewayHosts...)
	f.Swarm(gatewayHosts, nil)
	ca := testca.Start(f, "manager3", 0)
	f.Do("manager1", "gateway enable "+ca.Flags)
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("n%d.example.com", i))
	}
	began := time.Now()
	for part := range slices.Chunk(names, 64) {
		if r := f.Exec([]string{"DOCKER_HOST=unix://" + f.Socket("manager1")}, fleet.SkepBin(), "service", "create", "-d", "--http-host", strings.Join(part, ","), "skep/whoami"); r.Exit != 0 {
			t.Fatal(r)
		}
	}
	for issued := 0; issued < n; {
		before := issued
		f.Eventually("more certificates", func() string {
			time.Sleep(time.Second)
			var status skepapi.GatewayStatus
			if err := f.Call("manager1", "GET", "/skep/gateway", nil, &status); err != nil {
				return err.Error()
			}
			issued = 0
			for _, s := range status.Services {
				issued += len(slices.DeleteFunc(s.URLs, func(u skepapi.RoutedURL) bool { return u.Certificate.Expires.IsZero() }))
			}
			if issued == before {
				return fmt.Sprintf("%d of %d", issued, n)
			}
			return ""
		})
	}
	t.Logf("%d certificates in %v, with %d orders", n, time.Since(began).Round(time.Second), ca.Orders())
	began = time.Now()
	f.Do("manager1", "gateway update")
	c := webclient.New(f.IP("manager2"), ca.Issued, false, false)
	for _, name := range names {
		if err := webclient.FromTask(webclient.Request(c, http.MethodGet, "https://"+name)); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("new gateways and one request for each name in %v, with %d orders in all", time.Since(began).Round(time.Second), ca.Orders())
}

// gatewayStep runs a step, and shows the log of the gateway if it fails.
func gatewayStep(f *fleet.Fleet, name string, run func(f *fleet.Fleet)) {
	f.Step(name, func(f *fleet.Fleet) {
		defer func() {
			if f.T.Failed() {
				f.T.Log(f.Try("manager1", "service logs --tail 30 skep-gateway"))
			}
		}()
		run(f)
	})
}
