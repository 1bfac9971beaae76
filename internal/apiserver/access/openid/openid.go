// Package openid asks an OpenID Connect provider for the name and the groups of a user. It uses the authorization
// code flow with PKCE.
package openid

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Limits of each request to a provider.
const (
	requestTimeout = 15 * time.Second
	maxResponse    = 1 << 20
)

// Provider is a provider whose endpoints are known.
type Provider struct {
	settings   *cluster.OIDC
	client     *http.Client
	endpoints  *oidc.Provider
	discovered time.Time
	styles     []oauth2.AuthStyle // in which the token endpoint may want the client's secret
}

// Discover validates the settings of a provider and asks it for its endpoints.
func Discover(ctx context.Context, settings *cluster.OIDC) (*Provider, error) {
	if err := settings.Validate(); err != nil {
		return nil, err
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if settings.CA != "" {
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM([]byte(settings.CA)) {
			return nil, errs.Invalidf("the CA of the OpenID provider is not a certificate in PEM format")
		}
	}
	client := &http.Client{Timeout: requestTimeout, Transport: limitedTransport{&http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf, DisableKeepAlives: true, MaxResponseHeaderBytes: maxResponse,
	}}}
	endpoints, err := oidc.NewProvider(oidc.ClientContext(ctx, client), settings.Issuer)
	if err != nil {
		return nil, errs.Unavailablef("OpenID provider %s: %.500s", settings.Issuer, err)
	}
	var metadata struct {
		Methods []string `json:"token_endpoint_auth_methods_supported"`
	}
	_ = endpoints.Claims(&metadata) // without a list, both styles are tried
	return &Provider{settings, client, endpoints, time.Now(), authStyles(metadata.Methods, settings.ClientSecret)}, nil
}

// authStyles returns the styles to try, in order. A provider that has both may still allow a client only one.
func authStyles(methods []string, secret string) []oauth2.AuthStyle {
	basic, post := slices.Contains(methods, "client_secret_basic"), slices.Contains(methods, "client_secret_post")
	switch {
	case secret == "" || post && !basic:
		return []oauth2.AuthStyle{oauth2.AuthStyleInParams}
	case basic && !post:
		return []oauth2.AuthStyle{oauth2.AuthStyleInHeader}
	}
	return []oauth2.AuthStyle{oauth2.AuthStyleInHeader, oauth2.AuthStyleInParams}
}

// Cache remembers the last provider for a minute, so that clients that are not signed in cannot flood it with
// requests. The zero value is ready to use.
type Cache struct{ last atomic.Pointer[Provider] }

// Get returns the provider with these settings.
func (c *Cache) Get(ctx context.Context, settings *cluster.OIDC) (*Provider, error) {
	if p := c.last.Load(); p != nil && p.settings.ID == settings.ID && time.Since(p.discovered) < time.Minute {
		return p, nil
	}
	p, err := Discover(ctx, settings)
	if err == nil {
		c.last.Store(p)
	}
	return p, err
}

// limitedTransport is a transport that limits the size of responses.
type limitedTransport struct{ http.RoundTripper }

func (l limitedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(r)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	}
	return resp, err
}

// Attempt has the random values that bind the answer of a provider to the browser that was sent to it.
type Attempt struct{ State, Nonce, Verifier string }

// NewAttempt returns new random values.
func NewAttempt() Attempt { return Attempt{rand.Text(), rand.Text(), oauth2.GenerateVerifier()} }

func (p *Provider) oauth(redirect string) *oauth2.Config {
	return &oauth2.Config{
		ClientID: p.settings.ClientID, ClientSecret: p.settings.ClientSecret, Endpoint: p.endpoints.Endpoint(),
		RedirectURL: redirect, Scopes: append([]string{oidc.ScopeOpenID}, p.settings.Scopes...),
	}
}

// URL returns the page of the provider at which a user signs in. It then sends the browser to redirect.
func (p *Provider) URL(a Attempt, redirect string) string {
	return p.oauth(redirect).AuthCodeURL(a.State, oidc.Nonce(a.Nonce), oauth2.S256ChallengeOption(a.Verifier))
}

// User is what a provider says about a user.
type User struct {
	Subject string // its permanent id
	Name    string
	Email   string // empty unless the provider has verified it
	Groups  []string
}

// User returns the user for the query with which the provider has sent a browser to redirect.
func (p *Provider) User(ctx context.Context, a Attempt, redirect string, query url.Values) (User, error) {
	if a.State == "" || query.Get("state") != a.State {
		return User{}, errs.Deniedf("this sign-in has expired, or it began in another browser: try again")
	}
	if code := query.Get("error"); code != "" {
		return User{}, errs.Deniedf("the OpenID provider has refused the sign-in: %.300s", cmp.Or(query.Get("error_description"), code))
	}
	ctx = oidc.ClientContext(ctx, p.client)
	token, err := p.exchange(ctx, a, redirect, query.Get("code"))
	if err != nil {
		return User{}, errs.Deniedf("the OpenID provider has issued no token: %.300s", err)
	}
	raw, _ := token.Extra("id_token").(string)
	id, err := p.endpoints.VerifierContext(ctx, &oidc.Config{ClientID: p.settings.ClientID}).Verify(ctx, raw)
	if err != nil {
		return User{}, errs.Deniedf("the ID token of the OpenID provider: %.300s", err)
	}
	if id.Nonce != a.Nonce {
		return User{}, errs.Deniedf("the ID token of the OpenID provider is for another sign-in")
	}
	var c claims
	if err := id.Claims(&c); err != nil {
		return User{}, errs.Deniedf("the ID token of the OpenID provider: %.300s", err)
	}
	if err := p.addUserInfo(ctx, token, id.Subject, c); err != nil {
		return User{}, errs.Unavailablef("the userinfo of the OpenID provider: %.300s", err)
	}
	groups, err := c.groups(p.settings.GroupsClaim)
	return User{id.Subject, cmp.Or(c.text("preferred_username"), c.text("email"), id.Subject), c.verifiedEmail(), groups}, err
}

// exchange asks for the tokens of a code. It tries another style only after the provider has refused the client,
// because any other error has used up the code.
func (p *Provider) exchange(ctx context.Context, a Attempt, redirect, code string) (*oauth2.Token, error) {
	conf := p.oauth(redirect)
	var firstErr error
	for _, conf.Endpoint.AuthStyle = range p.styles {
		token, err := conf.Exchange(ctx, code, oauth2.VerifierOption(a.Verifier))
		e, answered := errors.AsType[*oauth2.RetrieveError](err)
		if !answered || e.Response.StatusCode != http.StatusUnauthorized && !slices.Contains(clientErrors, e.ErrorCode) {
			return token, err
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return nil, firstErr
}

// clientErrors are the errors of RFC 6749 with which providers refuse the style of a secret.
var clientErrors = []string{"invalid_client", "unauthorized_client", "invalid_request"}

// addUserInfo adds what the claims of an ID token lack. Many providers put groups, names and email_verified only into
// the answer of their userinfo endpoint.
func (p *Provider) addUserInfo(ctx context.Context, token *oauth2.Token, subject string, c claims) error {
	hasGroups, lacksVerified := c.list(p.settings.GroupsClaim) != nil, c["email_verified"] == nil
	if hasGroups && !lacksVerified || p.endpoints.UserInfoEndpoint() == "" { // nothing is missing, or nothing to ask
		return nil
	}
	var userInfo claims
	info, err := p.endpoints.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err == nil && info.Subject == subject {
		err = info.Claims(&userInfo)
	}
	// The failure matters only if the groups depend on the answer: the token lacks them, or the email address serves
	// as the group and must be verified.
	if err != nil && (!hasGroups || p.settings.GroupsClaim == "email") {
		return err
	}
	// An address and its email_verified must come from the same source.
	if email := userInfo.text("email"); email != "" && (lacksVerified || email != c.text("email")) {
		c["email"], c["email_verified"] = email, userInfo["email_verified"]
	} else if lacksVerified {
		c["email_verified"] = userInfo["email_verified"]
	}
	if !hasGroups {
		delete(userInfo, "email")
		delete(userInfo, "email_verified")
		maps.Copy(c, userInfo)
	}
	return nil
}

type claims map[string]any

func (c claims) text(name string) string {
	s, _ := c[name].(string)
	return s
}

// verifiedEmail returns the address if the provider has verified it. Cognito sends email_verified as a string.
func (c claims) verifiedEmail() string {
	if c["email_verified"] != true && c.text("email_verified") != "true" {
		return ""
	}
	return c.text("email")
}

// groups returns the groups in a claim.
func (c claims) groups(name string) ([]string, error) {
	if name == "email" && c.verifiedEmail() == "" {
		return nil, errs.Deniedf("the OpenID provider has not verified the address %.100s", c.text("email"))
	}
	groups := c.list(name)
	// The provider sends a reference (a distributed claim) in place of the groups, as Entra does above 200 groups.
	if groups == nil && c.list("_claim_names."+name) != nil {
		return nil, errs.Deniedf("the OpenID provider has left out the groups, probably because they are too many: let it send only those of this application")
	}
	return groups, nil
}

// list returns a claim that is a string or a list of strings. If no claim has the name, its dots select members of
// objects, as in Keycloak's realm_access.roles.
func (c claims) list(name string) (all []string) {
	switch v := c[name].(type) {
	case string:
		return []string{v}
	case []any:
		for _, item := range v {
			if s, ok := item.(string); ok {
				all = append(all, s)
			}
		}
		return all
	}
	first, rest, _ := strings.Cut(name, ".")
	if inner, ok := c[first].(map[string]any); ok {
		return claims(inner).list(rest)
	}
	return nil
}
