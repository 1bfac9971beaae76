package scenarios

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// copyOf returns a browser that has the cookies of another one's page, and has opened a page with them.
func copyOf(f *fleet.Fleet, b *browser.Browser, page string) *browser.Browser {
	to, err := url.Parse(page)
	if err != nil {
		f.T.Fatal(err)
	}

	thief := browser.New(f, "m1")
	thief.Client.Jar.SetCookies(to, b.Client.Jar.Cookies(b.URL))
	thief.Open(page)

	return thief
}

func TestSigningOutEndsTheSessionOnAllManagers(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		serveAlice(f)
		f.Do("m1", "run -d --name box busybox sleep 1d")
		b, other := afterPassword(f, dashboardOf(f, "m2")), afterPassword(f, dashboardOf(f, "m2"))
		thief := copyOf(f, b, dashboardOf(f, "m1"))
		thief.Sees("Stacks")
		terminal := openTerminal(f, thief.URL.Host, thief.URL.Host, thief.Client.Jar, &tls.Config{InsecureSkipVerify: true})

		b.Post("/ui/sign-out", nil)
		b.WantStatus(http.StatusOK)
		if _, err := io.Copy(io.Discard, terminal); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the terminal stays open")
		}
		thief.Load("")
		thief.Sees("Use a token")
		other.Load("")
		other.Sees("Stacks")
		f.Prints("m1", "access log", "POST /ui/sign-out: 303")

		// The same holds for the login of a service.
		b, other = afterPassword(f, alicesWiki), afterPassword(f, alicesWiki)
		thief = copyOf(f, b, alicesWiki)
		thief.Sees("X-Skep-User: alice")
		b.Open("/.skep/sign-out")
		request(f, thief.Client, http.StatusUnauthorized, "GET", alicesWiki, "")
		request(f, other.Client, http.StatusOK, "GET", alicesWiki, "")
	})
}

func TestOtherHostsCannotSetTheCookiesOfTheDashboard(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		serveAlice(f)
		b := browser.New(f, "m1")
		b.Client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

		// A sibling host can set cookies only without the prefix.
		form := url.Values{"name": {"alice"}, "password": {alicesPassword}}.Encode()
		const planted = "skep-session=other; skep-token=THETOKENOFANOTHERHOSTNAME22"
		signedIn := request(f, b.Client, http.StatusSeeOther, "POST", dashboardOf(f, "m1")+"sign-in", form,
			"Content-Type", "application/x-www-form-urlencoded")
		page := request(f, b.Client, http.StatusOK, "GET", dashboardOf(f, "m1")+"stacks", "", "Cookie", planted)

		cookies := append(signedIn.Cookies(), page.Cookies()...)
		for _, c := range cookies {
			isAccepted := c.Secure && c.Path == "/" && c.Domain == ""
			if !strings.HasPrefix(c.Name, "__Host-") || !isAccepted {
				t.Errorf("the dashboard sets %s", c)
			}
		}
		if len(cookies) != 3 {
			t.Errorf("want cookies for the browser, the session and the token: %v", cookies)
		}
	})
}
