package pki

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
)

// ALPN protocols of the cluster port.
const (
	ProtoRPC  = "h2"
	ProtoRaft = "skep-raft"
)

// ProtoPeer is the ALPN protocol between any two nodes.
const ProtoPeer = "skep-peer"

// Peer is a node as described by its certificate.
type Peer struct {
	NodeID    string
	Role      swarm.NodeRole
	ClusterID string
	// Expired means that the certificate has expired. Such a peer may only request a new
	// certificate.
	Expired bool
	// Issued and NotAfter limit the validity of the certificate.
	Issued, NotAfter time.Time
}

// Zero reports whether the peer has no certificate.
func (p Peer) Zero() bool { return p.NodeID == "" }

// PeerOf returns the other end of a connection that uses a configuration from Identity. Without a
// certificate it returns the zero Peer.
func PeerOf(cs tls.ConnectionState, root *Root, now time.Time) (Peer, error) {
	if len(cs.PeerCertificates) == 0 {
		return Peer{}, nil
	}
	p, _, err := verify(cs.PeerCertificates, root, now)
	return p, err
}

// maxChain limits the certificates of a peer: its own, cross-signed roots and the root.
const maxChain = 8

// verify checks that the first certificate in chain was issued by root, or by a root that is
// cross-signed in the rest of chain. It returns the peer and the issuer. If the certificate has
// expired, Expired is set.
func verify(chain []*x509.Certificate, root *Root, now time.Time) (Peer, *x509.Certificate, error) {
	if len(chain) > maxChain {
		return Peer{}, nil, errs.Deniedf("a chain of %d certificates is too long", len(chain))
	}
	leaf, intermediates := chain[0], x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	p := Peer{NodeID: leaf.Subject.CommonName, Issued: leaf.NotBefore.Add(backdate), NotAfter: leaf.NotAfter}
	if now.After(leaf.NotAfter) {
		p.Expired, now = true, leaf.NotAfter
	}
	paths, err := leaf.Verify(x509.VerifyOptions{
		Roots:         root.pool,
		Intermediates: intermediates,
		CurrentTime:   now,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	if err != nil {
		return Peer{}, nil, err
	}
	role, ok := ouRole(leaf.Subject.OrganizationalUnit)
	if !ok || p.NodeID == "" || len(leaf.Subject.Organization) != 1 {
		return Peer{}, nil, errs.Deniedf("the certificate of %q names no role in a swarm", p.NodeID)
	}
	p.Role, p.ClusterID = role, leaf.Subject.Organization[0]
	return p, paths[0][1], nil
}

// ServerTLS returns the configuration of the cluster port. Clients may have no certificate (to
// join) or an expired one (to renew it), so the handler of each call must check the peer with PeerOf.
// Certificates from other roots fail the handshake.
func (id *Identity) ServerTLS() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{ProtoRPC, ProtoRaft},
		ClientAuth:             tls.RequestClientCert,
		SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return id.tlsCert(), nil
		},
		VerifyConnection: func(cs tls.ConnectionState) error {
			_, err := id.PeerOf(cs)
			return err
		},
	}
}

// ClientTLS returns the configuration for a connection to a manager. If nodeID is empty, any
// manager of the swarm is accepted.
func (id *Identity) ClientTLS(proto, nodeID string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{proto},
		ServerName: ouManager,
		// VerifyConnection checks the chain against the root of the swarm, and the role. The
		// host's own roots and DNS names do not apply.
		InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return id.tlsCert(), nil
		},
		VerifyConnection: func(cs tls.ConnectionState) error {
			p, err := id.PeerOf(cs)
			if err != nil {
				return err
			}
			return checkManager(p, id.Peer().ClusterID, nodeID)
		},
	}
}

// RaftTLS returns the configuration for a Raft connection to another manager. allow decides
// whether that manager is in the group. Expired certificates are accepted: if all managers were
// off for too long, they must elect a leader before any certificate can be renewed.
func (id *Identity) RaftTLS(allow func(Peer) error) *tls.Config {
	cfg := id.ClientTLS(ProtoRaft, "")
	cfg.VerifyConnection = func(cs tls.ConnectionState) error {
		p, err := id.PeerOf(cs)
		if err != nil {
			return err
		}
		if err := allow(p); err != nil {
			return err
		}
		p.Expired = false
		return checkManager(p, id.Peer().ClusterID, "")
	}
	return cfg
}

// PeerTLS returns the configuration for either end of a connection between any two nodes. If nodeID is empty, every
// node of the swarm is accepted.
func (id *Identity) PeerTLS(nodeID string) *tls.Config {
	cfg := id.ClientTLS(ProtoPeer, "")
	cfg.ClientAuth, cfg.SessionTicketsDisabled, cfg.GetCertificate = tls.RequireAnyClientCert, true, id.ServerTLS().GetCertificate
	cfg.VerifyConnection = func(cs tls.ConnectionState) error {
		p, err := id.PeerOf(cs)
		if err == nil && (p.Expired || p.ClusterID != id.Peer().ClusterID || nodeID != "" && p.NodeID != nodeID) {
			return errs.Deniedf("the certificate of %q has expired, or is not that of the expected node", p.NodeID)
		}
		return err
	}
	return cfg
}

// checkManager returns an error unless p is a manager whose certificate has not expired. An empty clusterID or nodeID
// accepts any.
func checkManager(p Peer, clusterID, nodeID string) error {
	switch {
	case p.Zero() || p.Role != swarm.NodeRoleManager:
		return errs.Deniedf("the peer %q is not a manager", p.NodeID)
	case p.Expired:
		return errs.Deniedf("the certificate of manager %s ended at %s", p.NodeID, p.NotAfter.UTC().Format(time.RFC3339))
	case clusterID != "" && p.ClusterID != clusterID:
		return errs.Deniedf("manager %s is of another swarm", p.NodeID)
	case nodeID != "" && p.NodeID != nodeID:
		return errs.Deniedf("the peer is manager %s, not %s", p.NodeID, nodeID)
	}
	return nil
}

// JoinTLS returns the configuration for the first connection of a host that joins. It trusts the
// root whose digest is in tok. After the handshake, root returns it.
func JoinTLS(tok Token) (cfg *tls.Config, root func() *Root) {
	found := make(chan *Root, 1)
	cfg = &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{ProtoRPC},
		ServerName:         ouManager,
		InsecureSkipVerify: true, // VerifyConnection checks the digest of the root instead
		VerifyConnection: func(cs tls.ConnectionState) error {
			r, err := pinnedRoot(cs, tok)
			if err != nil {
				return err
			}
			p, err := PeerOf(cs, r, time.Now())
			if err != nil {
				return err
			}
			if err := checkManager(p, "", ""); err != nil {
				return err
			}
			select {
			case found <- r:
			default:
			}
			return nil
		},
	}
	return cfg, func() *Root {
		select {
		case r := <-found:
			found <- r
			return r
		default:
			return nil
		}
	}
}

// pinnedRoot returns the root in the peer's chain whose digest is in the token.
func pinnedRoot(cs tls.ConnectionState, tok Token) (*Root, error) {
	for _, c := range cs.PeerCertificates {
		if c.IsCA && sha256.Sum256(c.Raw) == tok.Digest {
			return newRoot(c, nil), nil
		}
	}
	return nil, &FingerprintError{Want: tok.Fingerprint()}
}

// FingerprintError means that the manager belongs to another swarm than the token.
type FingerprintError struct{ Want string }

// Error returns Docker's text.
func (e *FingerprintError) Error() string {
	return fmt.Sprintf("remote CA does not match fingerprint. Expected: %s", e.Want)
}
