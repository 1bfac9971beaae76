package image

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"

	hostconfig "github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
)

// Trust sets the certificates for registries of the swarm, by HOST:PORT. Each value has PEM blocks:
// the CA certificates and, if the registry requires one, a client certificate with its key. It
// replaces earlier values.
func (r *Registries) Trust(registries map[string][]byte) {
	all := make(map[string]*tls.Config, len(registries))
	for addr, blocks := range registries {
		c := &tls.Config{RootCAs: x509.NewCertPool()}
		if !c.RootCAs.AppendCertsFromPEM(blocks) {
			r.log.Warn("the swarm's secret for a registry has no certificate", "registry", addr)
			continue
		}
		if hasKey(blocks) {
			clientCert, err := tls.X509KeyPair(blocks, blocks)
			if err != nil {
				r.log.Warn("the swarm's secret for a registry has no certificate for its key", "registry", addr, "err", err)
				continue
			}
			c.Certificates = []tls.Certificate{clientCert}
		}
		all[addr] = c
	}
	r.trusted.Store(&all)
}

// hasKey reports whether there is a PEM block other than a certificate.
func hasKey(blocks []byte) bool {
	for {
		b, rest := pem.Decode(blocks)
		if b == nil || b.Type != "CERTIFICATE" {
			return b != nil
		}
		blocks = rest
	}
}

// trust returns the TLS configuration that the swarm has for a registry, or nil. Files of the host
// for that registry take precedence.
func (r *Registries) trust(host string) (*tls.Config, error) {
	all := r.trusted.Load()
	if all == nil || (*all)[host] == nil {
		return nil, nil
	}
	_, err := hostconfig.HostDirFromRoot(r.certs)(host)
	switch {
	case errdefs.IsNotFound(err):
		return (*all)[host].Clone(), nil
	default:
		return nil, err
	}
}

type refusalKey struct{}

// WithoutNodeRights returns a context in which Login and Push return refusal for a registry that knows this node by the
// swarm's certificate. Such a registry accepts any push from a node, and stores any password that a node logs in with.
func WithoutNodeRights(ctx context.Context, refusal error) context.Context {
	return context.WithValue(ctx, refusalKey{}, refusal)
}

// checkMayWrite returns the refusal that WithoutNodeRights has put into ctx, if this node authenticates to the registry
// host with the swarm's client certificate.
func checkMayWrite(ctx context.Context, r *Registries, host string) error {
	trust, err := r.trust(host)
	if err != nil || trust == nil || len(trust.Certificates) == 0 || borderOf(ctx) != nil { // for a sealed stack it has none
		return err
	}
	refusal, _ := ctx.Value(refusalKey{}).(error)
	return refusal
}
