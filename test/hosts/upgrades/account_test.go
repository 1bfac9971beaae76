//go:build root

package upgrades

import (
	"regexp"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// storeAccount gives a user a second factor, and signs out one of two sessions. It returns a check for after the
// upgrade.
func storeAccount(f *fleet.Fleet) (check func()) {
	const name, password = "alice", "the password"
	page := "https://" + f.IP("m2") + ":2376/ui/"

	f.Do("m1", "access create --role admin --no-context -q "+name)
	err := f.Call("m1", "POST", "/skep/access/"+name+"/password", map[string]string{"Password": password}, nil)
	if err != nil {
		f.T.Fatal(err)
	}

	// A code works once, so the second sign-in uses that of the next time step.
	enterCode := func(b *browser.Browser, secret string, ahead time.Duration, button string) {
		code, err := totp.GenerateCode(secret, time.Now().Add(ahead))
		if err != nil {
			f.T.Fatal(err)
		}
		b.Fill("Code", code)
		b.Press(button)
	}
	afterPassword := func(path, button string) *browser.Browser {
		b := browser.New(f, "m2")
		b.Open(page + path)
		b.Fill("Name", name, "Password", password)
		b.Press(button)
		return b
	}

	signedIn := afterPassword("sign-in/second-factor", "Continue")
	secret := regexp.MustCompile(`\b[A-Z2-7]{32}\b`).FindString(signedIn.Text())
	enterCode(signedIn, secret, 0, "Set up")
	signedIn.Follow("Open the dashboard")

	leaving, ended := afterPassword("", "Sign in"), browser.New(f, "m2")
	enterCode(leaving, secret, 30*time.Second, "Sign in")
	ended.Client.Jar.SetCookies(leaving.URL, leaving.Client.Jar.Cookies(leaving.URL))
	ended.Open(page)
	ended.Sees("Stacks")
	leaving.Post("/ui/sign-out", nil)
	usedUntil := time.Now().Add(time.Minute)

	return func() {
		signedIn.Open(page)
		signedIn.Sees("Stacks")
		ended.Load(page)
		ended.Sees("Use a token")

		time.Sleep(time.Until(usedUntil))
		next := afterPassword("", "Sign in")
		enterCode(next, secret, 0, "Sign in")
		next.Sees("Stacks")
	}
}
