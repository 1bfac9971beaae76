//go:build root

package incidents

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fixtures/testregistry"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// swarm is a set of managers with the gateway, a registry and a receiver of alerts.
type swarm struct {
	nodes        []string
	registry     string
	registryGone atomic.Bool
	inbox        *inbox.Server
	nameServer   string // empty unless it is the swarm public
}

func startSwarm(f *fleet.Fleet, name string) *swarm {
	w := &swarm{nodes: []string{"m1", "m2", "m3"}}
	create := []string{"create", "--daemon-arg=--insecure-registry=0.0.0.0/0"}
	if name == single {
		w.nodes, create = w.nodes[:1], append(create, "--daemon-arg=--ip-forward=false")
	}
	if name != services && name != public {
		create = append(append(create, smalldisk.Flags(f.T, fleet.SkepBin())...), "--daemon-arg=--fs=ext4", "--daemon-arg=--size=1G")
	}
	f.Skep("machine", append(create, w.nodes...)...)
	f.Inside("m1", "echo 1 >/proc/sys/net/ipv4/ip_forward")
	f.Swarm(w.nodes, nil)
	w.registry = testregistry.Start(f, func(rw http.ResponseWriter, r *http.Request, next http.Handler) {
		if w.registryGone.Load() {
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(rw, r)
	})
	dir := f.T.TempDir()
	f.Run("env", "CGO_ENABLED=0", "go", "build", "-ldflags=-s", "-o", dir, "../programs/shop")
	f.Run("tar", "-cf", filepath.Join(dir, "shop.tar"), "-C", dir, "shop")
	for _, tag := range []string{"1", "2"} {
		f.Do("m1", "import --change", "ENV VERSION="+tag, filepath.Join(dir, "shop.tar"), w.image(tag))
		f.Do("m1", "push -q "+w.image(tag))
	}
	if name == public {
		w.addPublicLinks(f)
	} else {
		f.Do("m1", "gateway enable --no-acme")
	}
	w.inbox = inbox.Start(f, "m1")
	f.Do("m1", "swarm update --alert-after "+alertAfter.String())
	f.Do("m1", "alert receiver add --no-test all "+w.inbox.URL+"/all")
	return w
}

func (w *swarm) image(tag string) string { return w.registry + "/shop:" + tag }

// app describes a stack with the service web.
type app struct {
	replicas        int    // if it is zero, there is one
	tag             string // if it is empty, it is 1
	service, deploy string // further fields of web and of its deploy section, on one line each
	labels          string
	database        bool
}

var shop = app{replicas: 3, service: `ports: ["8080:80"]`, database: true}

const (
	healthCheck = "healthcheck: {test: [CMD, /shop, check], interval: 3s, timeout: 3s, retries: 3}"
	webService  = `services:
  web:
    image: %s
    command: [/shop, %s]
    %s
    deploy:
      replicas: %d
      labels: {skep.http.host: %s.test, skep.http.tls: local, %s}
      %s
`
	databaseService = `    environment: {DB: db}
  db:
    image: postgres:15
    command: [start-postgres, -c, shared_buffers=4MB]
    volumes: ["data:/var/lib/postgresql/data"]
    deploy:
      labels: {skep.keep-data: "true"}
      placement: {constraints: [node.hostname==%s]}
volumes: {data: {}}
`
)

// site is a deployed app.
type site struct {
	*fleet.Fleet
	*swarm
	*visitors
	app   app
	stack string
	roots *x509.CertPool
}

// startSite deploys an app, and has visitors request it until the test ends.
func (w *swarm) startSite(f *fleet.Fleet, stack string, a app) *site {
	s := &site{Fleet: f, swarm: w, visitors: new(visitors), app: a, stack: stack, roots: x509.NewCertPool()}
	if a.database {
		f.Load("postgres", w.nodes[len(w.nodes)-1])
	}
	s.deploy(cmp.Or(a.tag, "1"), "none")
	f.Running("m1", stack+"_web", max(a.replicas, 1))
	if a.database {
		f.Prints("m1", "service logs "+stack+"_db", "ready to accept connections")
	}
	f.Eventually("the managers have judged the deploy", func() string { // an earlier fault would fail it too
		if changes := f.Do("m1", "stack history --format {{.Changes}} "+stack); strings.HasPrefix(changes, "(") {
			return changes
		}
		return ""
	})
	f.Prints("m1", "gateway ca", "BEGIN CERTIFICATE")
	s.roots.AppendCertsFromPEM([]byte(f.Do("m1", "gateway ca")))
	for _, node := range w.nodes {
		webclient.Served(f, node, s.url(), s.roots, http.StatusOK)
		if w.nameServer != "" {
			continue
		}
		s.visit(s.IP(node), s.url())
		if a == shop {
			s.visit(s.IP(node), "http://"+node+":8080/")
		}
	}
	if w.nameServer != "" {
		s.visit(publicAddr(f, floating), s.url())
	}
	return s
}

func (s *site) url() string { return "https://" + s.stack + ".test/" }

func (s *site) deploy(tag, fault string) {
	file := fmt.Sprintf(webService, s.image(tag), fault, s.app.service, max(s.app.replicas, 1), s.stack, s.app.labels, s.app.deploy)
	if s.app.database {
		file += fmt.Sprintf(databaseService, s.nodes[len(s.nodes)-1])
	}
	s.Do("m1", "stack deploy --detach --resolve-image never -c", s.File(file), s.stack)
}

const (
	visitInterval = 2 * time.Second
	visitTimeout  = 10 * time.Second
)

// visitors has the results of the requests to a site.
type visitors struct {
	mu           sync.Mutex
	failures     int
	lastFailure  string
	lastFailedAt time.Time
}

// visit requests a URL at an address until the test ends.
func (s *site) visit(addr, url string) {
	c := webclient.New(addr, s.roots, false, false)
	c.Timeout = visitTimeout
	request := func() {
		a, err := webclient.Request(c, http.MethodGet, url)
		if err == nil && a.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", a.Status, a.Text)
		}
		if err != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.failures, s.lastFailure, s.lastFailedAt = s.failures+1, addr+": "+err.Error(), time.Now()
		}
	}
	go func() {
		for ctx := s.T.Context(); ctx.Err() == nil; time.Sleep(visitInterval) {
			go request()
		}
	}()
}

func (v *visitors) failed() (count int, last string, at time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.failures, v.lastFailure, v.lastFailedAt
}
