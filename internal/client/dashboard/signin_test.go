package dashboard

import (
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
)

// oneToken accepts one token. It has no passwords and no provider.
type oneToken struct {
	Sessions
	token string
}

func (oneToken) Provider() string { return "" }

func (t oneToken) SignInByToken(w http.ResponseWriter, _ *http.Request, token string) error {
	if token != t.token {
		return errdefs.ErrUnauthenticated
	}
	http.SetCookie(w, &http.Cookie{Name: "in", Value: "yes", Path: "/"})
	return nil
}

func (oneToken) SignOut(w http.ResponseWriter, _ *http.Request) error {
	http.SetCookie(w, &http.Cookie{Name: "in", Path: "/", MaxAge: -1})
	return nil
}

func TestSignIn(t *testing.T) {
	api, err := client.New(client.WithHost("tcp://127.0.0.1:1"), client.WithAPIVersion("1.52"))
	if err != nil {
		t.Fatal(err)
	}
	b := browse(t, New(Config{
		Authenticate: func(r *http.Request) (Session, error) {
			if c, err := r.Cookie("in"); err != nil || c.Value != "yes" {
				return Session{}, errdefs.ErrUnauthenticated
			}
			return Session{API: api}, nil
		},
		Sessions: oneToken{token: "open sesame"}, Compose: reader.Read, Log: slog.New(slog.DiscardHandler),
	}))
	post := func(path, origin string, form url.Values) *http.Response {
		t.Helper()
		req, err := http.NewRequest("POST", b.url+path, strings.NewReader(form.Encode()))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		if origin != "" {
			req.Header.Set("Origin", origin)
		}
		r, err := b.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		return r
	}
	if code, _ := b.get("/ui/services"); code != http.StatusSeeOther {
		t.Errorf("without a session: status %d", code)
	}
	if code, page := b.get(signInPath); code != http.StatusOK {
		t.Errorf("the form: status %d", code)
	} else {
		contains(t, page, `name="token"`, "skep access create")
	}
	if r := post(signInPath, "", url.Values{"token": {"open barley"}}); r.StatusCode != http.StatusUnauthorized {
		t.Errorf("a wrong token: %s", r.Status)
	}
	if r := post(signInPath, "https://other.example", url.Values{"token": {"open sesame"}}); r.StatusCode == http.StatusSeeOther {
		t.Errorf("from another site: %s", r.Status)
	}
	if r := post(signInPath, "", url.Values{"token": {" open sesame\n"}}); r.StatusCode != http.StatusSeeOther || r.Header.Get("Location") != Path {
		t.Errorf("the token: %s to %s", r.Status, r.Header.Get("Location"))
	}
	if code, _ := b.get("/ui/"); code != http.StatusFound {
		t.Errorf("signed in: status %d", code)
	}
	if r := post(signOutPath, "", nil); r.StatusCode != http.StatusSeeOther {
		t.Errorf("signing out: %s", r.Status)
	}
	if code, _ := b.get("/ui/services"); code != http.StatusSeeOther {
		t.Errorf("signed out: status %d", code)
	}
	stream, _ := http.NewRequest(http.MethodGet, b.url+"/ui/services", nil)
	stream.Header.Set("Accept", "text/event-stream")
	if code, _ := b.read(b.Do(stream)); code != http.StatusUnauthorized {
		t.Errorf("the stream of a page that was left open: status %d", code)
	}
}
