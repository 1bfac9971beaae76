package scenarios

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// wantRefusal fills in the form of a page, and checks that its preview is refused with a text.
func wantRefusal(t *testing.T, b *browser.Browser, page, text string, fields ...string) {
	t.Helper()
	b.Open(page)
	b.Fill(fields...)
	b.Press(preview)

	if !b.Has("This did not work", text) {
		t.Errorf("%s with %q is not refused with %q:\n%s", page, fields, text, b.Text())
	}
}

func TestAPreviewFailsIfItsConfirmationWould(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		const passphrase = "correct horse battery"
		b := browser.Dashboard(f, "m2", "root", "--role admin") // m2 has to ask the leader

		wantRefusal(t, b, "/ui/https", "no domain", "Domain for stacks", "no domain", "Your email address", "ann@shop.org")
		f.Do("m1", "gateway enable --no-acme")
		wantRefusal(t, b, "/ui/https", "no domain", "Domain for stacks", "no domain")

		wantRefusal(t, b, "/ui/access/add", "root", "Name", "root")
		wantRefusal(t, b, "/ui/access/add", "at least 10 characters", "Name", "ann", "Password for the dashboard", "short")
		wantRefusal(t, b, "/ui/alerts/receivers/add", "URL", "Name", "phone", "URL", "nowhere")
		for _, path := range []string{"backups", "/no/such/share"} {
			wantRefusal(t, b, "/ui/backups/targets/add", "path", "Name", "share", "URL", path, "Passphrase", passphrase, "Passphrase again", passphrase)
		}

		f.Do("m1", "secret create key "+f.File("x"))
		wantRefusal(t, b, "/ui/secrets/add", "key", "Name", "key", "Content", "y")

		f.Do("m1", "service create -d --name wiki --http-host wiki.test --http-tls local site")
		f.Do("m1", "stack deploy --resolve-image never -c "+f.File(plainSiteFile)+" shop")
		wantRefusal(t, b, hostNamesTab, "another service has it", "Add host names", "wiki.test")
		f.Do("m1", "stack seal shop --image site --host-name shop.test")
		time.Sleep(time.Minute) // until the dashboard reads the seals again
		wantRefusal(t, b, hostNamesTab, "wiki", "Add host names", "wiki.test")
		wantRefusal(t, b, settingsTab, "wiki", "Host name", "wiki.test")
		wantRefusal(t, b, "/ui/stacks/shop/follow", "unknown forge", "Repository", "https://git.test/shop", "Commit statuses", "cvs")
	})
}

func TestAPreviewLeavesNoTrace(t *testing.T) {
	inPlainSite(t, func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		const passphrase = "correct horse battery"
		f.Do("m1", "stack seal shop --image site --host-name shop.test")
		time.Sleep(time.Minute) // until the dashboard reads the seals again

		b.Open("/ui/access/add")
		b.Fill("Name", "trial", "Expires after", "never", "Password for the dashboard", passphrase)
		b.Press(preview)
		b.WantStatus(http.StatusOK)

		b.Open(hostNamesTab)
		b.Fill("Add host names", "trial.test")
		b.Press(preview)
		b.WantStatus(http.StatusOK)

		share := t.TempDir()
		b.Open("/ui/backups/targets/add")
		b.Fill("Name", "trial", "URL", share, "Passphrase", passphrase, "Passphrase again", passphrase)
		b.Press(preview)
		b.WantStatus(http.StatusOK)

		if files, err := os.ReadDir(share); err != nil || len(files) > 0 {
			t.Errorf("the target has %v: %v", files, err)
		}
		for _, command := range []string{"access ls", "backup target ls", "stack seal shop", "service inspect shop_web"} {
			if out := f.Do("m1", command); strings.Contains(out, "trial") {
				t.Errorf("%s prints:\n%s", command, out)
			}
		}
	})
}

func TestAVariableWithSeveralLinesIsShownAndEdited(t *testing.T) {
	inPlainSite(t, func(t *testing.T, _ *fleet.Fleet, b *browser.Browser) {
		const page = "/ui/stacks/shop/values?reveal=1"
		b.Open(page)
		b.Fill("Add variables", `NOTE="first\ncost \$5"`)
		b.Change(preview, "NOTE", "Save and apply")

		b.Open(page)
		if got := b.Value("NOTE"); got != "first\ncost $5" {
			t.Errorf("the field has %q", got)
		}
		b.Press(preview)
		b.Sees("nothing was changed")

		b.Open(page)
		b.Fill("NOTE", "one\ntwo")
		b.Change(preview, "NOTE", "Save and apply")
		b.Open(page)
		if got := b.Value("NOTE"); got != "one\ntwo" {
			t.Errorf("after an edit, the field has %q", got)
		}
	})
}

func TestAnAdminAddsAndChangesAClient(t *testing.T) {
	inPlainSite(t, func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		time.Sleep(time.Minute) // until the dashboard reads its lists again
		b.Open("/ui/access/add")
		b.Fill("Name", "alice", "Role", "admin", "Only these stacks", "shop, shpo")
		b.Press(preview)
		b.Sees("can still reach every host", "There is no stack shpo")
		b.Lacks("There is no stack shop")
		b.Press("Add")
		b.Sees("It signs in at", dashboardOf(f, "m1"))

		b.Open("/ui/access")
		b.Sees("Clients sign in at " + dashboardOf(f, "m1"))
		b.Row("alice").Follow("Role")
		b.Fill("Role", "logs")
		b.Change(preview, "skep access update --role logs alice", "Change")
		b.Row("alice", "logs", "shop, shpo").Follow("Password")
		b.Fill("New password", alicesPassword, "New password again", alicesPassword)
		b.Change(preview, "Its sessions end", "Set")

		afterPassword(f, dashboardOf(f, "m1")).Row("shop", "running")
		wantRefusal(t, b, "/ui/access/password?name=alice", "at least 10 characters", "New password", "short", "New password again", "short")
	})
}

func TestUsersChangeTheirOwnPasswords(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		const second, third = "the second password", "the third password"
		serveAlice(f)
		earlier := afterPassword(f, dashboardOf(f, "m1"))

		b := browser.New(f, "m1")
		change := func(present, next, code, answer string) {
			t.Helper()
			b.Open(dashboardOf(f, "m2") + "sign-in")
			b.Follow("Change your password")
			b.Fill("Name", "alice", "Present password", present, "New password", next, "New password again", next,
				"Code, if you have a second factor", code)
			b.Press("Change the password")
			if !b.Has(answer) {
				t.Fatalf("no %q in %s", answer, b)
			}
		}

		change("not the password", second, "", "the name or the password is wrong")
		change(alicesPassword, "short", "", "at least 10 characters")
		change(alicesPassword, second, "", "Your password was changed")
		time.Sleep(time.Minute) // until the managers have closed the connections of her sessions
		earlier.Open("/ui/services")
		earlier.Sees("Use a token")

		b.Open("/ui/sign-in/second-factor")
		b.Fill("Name", "alice", "Password", second)
		b.Press("Continue")
		secret := regexp.MustCompile(`\b[A-Z2-7]{32}\b`).FindString(b.Text())
		enterCode(b, nextCode(f, secret), "Set up")

		change(second, third, "", "the code is wrong")
		change(second, third, nextCode(f, secret), "Your password was changed")
		f.Prints("m1", "access log", "password changed")
	})
}

func TestASignInContinuesAtTheLinkAndIsOfferedWhenItEnds(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		serveAlice(f)

		b := browser.New(f, "m1")
		b.Open(dashboardOf(f, "m1") + "access/add")
		signIn(b, "alice", "not the password")
		signIn(b, "alice", alicesPassword)
		b.Sees("A client is a colleague")

		f.Do("m1", "access rotate --no-context alice")
		time.Sleep(time.Minute) // until the manager has closed the connections of her session
		b.Fill("Name", "bob")
		b.Press(preview)
		b.Sees("your session has ended")
		b.Lacks("certificate")
		signIn(b, "alice", alicesPassword)
		b.Sees("Next steps")
	})
}

func TestRefusalsHaveNamesAsTypedAndNoNumbersOfRules(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		for _, name := range []string{"My Blog", "my/blog"} {
			b.Open("/ui/follow")
			b.Fill("Repository", "https://git.test/blog", "Name", name)
			b.Press("Read the repository")
			b.Sees(`"` + name + `"`)
		}

		f.Do("m1", "stack seal shop --image site")
		wantRefusal(t, b, "/ui/deploy", "8080", "Name", "shop", "Compose file", `services: {web: {image: site, ports: ["8080:80"]}}`)
		b.Lacks("(rule")
	})
}
