//go:build root

package gateway

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const shopStack = `
configs: {app: {file: app.py}}
services:
  web:
    image: python:3.13-slim
    command: gunicorn --bind 0.0.0.0:8000 --workers 2 --access-logfile - --forwarded-allow-ips * --chdir /srv app:app
    configs: [{source: app, target: /srv/app.py}]
    environment: {VERSION: %s}
    deploy: {labels: {skep.http.host: %s.test, skep.http.port: "8000", skep.http.tls: "off"}}
`

// shopVersion is an edit of testdata/shop/app.py that breaks a page other than the first.
type shopVersion struct{ name, page, old, new string }

var brokenShops = []shopVersion{
	{"template", "/products/1", "<h1>{{ name }}</h1>", "<h1>{{ name }</h1>"},
	{"column", "/categories/toys", "name from products where category", "price from products where category"},
	{"module", "/blog/2026/1/news-of-the-month", "import textwrap", "import markdown_it"},
	{"variable", "/contact", `os.environ.get("SUPPORT_MAIL", "help@shop.test")`, `os.environ["SUPPORT_MAIL"]`},
	{"worker", "/shipping", `return "Shipping is free."`, "os.abort()"},
	{"bundle", "/assets/app-5d41402a.js", `src="/assets/app-5d41402a.js"`, `src="/assets/app-9b74c989.js"`},
	{"loop", "/cart/items", `return "The cart is empty."`, `return redirect("/cart")`},
	{"lock", "/search", "with index_lock:", "with index_lock, index_lock:"},
	{"stream", "/feed.xml", `yield f"<entry>{post}</entry>"`, `yield f"<entry>{post}</entry>"; post.title.upper()`},
	{"reviews", "/products/1/reviews", "max(len(stars), 1)", "len(stars)"},
}

// shopDeploy returns the command that deploys a version of the shop as a stack of its name.
func shopDeploy(t *testing.T, v shopVersion, version string) string {
	source, err := os.ReadFile("testdata/shop/app.py")
	if err != nil || !strings.Contains(string(source), v.old) {
		t.Fatalf("the shop lacks %q: %v", v.old, err)
	}

	dir := t.TempDir()
	fleet.WriteFile(t, filepath.Join(dir, "app.py"), strings.Replace(string(source), v.old, v.new, 1))
	fleet.WriteFile(t, filepath.Join(dir, "compose.yaml"), fmt.Sprintf(shopStack, version, v.name))

	return "stack deploy --resolve-image never -c " + filepath.Join(dir, "compose.yaml") + " " + v.name
}

func shopSwarm(t *testing.T) *fleet.Fleet {
	f := fleet.New(t, "manager1")
	f.Timeout = 10 * time.Minute
	f.Swarm([]string{"manager1"}, nil)
	f.Load("python", "manager1")
	f.Do("manager1", "gateway enable --no-acme")

	return f
}

func TestTheCheckFollowsNoLinkWithAnEffect(t *testing.T) {
	fleet.Parallel(t)
	f := shopSwarm(t)
	shop := shopVersion{name: "shop"}

	f.Do("manager1", shopDeploy(t, shop, "v1"))
	if r := f.Try("manager1", shopDeploy(t, shop, "v2")); r.Exit != 0 || strings.Contains(r.Err, "shop.test/") {
		t.Errorf("a good version: %+v", r)
	}

	r := f.Try("manager1", "service logs shop_web")
	log := r.Out + r.Err
	if !strings.Contains(log, "GET /bye") || strings.Contains(log, "its effect") || strings.Contains(log, "logout=") {
		t.Errorf("want a request for /bye, and none with an effect:\n%s", log)
	}

	// Gunicorn would remove the prefix, and serve a path that the gateway has not seen.
	visitor := visitors.Visitor{URL: "http://shop.test/x/contact", Header: http.Header{"SCRIPT_NAME": {"/x"}}}
	if a := visitor.Send(f, "manager1"); a.Status != http.StatusNotFound {
		t.Errorf("with SCRIPT_NAME: %v", a)
	}
}

// TestBrokenPagesMeetNoVisitor deploys ten broken versions side by side, while visitors request the first page and the
// one that breaks. The check may miss one.
func TestBrokenPagesMeetNoVisitor(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.ParallelLong(t)
	f := shopSwarm(t)

	met := make([]bool, len(brokenShops))
	var deploys sync.WaitGroup
	for i, v := range brokenShops {
		f.Do("manager1", shopDeploy(t, shopVersion{name: v.name}, "good"))
		site, broken := "http://"+v.name+".test", shopDeploy(t, v, "broken")
		first, other := visitors.Start(f, site, "manager1"), visitors.Start(f, site+v.page, "manager1")

		deploys.Go(func() {
			r := f.Try("manager1", broken)
			answers := slices.Concat(first.Stop(), other.Stop())

			met[i] = r.Exit == 0 || slices.Contains(answers.Versions(), "broken") || len(answers.Failures()) > 0
			reason, _, _ := strings.Cut(r.Err[max(strings.Index(r.Err, "http://"), 0):], "\n")
			t.Logf("%s: exit code %d, %d requests, met visitors: %v: %s", v.name, r.Exit, len(answers), met[i], reason)
		})
	}
	deploys.Wait()

	if n := len(slices.DeleteFunc(met, func(met bool) bool { return !met })); n > 1 {
		t.Errorf("%d broken versions have met visitors", n)
	}
}
