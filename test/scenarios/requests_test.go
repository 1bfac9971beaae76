package scenarios

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// deployChattyShop deploys a site with the flags of its web server. The site and its database log a line each second.
func deployChattyShop(f *fleet.Fleet, flags string) {
	f.Do("m1", "stack deploy shop -c "+f.File(fmt.Sprintf(`volumes: {data: {}}
services:
  db: {image: busybox, init: true, command: "sh -c 'while sleep 1; do echo ERROR: sequence is full; done'", volumes: ["data:/d"]}
  web:
    image: busybox
    init: true
    command: "sh -c 'while sleep 1; do echo \"<b>oops</b>\"; done & webserver %s'"
    deploy: {labels: {skep.http.host: shop.test, skep.http.port: "80", skep.http.tls: "off"}}
`, flags)))
}

func TestAComplaintLeadsToTheLog(t *testing.T) {
	inDashboard(t, "m1 w1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "gateway enable --no-acme")
		deployChattyShop(f, "-path /report -delay 3s")
		visitors.Get(f, "m1", "http://shop.test/report")
		deployChattyShop(f, "-path /orders -status 500")
		time.Sleep(10 * time.Minute)

		const complaint = "http://shop.test/orders/1043/Zk39xQ2mLp?key=hunter2"
		id := visitors.Get(f, "w1", complaint).Header.Get("X-Request-Id")
		time.Sleep(time.Minute)
		visitors.Get(f, "m1", "http://shop.test/orders/7/a1B2c3D4e5")
		time.Sleep(time.Minute)

		list := strings.Join(strings.Fields(f.Do("m1", "requests shop")), " ")
		contains(t, list, "GET /orders/*/* 500 2 ", "new in revision 2", "GET /report 200, slow 1 ", "reach back to")
		if strings.Count(list, "new in") != 1 {
			t.Errorf("only one page is new:\n%s", list)
		}

		for _, search := range []string{"--id " + id, "--path " + complaint, "shop --since 3m --until 90s"} {
			found := f.Do("m1", "requests "+search)
			contains(t, found, "Logged around "+id, "shop.test/orders/1043/*", "shop_db | ERROR: sequence is full", "shop_web | <b>oops</b>")
			if strings.Count(found, "sequence is full") > 5 || strings.Contains(found, "Zk39") || strings.Contains(found, "hunter2") {
				t.Errorf("it shows too much:\n%s", found)
			}
		}

		contains(t, operator(f, "shop").Do("requests --path /orders/*/*"), id, "sequence is full")
		if seen := operator(f, "blog").Do("requests --id " + id); strings.Contains(seen, "orders") {
			t.Errorf("the client of another stack sees:\n%s", seen)
		}

		b.Open("stacks/shop")
		b.Follow("Requests")
		b.Sees("new in revision 2")
		b.Fill("URL or path", complaint)
		b.Press("Find")
		b.Sees(id, "sequence is full", "<b>oops</b>")
	})
}

func TestAnAlertNamesTheFailingPages(t *testing.T) {
	inSwarm(t, "m1 w1", func(t *testing.T, f *fleet.Fleet) {
		in := inbox.Start(f, "m1")
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "alert receiver add --no-test all "+in.URL+"/all")
		deployChattyShop(f, "")
		time.Sleep(10 * time.Minute)

		f.Do("m1", "service update -d shop_web", "--args=webserver -visitors-only -status 500")
		traffic := visitors.Start(f, "http://shop.test/", "m1", "w1")
		defer traffic.Stop()
		visitors.Await(f, "m1", "http://shop.test/", http.StatusInternalServerError)

		m := in.Await("all", "firing site shop_web")
		contains(t, m.Advice, "GET / (500, revision 1)")
		if m.Log != nil {
			t.Errorf("a receiver without --logs gets %q", m.Log)
		}

		_, command, _ := strings.Cut(m.Advice, "'skep ")
		command, _, _ = strings.Cut(command, "'")
		f.Says("sequence is full", "m1", command)
	})
}

func TestTheAlertOfADeployNamesNoPageThatFailedBeforeIt(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		in := inbox.Start(f, "m1")
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "alert receiver add --no-test all "+in.URL+"/all")
		deployChattyShop(f, "-path /orders -status 500")
		time.Sleep(10 * time.Minute)
		visitors.Get(f, "m1", "http://shop.test/orders")
		time.Sleep(5 * time.Second)

		f.Try("m1", "stack deploy shop -c "+f.File(`services: {job: {image: busybox, command: "false"}}`))
		if m := in.Await("all", "firing deploy shop"); strings.Contains(m.Advice, "/orders") {
			t.Errorf("the advice is %q", m.Advice)
		}
	})
}
