package openid

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"

	"github.com/skep-dev/skep/internal/cluster"
)

// quirks describe a provider whose ID tokens have an address without email_verified.
type quirks struct {
	methods  []string // that it lists
	inHeader bool     // it wants the secret there
	used     bool     // it refuses the code
	userinfo string
}

// signIn returns the user, and the number of requests for a token.
func (q quirks) signIn(t *testing.T, key *rsa.PrivateKey) (User, int32, error) {
	keys, a := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "k", Algorithm: oidc.RS256}}}, NewAttempt()
	var asked atomic.Int32
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		issuer := "https://" + r.Host
		switch r.URL.Path {
		case "/keys":
			keys.ServeHTTP(w, r)
		case "/userinfo":
			fmt.Fprint(w, q.userinfo)
		case "/token":
			asked.Add(1)
			if _, _, inHeader := r.BasicAuth(); inHeader != q.inHeader {
				http.Error(w, "", http.StatusUnauthorized)
			} else if q.used {
				w.WriteHeader(http.StatusBadRequest)
				fmt.Fprint(w, `{"error":"invalid_grant"}`)
			} else {
				all := fmt.Sprintf(`{"iss":%q,"aud":"skep","sub":"17","exp":%d,"nonce":%q,"email":"a@a.test"}`, issuer, time.Now().Add(time.Hour).Unix(), a.Nonce)
				fmt.Fprintf(w, `{"access_token":"a","id_token":%q}`, oidctest.SignIDToken(key, "k", oidc.RS256, all))
			}
		default:
			json.NewEncoder(w).Encode(claims{
				"issuer": issuer, "jwks_uri": issuer + "/keys", "token_endpoint": issuer + "/token", "userinfo_endpoint": issuer + "/userinfo",
				"token_endpoint_auth_methods_supported": q.methods,
			})
		}
	}))
	defer srv.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw})
	p, err := Discover(t.Context(), &cluster.OIDC{Issuer: srv.URL, ClientID: "skep", ClientSecret: "secret", GroupsClaim: "email", CA: string(ca)})
	if err != nil {
		t.Fatal(err)
	}
	u, err := p.User(t.Context(), a, "https://swarm.example/", url.Values{"state": {a.State}, "code": {"c"}})
	return u, asked.Load(), err
}

func TestProvidersDifferInSecretsAndAddresses(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	const verified = `{"sub":"17","email":"a@a.test","email_verified":true}`
	both := []string{"client_secret_basic", "client_secret_post"}
	for _, c := range []struct {
		quirks
		want     string
		requests int32
	}{
		{quirks{both, true, false, verified}, "[a@a.test]", 1},
		{quirks{both[1:], false, false, verified}, "[a@a.test]", 1},
		{quirks{both, false, false, verified}, "[a@a.test]", 2},
		{quirks{both, true, true, verified}, "invalid_grant", 1},
		{quirks{both, false, true, verified}, "invalid_grant", 2},
		{quirks{both, true, false, `{"sub":"17","email":"b@a.test","email_verified":"true"}`}, "[b@a.test]", 1},
		{quirks{both, true, false, `{"sub":"17","email":"a@a.test"}`}, "has not verified", 1},
		{quirks{both, true, false, strings.Replace(verified, "17", "18", 1)}, "has not verified", 1},
	} {
		if u, requests, err := c.signIn(t, key); !strings.Contains(fmt.Sprint(u.Groups, err), c.want) || requests != c.requests {
			t.Errorf("%+v: %+v, %v after %d requests", c, u, err, requests)
		}
	}
}
