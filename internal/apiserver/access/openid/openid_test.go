package openid

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"

	"github.com/skep-dev/skep/internal/cluster"
)

// TestOnlyTokensOfThisSignInAreAccepted has a provider that sends what real ones do not. TestDashboardSignIn in
// test/hosts uses a real one.
func TestOnlyTokensOfThisSignInAreAccepted(t *testing.T) {
	newKey := func() *rsa.PrivateKey {
		key, err := rsa.GenerateKey(rand.Reader, 2048)
		if err != nil {
			t.Fatal(err)
		}
		return key
	}
	key, otherKey := newKey(), newKey()
	discovery := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "k", Algorithm: oidc.RS256}}}
	tokens := make(chan string, 1)
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/token" {
			discovery.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token":"a","id_token":%q}`, <-tokens)
	}))
	defer srv.Close()
	discovery.SetIssuer(srv.URL)

	settings := &cluster.OIDC{Issuer: srv.URL, ClientID: "skep", GroupsClaim: "realm_access.roles"}
	if _, err := Discover(t.Context(), settings); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("a provider with an unknown CA: %v", err)
	}
	settings.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw}))
	p, err := Discover(t.Context(), settings)
	if err != nil {
		t.Fatal(err)
	}
	a := NewAttempt()
	signIn := func(a Attempt, state string, key *rsa.PrivateKey, changed claims) (User, error) {
		all := claims{
			"iss": srv.URL, "aud": "skep", "sub": "17", "exp": time.Now().Add(time.Hour).Unix(), "nonce": a.Nonce,
			"email": "user@example.com", "realm_access": claims{"roles": []string{"shop", "staff"}},
		}
		maps.Copy(all, changed)
		raw, err := json.Marshal(all)
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-tokens: // the last sign-in failed before it asked for one
		default:
		}
		tokens <- oidctest.SignIDToken(key, "k", oidc.RS256, string(raw))
		return p.User(t.Context(), a, "https://swarm.example/", url.Values{"state": {state}, "code": {"c"}})
	}
	if u, err := signIn(a, a.State, key, nil); err != nil || u.Name != "user@example.com" || !slices.Equal(u.Groups, []string{"shop", "staff"}) {
		t.Fatalf("%+v, %v", u, err)
	}
	for words, try := range map[string]func() (User, error){
		"another browser":    func() (User, error) { return signIn(a, "other", key, nil) },
		"has expired":        func() (User, error) { return signIn(Attempt{}, "", key, nil) },
		"signature":          func() (User, error) { return signIn(a, a.State, otherKey, nil) },
		"another sign-in":    func() (User, error) { return signIn(a, a.State, key, claims{"nonce": "other"}) },
		"audience":           func() (User, error) { return signIn(a, a.State, key, claims{"aud": "other"}) },
		"different provider": func() (User, error) { return signIn(a, a.State, key, claims{"iss": "https://other.example"}) },
		"token is expired":   func() (User, error) { return signIn(a, a.State, key, claims{"exp": 1}) },
	} {
		if u, err := try(); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("want %q, got %+v, %v", words, u, err)
		}
	}
}

func TestGroupsThatCannotBeTrustedAreAnError(t *testing.T) {
	if got, err := (claims{"email": "a@example.com", "email_verified": true}).groups("email"); err != nil || len(got) != 1 {
		t.Errorf("a verified address: %q, %v", got, err)
	}
	for name, c := range map[string]claims{"email": {"email": "a@example.com"}, "groups": {"_claim_names": map[string]any{"groups": "src1"}}} {
		if got, err := c.groups(name); err == nil {
			t.Errorf("%v: %q", c, got)
		}
	}
}
