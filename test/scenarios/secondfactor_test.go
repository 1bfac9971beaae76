package scenarios

import (
	"encoding/base64"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fixtures/visitors"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

const (
	alicesPassword = "the password"
	alicesWiki     = "https://wiki.example.test/env"
)

// serveAlice creates an admin with a password, and a wiki on m1 that admits her. It returns her token when all
// nodes serve the dashboard.
func serveAlice(f *fleet.Fleet) (token string) {
	f.Do("m1", "gateway enable --no-acme")
	f.Do("m1", "access enable")
	token = f.Do("m1", "access create alice --role admin --no-context -q")
	if err := f.Call("m1", "POST", "/skep/access/alice/password", map[string]string{"Password": alicesPassword}, nil); err != nil {
		f.T.Fatal(err)
	}

	f.Do("m1", "service create -d --name wiki --http-host wiki.example.test --http-tls local --http-login alice site")
	visitors.Visitor{URL: alicesWiki, Roots: visitors.LocalCA(f, "m1")}.Await(f, "m1", http.StatusUnauthorized)

	for _, n := range f.Nodes("m1") {
		f.Eventually("the dashboard is served", func() string {
			conn, err := f.Dial(f.T.Context(), "tcp", f.IP(n.Description.Hostname)+":2376")
			if err == nil {
				conn.Close()
			}
			return fleet.ErrorText(err)
		})
	}

	return token
}

func dashboardOf(f *fleet.Fleet, manager string) string {
	return "https://" + f.IP(manager) + ":2376/ui/"
}

// afterPassword returns a new browser that has opened a page and given alice's password.
func afterPassword(f *fleet.Fleet, page string) *browser.Browser {
	f.T.Helper()
	b := browser.New(f, "m1")
	b.Open(page)
	signIn(b, "alice", alicesPassword)

	return b
}

// nextCode waits for the next time step, and returns its code.
func nextCode(f *fleet.Fleet, secret string) string {
	time.Sleep(30 * time.Second)
	code, err := totp.GenerateCode(secret, time.Now())
	if err != nil {
		f.T.Fatal(err)
	}

	return code
}

func enterCode(b *browser.Browser, code, button string) {
	b.Fill("Code", code)
	b.Press(button)
}

// beginSecondFactor gives the password on the page for the second factor, and returns the secret that it shows, or "".
func beginSecondFactor(b *browser.Browser) string {
	b.Fill("Name", "alice", "Password", alicesPassword)
	b.Press("Continue")

	return regexp.MustCompile(`\b[A-Z2-7]{32}\b`).FindString(b.Text())
}

func TestASecondFactorGuardsEverySignInWithThePassword(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		const advice = "Set up a second factor"
		token := serveAlice(f)
		f.Prints("m1", "access ls", advice+" at https://")
		earlier, reader := afterPassword(f, dashboardOf(f, "m1")), afterPassword(f, alicesWiki)
		reader.Sees("X-Skep-User: alice")

		// The dashboard asks, and the set-up needs the password and a code.
		b := afterPassword(f, dashboardOf(f, "m2"))
		b.Follow(advice)
		b.Fill("Name", "alice", "Password", "not the password")
		b.Press("Continue")
		b.Sees("the name or the password is wrong")
		secret := beginSecondFactor(b)
		enterCode(b, "12345", "Set up")
		b.Sees("the code is wrong", secret)
		code := nextCode(f, secret)
		enterCode(b, code, "Set up")
		b.Lacks(secret)
		b.Follow("Open the dashboard")
		b.Sees("Stacks")
		b.Lacks(advice)

		// Sessions that the password alone has started end.
		earlier.Load("")
		earlier.Sees("Use a token")
		code = nextCode(f, secret) // meanwhile the gateway asks the leader again
		reader.Load("")
		reader.Sees("Sign in", "to wiki.example.test")

		// A code works once, whichever manager gets it.
		first := afterPassword(f, dashboardOf(f, "m1"))
		enterCode(first, code, "Sign in")
		first.Sees("Stacks")
		for page, text := range map[string]string{dashboardOf(f, "m2"): "Stacks", alicesWiki: "X-Skep-User: alice"} {
			other := afterPassword(f, page)
			enterCode(other, code, "Sign in")
			other.Sees("the code is wrong, or was used before")
			code = nextCode(f, secret)
			enterCode(other, code, "Sign in")
			other.Sees(text)
		}

		// The API takes no password, and nothing shows the secret.
		basic := "Basic " + base64.StdEncoding.EncodeToString([]byte("alice:"+alicesPassword))
		request(f, browser.New(f, "m1").Client, http.StatusUnauthorized, "GET", "https://"+f.IP("m1")+":2376/services", "", "Authorization", basic)
		f.Prints("m1", "access log", "second factor set up")
		f.Prints("m1", "access ls", "password and code")
		for _, command := range []string{"access ls --format json", "access log"} {
			if out := f.Do("m1", command); strings.Contains(out, secret) || strings.Contains(out, advice) {
				t.Errorf("%s prints %s", command, out)
			}
		}

		// A token does not remove it, not even with a new password. The password and a code do.
		admin := apiclient.OnNetwork(f, "m1", token)
		admin.Expect(http.StatusForbidden, "POST", "/skep/access/alice/remove-second-factor", "")
		for _, password := range []string{"", alicesPassword} {
			if err := f.Call("m1", "POST", "/skep/access/alice/password", map[string]string{"Password": password}, nil); err != nil {
				t.Fatal(err)
			}
		}
		b = browser.New(f, "m1")
		b.Open(dashboardOf(f, "m1") + "sign-in/second-factor")
		beginSecondFactor(b)
		b.Lacks(secret)
		enterCode(b, code, "Remove the second factor")
		b.Sees("the code is wrong")
		enterCode(b, nextCode(f, secret), "Remove the second factor")
		b.Follow("Set up a new second factor")
		secret = beginSecondFactor(b)
		enterCode(b, nextCode(f, secret), "Set up")

		// The daemon's socket recovers the access.
		afterPassword(f, dashboardOf(f, "m1")).Sees("Enter the code")
		f.Says(advice, "m1", "access password --remove-second-factor alice")
		afterPassword(f, dashboardOf(f, "m1")).Sees("Stacks", advice)
	})
}
