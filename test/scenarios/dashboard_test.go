package scenarios

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/sim/machines"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fixtures/simca"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// preview is the button of most forms of the dashboard.
const preview = "Show what would change"

// inDashboard is inSwarm, with a browser in which an admin has signed in at m1.
func inDashboard(t *testing.T, names string, scenario func(*testing.T, *fleet.Fleet, *browser.Browser)) {
	inSwarm(t, names, func(t *testing.T, f *fleet.Fleet) {
		scenario(t, f, browser.Dashboard(f, "m1", "root", "--role admin"))
	})
}

// serves waits until a site answers at m1 with a page.
func serves(f *fleet.Fleet, site visitors.Visitor, page string) {
	f.T.Helper()
	f.Eventually(site.URL+" serves "+page, func() string {
		if a := site.Send(f, "m1"); a.Text != page {
			return a.String()
		}
		return ""
	})
}

func TestTheDashboardChangesAService(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "service create --name talk --replicas 2 --env COLOUR=green busybox sleep 1d")
		b.Open("/ui/services")
		b.Row("talk").Follow("talk")
		b.Fill("Number of tasks", "3")
		b.Change("Scale", "skep service scale talk=3", "Scale")
		b.Sees("talk.3")

		const settings = "/ui/services/talk/settings?values=1"
		b.Open(settings)
		b.Fill("Environment", "COLOUR=blue")
		f.Do("m1", "service update --env-add COLLEAGUE=1 talk") // the form must not undo this
		b.Change(preview, "update --env-add COLOUR=blue talk", "Update")
		b.Open(settings)
		b.Row("environment.COLOUR", "blue")
		b.Row("environment.COLLEAGUE")

		b.Change("Roll back", "skep service rollback talk", "Roll back")
		b.Open(settings)
		b.Row("environment.COLOUR", "green")
		b.Change("Restart", "skep service update --force talk", "Restart")
		f.OutputIs("1", "m1", "service inspect -f {{.Spec.TaskTemplate.ForceUpdate}} talk")

		b.Change("Remove", "skep service rm talk", "Remove")
		f.OutputIs("", "m1", "service ls -q")
	})
}

func TestTheDashboardChangesNodes(t *testing.T) {
	inDashboard(t, "m1 w1 w2", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "service create -d --name stuck --constraint node.labels.disk==ssd busybox sleep 1d")
		b.Open("/ui/services")
		b.Sees("no suitable node")
		b.Open("/ui/nodes")
		b.Press("Add a node")
		b.Sees("skep swarm join --token SWMTKN")

		b.Open("/ui/nodes/w1")
		b.Fill("Labels of the node", "disk=ssd")
		b.Change("Show the difference", "--label-add disk=ssd w1", "Change")
		b.Sees("stuck.1")
		b.Change("Drain", "skep node update --availability drain --wait w1", "Drain")
		b.Sees("Drained: no task runs here")
		for _, step := range []struct{ button, command, result string }{
			{"Activate", "--availability active", "active worker"},
			{"Pause", "--availability pause", "pause worker"},
			{"Activate", "--availability active", "active worker"},
			{"Promote", "skep node promote w1", "active manager"},
			{"Demote", "skep node demote w1", "active worker"},
		} {
			b.Change(step.button, step.command, step.button)
			f.OutputIs(step.result, "m1", "node inspect w1 -f", "{{.Spec.Availability}} {{.Spec.Role}}")
		}

		f.Skep("machine", "kill", "w2")
		b.Open("/ui/nodes")
		b.Sees("skep node rm w2")
		b.Open("/ui/services")
		b.Sees("Node w2 is down")
		b.Open("/ui/nodes/w2")
		b.Change("Remove", "skep node rm w2", "Remove")
		b.Sees("2 nodes")
	})
}

func TestTheDashboardDeploysAndRollsBackAStack(t *testing.T) {
	file := func(replicas int) string {
		return fmt.Sprintf("# two of a kind\nservices: {web: {image: busybox, command: sleep 1d, deploy: {replicas: %d}}}\n", replicas)
	}
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		b.Open("/ui/deploy")
		b.Fill("Name", "shop", "Compose file", "services: {web: {image: busybox, env_file: /etc/passwd}}")
		b.Press(preview)
		b.Sees("This did not work", "/etc/passwd") // files of the server stay there

		b.Open("/ui/deploy")
		b.Fill("Name", "shop", "Compose file", file(1))
		b.Change(preview, "create service", "Deploy")
		b.Sees("1/1")
		b.Open("/ui/stacks/shop/file")
		if got := b.Value("Compose file"); got != file(1) {
			t.Errorf("the file is %q", got)
		}
		b.Fill("Compose file", file(2))
		b.Change(preview, "replicas", "Deploy")
		b.Sees("2/2")

		b.Open("/ui/stacks/shop/releases")
		b.Row("Revision 2", "served")
		b.Row("Revision 1").Change("Roll back", "skep stack rollback shop 1", "Roll back")
		b.Open("/ui/stacks/shop/releases")
		b.Row("Back to revision 1", "live")
		b.Open("/ui/stacks/shop")
		b.Sees("1/1")

		b.Open("/ui/stacks/shop/settings")
		b.Change("Remove", "skep stack rm shop", "Remove")
		f.OutputIs("", "m1", "service ls -q")
	})
}

func TestTheDashboardDecidesAboutAHeldDeploy(t *testing.T) {
	inShop(t, "m1", func(s shop) {
		const releases, risk = "/ui/stacks/shop/releases", "gets no backup before the migration"
		b := browser.Dashboard(s.Fleet, "m1", "root", "--role admin")
		s.addBackupTarget()
		s.Do("m1", s.deploy(release{version: 1}))
		s.Skep("machine", "kill", "w1")
		hold := func() {
			s.Refused(2, "the backup of shop_db", "m1", s.deploy(release{version: 2})+" --timeout 1m")
			time.Sleep(10 * time.Minute) // until the backup is given up
		}

		hold()
		b.Open(releases)
		b.Row("Revision 2", "blocked", risk).Change("Cancel", "skep stack cancel shop", "Cancel the deploy")
		b.Open(releases)
		b.Row("Revision 2", "cancelled")

		hold()
		s.Skep("machine", "start", "w1")
		b.Open(releases)
		b.Row("Revision 3", "blocked").Change("Accept", risk, "Accept and deploy")
		s.runs(2, 1, 2)
		b.Open(releases)
		b.Row("Revision 3", "live", "migration without a backup")
	})
}

// turnOnHTTPS enables the gateway in the dashboard, and returns a visitor that trusts its CA.
func turnOnHTTPS(f *fleet.Fleet, b *browser.Browser, url string) visitors.Visitor {
	ca := simca.Start(f, "m1", ninetyDays)
	b.Open("/ui/stacks")
	b.Follow("Turn on HTTPS")
	b.Fill("Domain for stacks", "example.com", "ACME directory of another CA", ca.Directory,
		"Root certificate of that server", ca.RootPEM)
	b.Change(preview, "ports 80 and 443", "Turn on")
	return visitors.Visitor{URL: url, Roots: ca.Roots}
}

func TestTheDashboardTurnsAFileIntoASite(t *testing.T) {
	const file = `# the blog
services:
  web:
    image: busybox
    command: sh -c 'webserver -page "$$WORD $$(cat /run/secrets/key) $$MORE"'
    environment:
      WORD: ${WORD:?}
    secrets: [key]
    volumes: [data:/data]
secrets:
  key: {file: ./key.txt}
volumes:
  data:
`
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		blog := turnOnHTTPS(f, b, "https://blog.example.com/")
		const passphrase = "correct horse battery"
		b.Follow("Add a target")
		b.Fill("Name", "share", "URL", t.TempDir(), "Passphrase", passphrase, "Passphrase again", passphrase)
		b.Change(preview, "Keep the passphrase", "Add")
		b.Sees("Target share")

		b.Open("/ui/deploy")
		b.Fill("Name", "blog", "Compose file", file, "Host name", "blog.example.com", "Backups", "0 3 29 2 *",
			"Add variables", "WORD=dear", "Add secrets", "key=diary")
		b.Change(preview, "backups of the stack", "Deploy")
		serves(f, blog, "dear diary ")
		f.Prints("m1", "stack history --format json blog", `"served"`)

		// An edit of the settings stays through the next deploy.
		b.Open("/ui/services/blog_web/settings")
		b.Fill("Environment", "WORD=(hidden)\nMORE=again")
		b.Change(preview, "becomes a revision of the stack blog", "Update")
		serves(f, blog, "dear diary again")
		b.Open("/ui/stacks/blog/values")
		b.Fill("WORD", "my")
		b.Change(preview, "environment.WORD", "Save and apply")
		serves(f, blog, "my diary again")
		b.Open("/ui/stacks/blog/file")
		contains(t, b.Value("Compose file"), "# the blog", "MORE: again", "${WORD:?}")
		b.Press(preview)
		b.Sees("Nothing would change.")
	})
}

func TestTheDashboardSetsARepositoryUp(t *testing.T) {
	commit := func(command string) map[string]string {
		return map[string]string{
			".env.example": "# The <b>first</b> word\nWORD=open\n",
			"compose.yaml": "x-skep: {site: web}\nsecrets: {key: {file: key.txt}}\n" +
				"services: {web: {image: busybox, expose: [80], environment: [WORD], secrets: [key], stop_signal: '${STOP:-TERM}', " +
				"command: [sh, -c, '" + command + "']}}\n",
		}
	}
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		const serve = `webserver -page "$$WORD $$(cat /run/secrets/key)"`
		shop := turnOnHTTPS(f, b, "https://shop.example.com/")
		repository := machines.NewRepository(t)
		repository.PushFiles(commit(serve))

		b.Follow("Deploy from git")
		b.Fill("Repository", repository.URL, "Name", "shop")
		b.Press("Read the repository")
		b.Sees("The <b>first</b> word")
		if word, host := b.Value("WORD"), b.Value("Host name"); word != "open" || host != "shop.example.com" {
			t.Errorf("the form proposes WORD=%s and the host name %s", word, host)
		}
		b.Fill("Secret key", "sesame", "Images of the nodes that it may use", "busybox")
		b.Change(preview, "The stack is sealed", "Deploy")
		b.Row("served", "live").Follow("Build log")
		b.Sees("Creating service shop_web")
		serves(f, shop, "open sesame")

		// A commit that crashes shows its last lines as text, and is undone.
		repository.PushFiles(commit(`echo "no <b>ledger</b>"; exit 3`))
		b.Open("/ui/stacks/shop/releases")
		b.Change("Check now", "new commit", "Check now")
		b.Open("/ui/stacks/shop/releases")
		b.Row("no <b>ledger</b>")
		b.Lacks("<b>ledger")
		b.Row("Back to revision 1", "live")

		// A new secret is applied without a build, and a rollback keeps it.
		b.Open("/ui/stacks/shop/values")
		b.Lacks("sesame")
		b.Fill("key", "wide")
		b.Change(preview, "update service shop_web", "Save and apply")
		serves(f, shop, "open wide")
		if row := b.Row("Revision 4", "Values: key", "by root", "live"); row.Has("Build log") {
			t.Errorf("a change of a secret has a build: %s", row.Text())
		}

		// The files are read again for a value that needs them.
		b.Open("/ui/stacks/shop/values")
		b.Fill("Add variables", "STOP=KILL")
		b.Change(preview, "is then deployed with them", "Save and apply")
		b.Row("Revision 5", "live", "Build log")
		f.OutputIs("KILL", "m1", "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.StopSignal}} shop_web")

		b.Row("Revision 1 ").Change("Roll back", "rollback shop 1", "Roll back")
		b.Row("Revision 6", "live")
		serves(f, shop, "open wide")

		b.Open("/ui/stacks/shop/settings")
		b.Sees("/skep/stacks/shop/poll")
		b.Change("Unfollow", "services keep running", "Unfollow")
		b.Open("/ui/stacks/shop/settings")
		b.Sees("Follow a repository")
	})
}

const upkeepFile = `# What the page has to show.
services:
  storefront:
    image: site
    command: -path /fail -status 500
    environment: {DATABASE_URL: "postgres://shop:${WORD}@orders/shop"}
    deploy:
      labels: {skep.http.host: "www.example.com,late.example.com"}
  orders:
    image: busybox
    command: sh -c 'echo 42 >/data/orders; sleep 1d'
    volumes: [orders:/data]
    deploy:
      labels: {skep.backup: "0 3 29 2 *"}
  nightly:
    image: busybox
    command: echo done
    deploy:
      mode: replicated-job
      labels: {skep.schedule: "0 4 29 2 *"}
  payments:
    image: busybox
    command: sh -c 'echo "panic:" "no <b>database</b>"; exit 3'
    deploy:
      restart_policy: {delay: 1h}
volumes:
  orders:
`

// TestTheDashboardShowsAndSteersUpkeep uses the pages for what a swarm does by itself.
func TestTheDashboardShowsAndSteersUpkeep(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		ca, in := simca.Start(f, "m1", ninetyDays), inbox.Start(f, "m1")
		ca.Resolve("late.example.com", func() string { return "" })
		f.Do("m1", "swarm update --alert-after 5s")
		f.Do("m1", "alert receiver add --no-test --stack shop --logs broken "+in.URL+"/fails/hunter2")
		f.Do("m1", "gateway enable "+ca.Flags)
		shop{Fleet: f, t: t}.addBackupTarget()
		f.Do("m1", "stack deploy --detach --env-file "+f.File("WORD=swordfish")+" -c "+f.File(upkeepFile)+" shop")
		f.Do("m1", "service create -d --name neighbour --http-host neighbour.example.com --constraint node.labels.none==1 busybox")
		visitors.Await(f, "m1", "https://www.example.com/fail", http.StatusInternalServerError)

		b.Open("/ui/services")
		b.Row("storefront", "www.example.com")
		b.Row("nightly", "next run")
		b.Sees("panic: no <b>database</b>")

		b.Open("/ui/services/shop_nightly")
		b.Change("Run now", "skep job run", "Run now")
		b.Row("complete")
		b.Change("Pause", "skep job pause", "Pause")
		b.Sees(", paused")

		b.Open("/ui/services/shop_storefront/settings")
		b.Lacks("swordfish")
		b.Open("/ui/stacks/shop/file")
		b.Sees("# What the page has to show", "${WORD}")
		b.Lacks("swordfish")
		b.Follow("Show the resolved form")
		contains(t, b.Value("Compose file"), "swordfish")

		b.Open("/ui/hostnames")
		failed := b.Row("late.", "next attempt")
		ca.Resolve("late.example.com", nil)
		failed.Change("Retry", "skep gateway retry late.", "Retry")
		b.Row("late.", "until ")

		backUpAndRestore(f, b)
		muteAndTestAlerts(b, in)
		showLittleToAReader(f, b)

		b.Open("/ui/stacks")
		failures := regexp.MustCompile(`requests?, [1-9]\d* failed`)
		b.Until("a count of failed requests", func() bool { return failures.MatchString(b.Text()) })
	})
}

func backUpAndRestore(f *fleet.Fleet, b *browser.Browser) {
	b.Open("/ui/backups")
	b.Row("shop_orders", "Back up").Change("Back up", "skep backup run shop_orders", "Back up")
	b.Open("/ui/backups")
	b.Row("shop_orders", "Restore").Change("Restore", "overwrites the data in shop_orders", "Restore")
	b.Open("/ui/backups")
	b.Sees("Restored: shop_orders")
	f.Running("m1", "shop_orders", 1)
}

func muteAndTestAlerts(b *browser.Browser, in *inbox.Server) {
	b.Open("/ui/alerts")
	b.Follow("Add a receiver")
	b.Fill("Name", "on-call", "URL", in.URL+"/works/hunter2")
	b.Change(preview, "gets a test message", "Add")
	b.Sees("The test message was sent")
	b.Follow("Continue")
	b.Lacks("hunter2")

	const problem = "shop_payments lacks replicas"
	alert := b.Row(problem, "firing")
	alert.Fill("Length of the mute", "8 hours")
	alert.Change("Mute", "skep alert mute --for 8h service/shop_payments", "Mute")
	b.Row(problem, "muted")
	b.Change("Unmute", "skep alert unmute", "Unmute")
	b.Row(problem, "firing")

	b.Row("broken", "Test").Press("Test")
	b.Press("Send")
	b.Sees("answers with 500")
	b.Open("/ui/alerts")
	b.Row("on-call", "Test").Change("Test", "skep alert receiver test on-call", "Send")
	b.Open("/ui/alerts")
	b.Row("on-call", "Remove").Change("Remove", "skep alert receiver rm on-call", "Remove")
	b.Lacks("receiver-on-call")
}

// showLittleToAReader opens the pages as a client that may read the stack shop, and finds its refusal as the admin.
func showLittleToAReader(f *fleet.Fleet, admin *browser.Browser) {
	reader := browser.Dashboard(f, "m1", "ann", "--role read --stack shop")
	for _, path := range strings.Fields("stacks stacks/shop stacks/shop/releases stacks/shop/backups stacks/shop/settings stacks/shop/hostnames " +
		"services hostnames backups alerts services/shop_nightly") {
		reader.Open("/ui/" + path)
		reader.Sees("shop")
		reader.Lacks("neighbour", "panic: no", "receiver-list")
	}
	for _, path := range []string{"stacks/shop/file?resolved=1", "access", "audit"} {
		reader.Load("/ui/" + path)
		reader.WantStatus(http.StatusForbidden)
		reader.Lacks("swordfish")
	}

	admin.Open("/ui/audit")
	admin.Row("ann", "GET /skep/access/log", "needs the role admin")
	admin.Lacks("/skep/usage") // the page does not ask for what the role may not have
}
