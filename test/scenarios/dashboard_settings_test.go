package scenarios

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	hostNamesTab = "/ui/stacks/shop/hostnames"
	settingsTab  = "/ui/stacks/shop/settings"

	plainSiteFile = `services:
  web:
    image: site
    command: -port 80
    deploy: {labels: {skep.http.host: shop.test, skep.http.tls: local, skep.http.port: "80"}}
`
)

// inPlainSite runs a test with the stack shop, which has a site and was deployed in the dashboard.
func inPlainSite(t *testing.T, test func(*testing.T, *fleet.Fleet, *browser.Browser)) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack deploy --resolve-image never -c "+f.File(plainSiteFile)+" shop")
		test(t, f, b)
	})
}

// tokenOf returns the field with which the forms of the present page prove where they come from.
func tokenOf(b *browser.Browser) []string {
	_, rest, _ := strings.Cut(b.Source, `name="token" value="`)
	token, _, _ := strings.Cut(rest, `"`)

	return []string{token}
}

func TestTheDashboardChangesHostNamesWithoutADeploy(t *testing.T) {
	inPlainSite(t, func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		const tasks = "service ps -q shop_web"
		before := f.Do("m1", tasks)

		var names []string
		for i := range 500 {
			names = append(names, fmt.Sprintf("c%d.example.test", i))
		}
		f.Do("m1", "stack set shop --host-name-add "+strings.Join(names, ","))

		b.Open("/ui/stacks/shop")
		b.Follow("Host names")
		b.Fill("Add host names", "WWW.shop.test")
		b.Change(preview, "skep stack set shop --host-name-add www.shop.test", "Add")
		b.Sees("502 host names", "c499.example.test")
		visitors.Await(f, "m1", "https://www.shop.test/", http.StatusOK)

		b.Fill("Part of a host name", "shop.test")
		b.Press("Filter")
		b.Lacks("c499.example.test")
		if row := b.Row("the files"); row.Has("Remove") {
			t.Errorf("a name of the files can be removed: %s", row.Text())
		}
		b.Row("www.shop.test").Change("Make main", "--main-host-name www.shop.test", "Redirect")
		b.Row("www.shop.test main")
		f.OutputIs("www.shop.test", "m1", "service inspect shop_web -f", `{{index .Spec.Labels "skep.http.main-host"}}`)
		b.Change("End the redirects", "serves the site again", "End the redirects")
		b.Lacks("redirect to")

		b.Row("c7.example.test").Change("Remove", "--host-name-rm c7.example.test", "Remove")
		b.Sees("501 host names")
		b.Lacks("c7.example.test")

		f.OutputIs(before, "m1", tasks)
		b.Open("/ui/stacks/shop/releases")
		b.Lacks("Revision 2")
	})
}

func TestTheFormOfAServiceKeepsSettingsOutOfTheFile(t *testing.T) {
	inPlainSite(t, func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		const settings, kept = "/ui/services/shop_web/settings", "stores this, and deploys keep it"

		b.Open("/ui/services/shop_web")
		b.Fill("Number of tasks", "2")
		b.Change("Scale", kept, "Scale")

		b.Open(settings)
		b.Fill("Host names", "shop.test,a.test")
		f.Do("m1", "stack set shop --host-name-add meanwhile.test") // the form must not undo this
		b.Change(preview, kept, "Update")

		b.Open(settings)
		b.Fill("Host names", b.Value("Host names")+",b.test", "Limit of memory", "64M")
		b.Change(preview, "becomes a revision", "Update")
		awaitLive(b, "2")
		wantFileAsLive(t, b, "", "a.test", "b.test", "meanwhile.test", "replicas")

		// A name of the file is replaced there.
		b.Open(settings)
		b.Fill("Host names", strings.Replace(b.Value("Host names"), "shop.test", "store.test", 1))
		b.Change(preview, "becomes a revision", "Update")
		awaitLive(b, "3")
		wantFileAsLive(t, b, "", "shop.test", "a.test", "b.test")

		f.Do("m1", "stack set shop --host-name-rm a.test,b.test,meanwhile.test")
		f.OutputIs("store.test 2", "m1", "service inspect shop_web -f", `{{index .Spec.Labels "skep.http.host"}} {{.Spec.Mode.Replicated.Replicas}}`)
	})
}

func TestOnlyAnAdminAddsAHostNameToASeal(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, admin *browser.Browser) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack seal shop --image site --host-name shop.test --host-name www.shop.test")
		f.Do("m1", "stack deploy -c "+f.File(plainSiteFile)+" shop")

		b := browser.Dashboard(f, "m1", "dev", "--role operate --stack shop")
		b.Open(hostNamesTab)
		b.Fill("Add host names", "www.shop.test")
		b.Change(preview, "served at once", "Add")
		b.Row("www.shop.test", "shop_web")
		b.Fill("Add host names", "other.test")
		b.Press(preview)
		b.WantStatus(http.StatusForbidden)

		admin.Open(hostNamesTab)
		admin.Fill("Add host names", "other.test")
		admin.Change(preview, "The seal of the stack then allows other.test", "Add")
		admin.Row("other.test", "shop_web")
	})
}

func TestTheDashboardTurnsMaintenanceOnAndOff(t *testing.T) {
	inPlainSite(t, func(t *testing.T, f *fleet.Fleet, _ *browser.Browser) {
		const site = "https://shop.test/"
		b := browser.Dashboard(f, "m1", "dev", "--role operate --stack shop")
		reader := browser.Dashboard(f, "m1", "ann", "--role read --stack shop")

		b.Open(hostNamesTab) // the stack is not sealed
		b.Lacks("Add host names", "Make main")

		b.Open(settingsTab)
		b.Change("Turn maintenance on", "skep stack maintenance shop on", "Turn on")
		visitors.Await(f, "m1", site, http.StatusServiceUnavailable)
		b.Sees("in maintenance", "a plain page", "dev turned it on")

		b.Open(settingsTab)
		b.Fill("Your own page", "<h1>Back at noon</h1>")
		b.Change("Replace the page", "--page FILE", "Turn on")
		serves(f, visitors.Visitor{URL: site}, "<h1>Back at noon</h1>")

		reader.Open("/ui/stacks")
		reader.Row("shop", "in maintenance")
		reader.Open(settingsTab)
		reader.Sees("its own page")
		reader.Lacks("/maintenance", "#maintenance")
		reader.Post("/ui/stacks/shop/maintenance/end", url.Values{"token": tokenOf(reader)})
		reader.Sees("your role does not allow this")

		b.Open(settingsTab)
		b.Change("Turn maintenance off", "skep stack maintenance shop off", "Turn off")
		visitors.Await(f, "m1", site, http.StatusOK)
		b.Lacks("in maintenance")
	})
}
