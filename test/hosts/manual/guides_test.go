//go:build root

package manual

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestGuides types the examples of the guides on one machine, and checks that they have the effect that the pages
// describe. TestManual explains how code blocks are marked.
func TestGuides(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1")
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	f.Do("m1", "swarm update --alert-after 2s")
	ca, in := testca.Start(f, "m1", 0), inbox.Start(f, "m1")
	// The examples reach only the test's own CA, receivers and registry.
	own := strings.NewReplacer(
		"gateway enable", "gateway enable "+ca.Flags,
		"https://ntfy.example.com", in.URL, "https://monitor.example.com", in.URL, "https://chat.example.com", in.URL,
		" busybox ", " --no-resolve-image busybox ", "stack deploy", "stack deploy --resolve-image never",
	)
	open := func(f *fleet.Fleet, page string) *guide {
		return &guide{f: f, ca: ca, in: in, own: own, dir: f.T.TempDir(), blocks: blocksOf(f.T, page)}
	}
	// Several pages need the gateway, so the first step of its guide comes before all others.
	gateway := open(f, "docs/apps/https.md")
	gateway.typeUntil("gateway enable")
	gatewayRest := func(g *guide) {
		g.blocks = gateway.blocks
		followGatewayGuide(g)
	}

	t.Run("pages", func(t *testing.T) {
		for _, c := range []struct {
			name, page string
			follow     func(*guide)
		}{
			{"https", "docs/apps/https.md", gatewayRest},
			{"certificates", certificatesPart, followCertificatesGuide},
			{"routing", "docs/reference/routing.md", followMiddlewaresGuide},
			{"jobs", "docs/apps/jobs.md", followJobsGuide},
			{"alerts", alertsPart, followAlertsGuide},
			{"hooks", hooksPart, followHooksGuide},
			{"new-images", newImagesPart, followNewImagesGuide},
			{"scaling", "docs/apps/scaling.md", followScalingGuide},
			{"disks", "docs/operate/disks.md", followDisksGuide},
		} {
			t.Run(c.name, func(t *testing.T) {
				fleet.Parallel(t)
				g := open(f.In(t), c.page)
				c.follow(g)
				g.finished()
			})
		}
	})
	// This part comes last because it replaces the gateway.
	proxy := open(f, proxyPart)
	proxy.typeUntil("--trusted-proxies")
	proxy.finished()
	f.Says("10.1.0.0/28", "m1", "service inspect skep-gateway")
}

// guide is the state of a reader who types a page on the machine m1.
type guide struct {
	f      *fleet.Fleet
	ca     *testca.CA
	in     *inbox.Server
	own    *strings.Replacer // is applied to all commands
	dir    string
	blocks []block // not typed yet
}

// typeUntil types the blocks up to the next one that contains command, and returns the standard output of that one.
func (g *guide) typeUntil(command string) string {
	g.f.T.Helper()
	i := slices.IndexFunc(g.blocks, func(b block) bool { return b.file == "" && strings.Contains(b.text, command) })
	if i < 0 {
		g.f.T.Fatalf("the rest of the page has no command %q", command)
	}
	for _, b := range g.blocks[:i+1] {
		if b.file != "" {
			fleet.WriteFile(g.f.T, filepath.Join(g.dir, b.file), b.text)
			continue
		}
		if b.on != "m1" {
			g.f.T.Fatalf("%s: mark the block on=m1 or not-typed", b.at)
		}
		b.text = "set -o pipefail\n{\n" + g.own.Replace(b.text) + "} | tee stdout\n"
		typeBlock(g.f, g.dir, b)
	}
	g.blocks = g.blocks[i+1:]
	out, err := os.ReadFile(filepath.Join(g.dir, "stdout"))
	if err != nil {
		g.f.T.Fatal(err)
	}
	return string(out)
}

// shows types as typeUntil does, and expects all the words in the output.
func (g *guide) shows(command string, words ...string) {
	g.f.T.Helper()
	out := g.typeUntil(command)
	for _, w := range words {
		if !strings.Contains(out, w) {
			g.f.T.Errorf("%s: no %q in:\n%s", command, w, out)
		}
	}
}

// finished fails the test if the page has blocks that were not typed.
func (g *guide) finished() {
	g.f.T.Helper()
	for _, b := range g.blocks {
		g.f.T.Errorf("%s is not typed", b.at)
	}
}

// answeredBy expects that a service answers a URL, with a certificate of the test's CA.
func (g *guide) answeredBy(service, url string) {
	g.f.T.Helper()
	if a := webclient.Served(g.f, "m1", url, g.ca.Issued, http.StatusOK); webclient.ParseWhoami(a.Text)["Service"] != service {
		g.f.T.Errorf("%s is not answered by %s:\n%s", url, service, a.Text)
	}
}

func followGatewayGuide(g *guide) {
	g.typeUntil("-host shop.example.com")
	g.answeredBy("shop", "https://shop.example.com/")
	webclient.Served(g.f, "m1", "http://shop.example.com/", nil, http.StatusMovedPermanently)
	g.shows("gateway status", "https://shop.example.com")
	g.typeUntil("stack deploy")
	g.answeredBy("wiki_web", "https://wiki.example.com/")
	g.answeredBy("wiki_api", "https://wiki.example.com/api/pages")
	g.typeUntil("--http-sources")
	webclient.Served(g.f, "m1", "https://shop.example.com/", g.ca.Issued, http.StatusForbidden)
}

func followCertificatesGuide(g *guide) {
	file := func(name string) string { return filepath.Join(g.dir, name) }
	trusts := func(root, host string) {
		g.f.Eventually("curl trusts "+host, func() string {
			return g.curl(host+":443", "--cacert", file(root), "https://"+host).Err
		})
	}
	g.typeUntil("gateway ca")
	trusts("root.pem", "tools.internal")

	g.f.Run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "90",
		"-subj", "/CN=own", "-addext", "subjectAltName=DNS:tools.internal", "-keyout", file("key.pem"), "-out", file("chain.pem"))
	g.typeUntil("secret create")
	trusts("chain.pem", "tools.internal")
}

// curl runs curl, which finds hostPort at the machine.
func (g *guide) curl(hostPort string, args ...string) fleet.Result {
	return g.f.Exec(nil, "curl", append([]string{"-fsS", "--noproxy", "*", "--resolve", hostPort + ":" + g.f.IP("m1")}, args...)...)
}

func followMiddlewaresGuide(g *guide) {
	g.typeUntil("stack deploy")
	g.answeredBy("blog_web", "https://blog.example.com/")
	webclient.Served(g.f, "m1", "https://blog.example.com/admin", g.ca.Issued, http.StatusUnauthorized)
	g.answeredBy("blog_web", "https://admin:example@blog.example.com/admin")
}

func followJobsGuide(g *guide) {
	g.shows("job ls", "0 3 * * * Europe/Berlin")
	g.typeUntil("stack deploy")
	g.f.Says("0 4 * * 0 Europe/Berlin", "m1", "job ls")
	g.shows("job history", "complete", "12 orders today")
	g.typeUntil("job resume")
	if out := g.f.Do("m1", "job ls"); strings.Contains(out, "paused") {
		g.f.T.Errorf("the job is still paused:\n%s", out)
	}
}

func followAlertsGuide(g *guide) {
	arrives := func(title, text string) {
		g.f.T.Helper()
		g.f.Eventually("the phone gets "+title, func() string {
			for _, c := range g.in.Calls("swarm") {
				if strings.HasPrefix(c.Header.Get("Title"), title) && strings.Contains(c.Body, text) {
					return ""
				}
			}
			return "it has not"
		})
	}
	for _, command := range []string{"--type heartbeat", "--type ntfy"} {
		b := blockWith(g.f.T, "docs/start/three-servers.md", command)
		b.on = "m1"
		g.blocks = slices.Insert(g.blocks, 0, b)
	}
	g.shows("--type ntfy", "Test message sent to")
	arrives("Test: ", "Sent by: skep on m1")
	g.typeUntil("job run")
	arrives("Problem: Job drill has failed or has not run", "non-zero exit (7)")
	g.shows("alert ls", "firing", "Job drill")
	g.typeUntil("job run")
	arrives("Resolved: Job drill", "non-zero exit (7)")
	g.typeUntil("--type slack")
	g.f.Says("shop, with logs", "m1", "alert receiver ls")
	if len(g.in.Calls("ping")) == 0 || len(g.in.Calls("hooks")) == 0 {
		g.f.T.Error("the heartbeat or the chat has got no request")
	}
	g.f.Do("m1", "service create --detach --name muted --replicas 0 skep/whoami")
	g.shows("alert mute", "Muted until")
}

func followHooksGuide(g *guide) {
	version := func(want string) {
		g.f.T.Helper()
		if got := g.f.Do("m1", "exec app.1 sh -c", "echo $VERSION"); got != want {
			g.f.T.Errorf("version %s runs, want %s", got, want)
		}
	}
	g.typeUntil("VERSION=2")
	version("2")
	g.blocks[0].text = "! " + strings.TrimSpace(g.blocks[0].text) + " 2>&1\n" // it must fail
	g.shows("VERSION=3", "the pre-update command has failed")
	version("2")
	g.shows("service logs", "no such table")
}

func followNewImagesGuide(g *guide) {
	const image = "localhost:5000/site:stable"
	deployed := func() string {
		return g.f.Do("m1", "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} site")
	}
	g.f.Do("m1", "registry enable")
	g.f.Do("m1", "tag skep/whoami "+image)
	g.f.Do("m1", "push "+image)
	g.typeUntil("--follow")
	first := deployed()
	g.f.Do("m1", "access enable --name "+managersName) // as for a colleague
	url := regexp.MustCompile(`https://\S+`).FindString(g.typeUntil("--role webhook"))

	g.f.Do("m1", "commit "+g.f.Do("m1", "create skep/whoami")+" "+image)
	g.f.Do("m1", "push "+image)
	g.f.Eventually("the push is reported", func() string {
		return g.curl("swarm.example.com:2376", "-k", "-XPOST", strings.Replace(url, "IMAGE", image, 1)).Err
	})
	g.f.Eventually("the service gets the new image", func() string {
		if deployed() == first {
			return "it has " + first
		}
		return ""
	})
}

func followScalingGuide(g *guide) {
	g.typeUntil("--scale-cpu")
	g.f.Running("m1", "api", 2)
	g.f.Refused(1, "follows the load", "m1", "service scale api=5")
	g.typeUntil("--scale-idle")
	g.f.Prints("m1", "service ps preview", "scaled from 1 to 0 replicas")
	g.shows("curl", "preview")
	g.shows("service ps", "preview.1")
	g.f.Says("a request or connection waits", "m1", "service ps preview") // on standard error
}

func followDisksGuide(g *guide) {
	g.shows("system df", "RECLAIMABLE", "m1")
	g.f.Do("m1", "service create --quiet --no-resolve-image --name shop_web --mode replicated-job busybox sh -c",
		"echo listening; echo panic: assignment to entry in nil map")
	g.f.Do("m1", "rm "+g.f.Do("m1", "ps -aq --filter name=shop_web"))
	if out := g.typeUntil("--grep"); !strings.Contains(out, "panic: assignment") || strings.Contains(out, "listening") {
		g.f.T.Errorf("the search in the kept log has found:\n%s", out)
	}
}
