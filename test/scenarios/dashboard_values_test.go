package scenarios

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const valuesTab = "/ui/stacks/shop/values"

// awaitLive waits until the revision with a number is the live one, and serves.
func awaitLive(b *browser.Browser, number string) {
	b.Open("/ui/stacks/shop/releases")
	b.Until("revision "+number+" is live", func() bool {
		return b.Has("served live Revision "+number+" ") || b.Has("monitoring live Revision "+number+" ")
	})
}

func TestTheDashboardAppliesValuesWithoutTheFolder(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		s.t.Chdir(s.t.TempDir())
		b := browser.Dashboard(s.Fleet, "m1", "root", "--role admin")

		b.Open(valuesTab)
		b.Row("PASSWORD live")
		b.Fill("PASSWORD", "later-password", "Add variables", "TAG=v2", "Add secrets", "token=stored\nspare=x")
		b.Press(preview)
		b.Sees("update service shop_web", "environment.DSN (hidden) (hidden)", "since the files or a build need them: TAG")
		if b.Has("first-password") || b.Has("later-password") {
			s.t.Errorf("the plan shows a password: %s", b.Text())
		}
		b.Press("Save and apply")
		awaitLive(b, "2")
		s.wantEnv("web", "DSN=postgres://app:later-password@db/app VERSION=v1")
		s.OutputIs("stored", "m1", "exec shop_web cat /run/secrets/token")

		b.Open(valuesTab)
		b.Row("PASSWORD live")
		b.Row("token secret live")
		b.Row("spare secret not used")
		b.Row("TAG pending (needs a deploy)")
		b.Lacks("Apply the pending values", "later-password")

		// A value that is only saved waits for the button. This one breaks the site.
		b.Fill("Add variables", "STATUS=500", "Apply the change now", "")
		b.Change(preview, "pending until you apply them", "Save")
		b.Row("STATUS pending")
		b.Change("Apply the pending values", "skep stack set shop --apply", "Apply")
		b.Open(valuesTab)
		b.Row("STATUS pending (was rolled back)")

		b.Fill("Remove PASSWORD", "yes", "Apply the change now", "")
		b.Change(preview, "remove variable PASSWORD", "Save")
		b.Row("PASSWORD removed, pending (needs a deploy)")
	})
}

func TestTheDashboardShowsTheRisksOfAValue(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "gateway enable --no-acme")
		f.Do("m1", "stack set shop NAME=shop.test")
		f.Do("m1", "stack deploy -c "+f.File(strings.Replace(plainSiteFile, "shop.test", `"${NAME}"`, 1))+" shop")
		visitors.Await(f, "m1", "https://shop.test/", http.StatusOK)
		time.Sleep(2 * time.Minute) // until the gateway has reported the visit

		b.Open(valuesTab)
		b.Fill("NAME", "store.test")
		b.Change(preview, "its host name shop.test goes away", "Save and apply")
		awaitLive(b, "2")
	})
}

// editedFile has variables from the stack and from .env in each kind of place.
const editedFile = `services:
  web:
    image: busybox
    command: [sh, -c, "sleep 1d # ${PASSWORD} $${HOME}"]
    stop_signal: KILL
    environment:
      DSN: db://${PASSWORD}/a
      KEY: ${KEY}
    deploy: {labels: {token: "is ${PASSWORD}"}}
  worker:
    image: busybox
    command: sleep 1d
    stop_signal: KILL
    env_file: .env
`

func inEditedShop(t *testing.T, test func(boundShop, *browser.Browser)) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		t.Chdir(t.TempDir())
		fleet.WriteFile(t, "compose.yaml", editedFile)
		fleet.WriteFile(t, ".env", "KEY=first-key\n")
		f.Do("m1", "stack set shop PASSWORD=first-password")

		s := boundShop{f, t}
		s.deploy()
		t.Chdir(t.TempDir())
		test(s, b)
	})
}

// wantFileAsLive checks that the stored file has none of some texts, and that a deploy of it changes nothing.
func wantFileAsLive(t *testing.T, b *browser.Browser, query string, texts ...string) {
	t.Helper()
	b.Open("/ui/stacks/shop/file?resolved=1" + query)
	file := b.Value("Compose file")
	for _, text := range append(texts, "\x00", "\uFFFD") {
		if strings.Contains(file, text) {
			t.Errorf("the file has %q:\n%s", text, file)
		}
	}

	b.Press(preview)
	b.Sees("Nothing would change.")
}

func TestAStoredFileBringsNoFormerValueBack(t *testing.T) {
	inEditedShop(t, func(s boundShop, b *browser.Browser) {
		s.Do("m1", "stack set shop PASSWORD=later-password KEY=later-key --apply")
		s.wantEnv("worker", "KEY=later-key PASSWORD=later-password")

		wantFileAsLive(s.t, b, "", "first-", "later-")
		wantFileAsLive(s.t, b, "&revision=1", "first-", "later-")
	})
}

func TestTheFileNamesTheValuesThatItCannotFollow(t *testing.T) {
	inBoundShop(t, func(s boundShop) {
		b := browser.Dashboard(s.Fleet, "m1", "root", "--role admin")
		b.Open("/ui/stacks/shop/file?resolved=1")
		b.Lacks("other values than the stack stores")

		s.Do("m1", "stack set shop TAG=v2")
		b.Sees("other values than the stack stores for TAG")
	})
}

func TestAFileStaysAsWrittenWhenItsVariableIsStored(t *testing.T) {
	const file = "# the shop\nservices: {web: {image: busybox, command: sleep 1d, stop_signal: KILL, environment: {KEY: '${KEY:-none}'}}}\n"

	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "stack deploy -c "+f.File(file)+" shop")
		f.Do("m1", "stack set shop KEY=stored --apply")

		b.Open("/ui/stacks/shop/file")
		if got := b.Value("Compose file"); got != file {
			t.Errorf("the file is %q", got)
		}
	})
}

func TestAnEditOfAServiceKeepsItsReferences(t *testing.T) {
	inEditedShop(t, func(s boundShop, b *browser.Browser) {
		const settings = "/ui/services/shop_web/settings"
		b.Open(settings)
		b.Lacks("first-", "skep.stack.references")
		contains(s.t, b.Value("Labels"), "token=is ${PASSWORD}")

		b.Open(settings + "?values=1")
		b.Fill("Command", strings.Replace(b.Value("Command"), "1d", "2d", 1),
			"Environment", strings.Replace(b.Value("Environment"), "/a", "/b", 1), "Labels", b.Value("Labels")+"team=a")
		b.Press(preview)
		b.Sees("becomes a revision", "sleep 2d # ${PASSWORD}")
		b.Press("Update")
		awaitLive(b, "2")

		wantCommand := func(password string) {
			s.t.Helper()
			if got := s.container("web").Args; !slices.Equal(got, []string{"sh", "-c", "sleep 2d # " + password + " ${HOME}"}) {
				s.t.Errorf("the command is %q", got)
			}
		}
		wantCommand("first-password")

		// The worker gets all variables, and now sets one by itself.
		b.Open("/ui/services/shop_worker/settings")
		b.Fill("Environment", "KEY=(hidden)\nPASSWORD=own")
		b.Change(preview, "becomes a revision", "Update")
		awaitLive(b, "3")

		s.Do("m1", "stack set shop PASSWORD=later-password KEY=later-key --apply")
		wantCommand("later-password")
		s.wantEnv("web", "DSN=db://later-password/b KEY=later-key")
		s.wantEnv("worker", "KEY=later-key PASSWORD=own")
		s.OutputIs("is later-password", "m1", "service inspect -f {{.Spec.Labels.token}} shop_web")
		wantFileAsLive(s.t, b, "", "first-", "later-")

		reader := browser.Dashboard(s.Fleet, "m1", "ann", "--role read --stack shop")
		reader.Open(settings + "?values=1")
		reader.Sees("sleep 2d # ${PASSWORD}")
		reader.Lacks("first-", "later-")
		reader.Load(valuesTab)
		reader.WantStatus(http.StatusForbidden)
	})
}

func TestAnExportSaysThatItHasPresentValues(t *testing.T) {
	inEditedShop(t, func(s boundShop, _ *browser.Browser) {
		file := s.Do("m1", "stack export shop")
		contains(s.t, file, "service web: the file has the present values of its variables", "db://first-password/a")
		if strings.Contains(file, "skep.stack.references") || strings.Contains(file, "\x00") {
			s.t.Errorf("the file has references:\n%s", file)
		}
	})
}
