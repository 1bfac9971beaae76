// Package authz calls authorization plugins by Docker's protocol: before each request, with its JSON body whatever
// its size, and before each answer.
package authz

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"mime"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
)

// Kind is what such plugins implement.
const Kind = "authz"

// callTimeout is how long a plugin may take. While it does not answer, no request is allowed.
const callTimeout = 30 * time.Second

// Plugins are the authorization plugins of the daemon.
type Plugins struct {
	// Names returns the plugins, which are called in this order.
	Names func() []string
	// Call calls a method of a plugin; see plugins.Registry.Ask.
	Call func(ctx context.Context, name, kind, method string, within time.Duration, in, out any) error
}

// Exchange is what a plugin learns about a request and its answer.
type Exchange struct {
	User                    string `json:",omitempty"`
	UserAuthNMethod         string `json:",omitempty"`
	RequestMethod           string
	RequestURI              string `json:"RequestUri"`
	RequestBody             []byte `json:",omitempty"`
	RequestHeaders          map[string]string
	RequestPeerCertificates [][]byte          `json:",omitempty"` // PEM
	ResponseStatusCode      int               `json:",omitempty"`
	ResponseBody            []byte            `json:",omitempty"`
	ResponseHeaders         map[string]string `json:",omitempty"`
}

// New describes a request without its body. user is the name of the client if the connection has authenticated it.
func New(r *http.Request, user, method string) *Exchange {
	x := &Exchange{User: user, UserAuthNMethod: method, RequestMethod: r.Method, RequestURI: r.RequestURI, RequestHeaders: headers(r.Header)}
	if r.TLS != nil {
		for _, c := range r.TLS.PeerCertificates {
			x.RequestPeerCertificates = append(x.RequestPeerCertificates, certificate(c))
		}
	}
	return x
}

func certificate(c *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
}

// headers returns the headers of a message without credentials.
func headers(h http.Header) map[string]string {
	out := map[string]string{}
	for key, values := range h {
		switch strings.ToLower(key) {
		case "authorization", "cookie", "set-cookie", "x-registry-config", "x-registry-auth":
			continue
		}
		for _, v := range values {
			out[key] = v
		}
	}
	return out
}

// SendsRequestBody reports whether plugins get the body of a request: JSON, unless it has a password or the secret
// of an OpenID client.
func SendsRequestBody(path string, h http.Header) bool {
	password := strings.HasPrefix(path, accessPath) && strings.HasSuffix(path, "/password")
	return isJSON(h) && path != "/auth" && path != accessPath+"oidc" && !password
}

// SendsResponseBody reports whether plugins get the body of a response: JSON, unless it may have a token.
func SendsResponseBody(path string, h http.Header) bool {
	return isJSON(h) && path != "/auth" && !strings.HasPrefix(path, accessPath)
}

const accessPath = "/skep/access/"

func isJSON(h http.Header) bool {
	t, _, err := mime.ParseMediaType(h.Get("Content-Type"))
	return err == nil && t == "application/json"
}

// Request asks all plugins whether a request is allowed.
func (p *Plugins) Request(ctx context.Context, x *Exchange) error {
	return p.ask(ctx, "AuthZPlugin.AuthZReq", x)
}

// Response asks all plugins whether an answer may be sent.
func (p *Plugins) Response(ctx context.Context, x *Exchange, status int, h http.Header, body []byte) error {
	x.ResponseStatusCode, x.ResponseHeaders, x.ResponseBody = status, headers(h), body
	return p.ask(ctx, "AuthZPlugin.AuthZRes", x)
}

func (p *Plugins) ask(ctx context.Context, method string, x *Exchange) error {
	for _, name := range p.Names() {
		var verdict struct {
			Allow bool
			Msg   string
		}
		if err := p.Call(ctx, name, Kind, method, callTimeout, x, &verdict); err != nil {
			return fmt.Errorf("plugin %s failed with error: %w", name, err)
		}
		if !verdict.Allow {
			return errs.Deniedf("authorization denied by plugin %s: %s", name, verdict.Msg)
		}
	}
	return nil
}
