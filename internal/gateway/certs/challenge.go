package certs

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/specs/labels"
)

const challengePath = "/.well-known/acme-challenge/"

// validToken matches base64url of at least the 128 bits that RFC 8555 requires.
var validToken = regexp.MustCompile(`^[A-Za-z0-9_-]{22,256}$`)

// challenge is the file that answers an HTTP-01 request.
type challenge struct {
	Token            string `json:"token"`
	KeyAuthorization string `json:"keyAuthorization"`

	seen time.Time
}

// HandleChallenge answers the HTTP-01 challenge of an order that any node has placed, and reports whether it
// wrote a response. Other tokens are left to the caller, because a service may run its own ACME client.
func (m *Manager) HandleChallenge(w http.ResponseWriter, r *http.Request) bool {
	token, ok := strings.CutPrefix(r.URL.Path, challengePath)
	if !ok || r.Method != http.MethodGet || !validToken.MatchString(token) {
		return false
	}
	name := r.Host
	if host, _, err := net.SplitHostPort(name); err == nil {
		name = host
	}
	name = nameOf(strings.ToLower(strings.TrimSuffix(name, ".")))
	if !labels.ValidSiteHost(name) {
		return false
	}
	response := m.mirror.keyAuthorization(name, token)
	if response == "" {
		// The request can arrive before this node has learned of the challenge, or even of the name.
		ctx, cancel := context.WithTimeout(r.Context(), m.timing.challenge)
		defer cancel()
		_ = m.mirror.refresh(ctx) // it fails only when ctx ends, and the challenge may have arrived even then
		if response = m.mirror.keyAuthorization(name, token); response == "" {
			return false
		}
	}
	w.Header().Set("Content-Type", "text/plain")
	_, _ = io.WriteString(w, response)
	return true
}

// nameOf returns the managed name for an identifier of ACME, in which an IPv6 address has no brackets.
func nameOf(identifier string) string {
	if addr, err := netip.ParseAddr(identifier); err == nil {
		return labels.AddrHost(addr)
	}

	return identifier
}
