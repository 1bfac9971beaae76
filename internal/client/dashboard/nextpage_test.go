package dashboard

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
)

// anyProvider is an OpenID provider that admits everyone at once.
type anyProvider struct{ oneToken }

func (anyProvider) ProviderURL(http.ResponseWriter, *http.Request, string, url.Values) (string, error) {
	return callbackPath, nil
}

func (anyProvider) ProviderService(*http.Request) url.Values { return nil }

func (anyProvider) SignInByProvider(http.ResponseWriter, *http.Request, string) error { return nil }

// withoutSession returns a handler that accepts no request.
func withoutSession() *Handler {
	return New(Config{
		Authenticate: func(*http.Request) (Session, error) {
			return Session{}, errdefs.ErrUnauthenticated.WithMessage("send a client certificate")
		},
		Sessions: anyProvider{oneToken{token: "t"}}, Log: slog.New(slog.DiscardHandler),
	})
}

func TestASignInLeadsOnlyToPagesOfTheDashboard(t *testing.T) {
	h := withoutSession()
	for next, want := range map[string]string{
		"/ui/services?q=a+b": "/ui/services?q=a+b", "https://other.example/ui/nodes": "/ui/nodes",
		"//other.example": Path, `/ui/../\other.example`: Path, "/version": Path, callbackPath: Path, "%": Path,
	} {
		query := "?" + url.Values{"next": {next}}.Encode()
		r := httptest.NewRequest("POST", signInPath+query, strings.NewReader("token=t"))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		byToken := httptest.NewRecorder()
		h.ServeHTTP(byToken, r)

		toProvider, byProvider := httptest.NewRecorder(), httptest.NewRecorder()
		h.ServeHTTP(toProvider, httptest.NewRequest("GET", providerPath+query, nil))
		r = httptest.NewRequest("GET", callbackPath, nil)
		for _, c := range toProvider.Result().Cookies() {
			r.AddCookie(c)
		}
		h.ServeHTTP(byProvider, r)

		if a, b := byToken.Header().Get("Location"), byProvider.Header().Get("Location"); a != want || b != want {
			t.Errorf("%s leads to %s with a token and to %s with the provider, want %s", next, a, b, want)
		}
	}
}

func TestAScriptLearnsWhereToSignInAgain(t *testing.T) {
	r, w := httptest.NewRequest("POST", "/ui/access/add", nil), httptest.NewRecorder()
	r.Header.Set(headerPart, "1")
	withoutSession().ServeHTTP(w, r)

	contains(t, w.Body.String(), "your session has ended")
	if got := w.Header().Get("Skep-Sign-In"); got != signInPath {
		t.Errorf("the link leads to %q", got)
	}
}
