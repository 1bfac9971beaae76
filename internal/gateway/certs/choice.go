package certs

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/specs/labels"
)

var errPending = errors.New("the certificate has not been issued yet")

// GetCertificate implements tls.Config.GetCertificate from memory. A client that sends no name, or one that has no
// certificate yet, gets a placeholder: load balancers and CAs that follow a redirect accept any. An unknown name fails
// the handshake.
func (m *Manager) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := strings.ToLower(strings.TrimSuffix(hello.ServerName, "."))
	if name == "" {
		if name = m.addressOf(hello.Conn); name == "" {
			return m.placeholder()
		}
	}
	cert, err := m.certificate(name, hello)
	if errors.Is(err, errPending) {
		cert, err = m.await(name, hello)
	}
	if _, unknown := errors.AsType[unknownName](err); err != nil && !unknown {
		return m.placeholder()
	}
	return cert, err
}

// unknownName is the error for a name that the gateway does not serve with TLS.
type unknownName struct{ error }

// addressOf returns the managed IP address that a client without SNI has probably dialled, or "" if none is managed.
// It is the connection's local address if that is managed. Otherwise, as behind NAT, it is the first managed address.
func (m *Manager) addressOf(conn net.Conn) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if len(m.addresses) == 0 {
		return ""
	}
	if conn != nil {
		local, _ := netip.ParseAddrPort(conn.LocalAddr().String())
		if name := labels.AddrHost(local.Addr()); m.names[name] != "" {
			return name
		}
	}
	return m.addresses[0]
}

// await waits some seconds for the first certificate of a name. It gives up sooner once the CA validates the name,
// because the handshake may be the CA's own.
func (m *Manager) await(name string, hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	ctx, cancel := context.WithTimeout(cmp.Or(hello.Context(), context.Background()), m.timing.handshake)
	defer cancel()
	for {
		changed := m.changed.next()
		cert, err := m.certificate(name, hello)
		if !errors.Is(err, errPending) {
			return cert, err
		}
		var validating <-chan time.Time
		if since := m.mirror.challengeTime(name); !since.IsZero() {
			validating = time.After(time.Until(since.Add(m.timing.validation)))
		}
		select {
		case <-changed:
		case <-validating:
			return nil, err
		case <-ctx.Done():
			return nil, err
		}
	}
}

// certificate returns the certificate to serve for a name, or why there is none.
func (m *Manager) certificate(name string, hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	m.mu.RLock()
	own := m.own
	m.mu.RUnlock()
	now := time.Now()
	secret := own.find(name, hello, now)
	if secret != nil && !secret.expired(now) {
		return &secret.Certificate, nil
	}
	h, managed := m.host(name, now)
	if managed && h.cert != nil && !h.cert.expired(now) {
		return &h.cert.Certificate, nil
	}
	exact, wildcards := m.mirror.stored(name)
	// Fall back to a certificate of another CA. A name that is not managed gets only an imported one or a wildcard.
	c := latest(now, slices.Concat(exact, wildcards), func(c *certificate) bool {
		return c.authority != certstatus.SourceLocal && (managed || c.authority == certstatus.Imported || slices.Contains(wildcards, c))
	})
	// A managed name then falls back to a certificate of the local CA, or to its own expired one, so that a change of
	// the CA interrupts nothing.
	if c = cmp.Or(c, secret); managed {
		c = cmp.Or(c, latest(now, exact, func(*certificate) bool { return true }), h.cert)
	}
	switch {
	case c != nil:
		return &c.Certificate, nil
	case !managed:
		return nil, unknownName{errs.NotFoundf("host %q: no service has this name with TLS", name)}
	case h.obstacle() != "":
		return nil, fmt.Errorf("host %q: %s", name, h.obstacle())
	case h.statusApplies() && h.status.Error != "":
		return nil, fmt.Errorf("host %q: %s", name, h.status.Error)
	}
	return nil, fmt.Errorf("host %q: %w", name, errPending)
}

// latest returns the certificate that expires last among those that are valid and accepted, or nil.
func latest(now time.Time, certs []*certificate, accept func(*certificate) bool) (best *certificate) {
	for _, c := range certs {
		if !c.expired(now) && accept(c) && (best == nil || c.Leaf.NotAfter.After(best.Leaf.NotAfter)) {
			best = c
		}
	}
	return best
}

// wildcardOf returns the wildcard that covers a name, or "".
func wildcardOf(name string) string {
	if first, parent, ok := strings.Cut(name, "."); ok && first != "*" {
		return "*." + parent
	}
	return ""
}

// host returns what is known about a name, and whether the name is managed.
func (m *Manager) host(name string, now time.Time) (host, bool) {
	m.mu.RLock()
	own, source, wildcardSource := m.own, m.names[name], m.names[wildcardOf(name)]
	m.mu.RUnlock()
	h := host{name: name, source: certstatus.SourceLocal, authority: m.authorityID(source)}
	if source == labels.TLSACME {
		h.source, h.directory = certstatus.SourceACME, m.directory
		h.publicOnly = m.acme != nil && m.acme.public && !publicAddress(name)
	}
	m.mirror.fill(&h)
	exact, wildcards := m.mirror.stored(name)
	h.substitute(exact, wildcards, wildcardSource == labels.TLSACME, now)
	if c := own.find(name, nil, now); c != nil && (!c.expired(now) || !h.replacesExpiredSecret(now)) {
		h.source, h.directory, h.cert, h.renewAt = certstatus.SourceSecret, "", c, time.Time{}
		return h, source != ""
	}
	if wildcardSource == labels.TLSACME && source == labels.TLSACME {
		w, _ := m.host(wildcardOf(name), now)
		// The name waits if the wildcard can be ordered, has no valid certificate, and its last order has not failed.
		h.awaitsWildcard = w.obstacle() == "" && (w.cert == nil || w.cert.expired(now)) && (!w.statusApplies() || w.status.Error == "")
	}
	return h, source != ""
}

// replacesExpiredSecret reports whether the host name can do without the expired certificate of a secret, because it
// has or can order another one that browsers accept.
func (h *host) replacesExpiredSecret(now time.Time) bool {
	canOrder := h.source == certstatus.SourceACME && h.obstacle() == ""
	return canOrder || h.cert != nil && !h.cert.expired(now) && h.cert.authority != certstatus.SourceLocal
}

// publicAddress reports whether a name is an IP address on the internet, which some profiles certify.
func publicAddress(name string) bool {
	addr := labels.HostAddr(name)
	return addr.IsGlobalUnicast() && !addr.IsPrivate()
}

// substitute lets an imported certificate or a wildcard stand in for the name's own. Such a substitute is preferred to
// a local certificate, and postpones the order for the name until the substitute is due itself. exact and wildcards are
// the stored certificates of the name and of the wildcard that covers it. wildcardManaged means that the gateway renews
// that wildcard.
func (h *host) substitute(exact, wildcards []*certificate, wildcardManaged bool, now time.Time) {
	local := h.source == certstatus.SourceLocal
	if !local && h.cert != nil && now.Before(h.renewAt) { // the name's own certificate from ACME is not due yet
		return
	}
	c := latest(now, slices.Concat(exact, wildcards), func(c *certificate) bool {
		// A wildcard must be from an ACME CA, and from the name's own CA unless the name uses the local one.
		wildcard := c.authority != certstatus.SourceLocal && slices.Contains(wildcards, c)
		return c.authority == certstatus.Imported || wildcard && (local || c.authority == h.authority)
	})
	switch {
	case c == nil:
	case local:
		h.cert, h.renewAt = c, c.Leaf.NotAfter
	case h.cert == nil || c.Leaf.NotAfter.After(h.cert.Leaf.NotAfter):
		h.cert, h.renewAt = c, c.renewAt
		// Order for the name only if the renewal of the wildcard keeps failing: halfway from its due time to its expiry.
		if wildcardManaged && slices.Contains(wildcards, c) {
			h.renewAt = c.renewAt.Add(c.Leaf.NotAfter.Sub(c.renewAt) / 2)
		}
	}
}

// newPlaceholder returns a self-signed certificate for no name.
func newPlaceholder() (*tls.Certificate, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "skep gateway: no certificate for this name"},
		NotBefore: time.Now().AddDate(0, 0, -1), NotAfter: time.Now().AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
