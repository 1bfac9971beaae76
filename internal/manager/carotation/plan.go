// Package carotation finishes the rotation of the swarm's root CA when all nodes have certificates
// of the new one, and renews the keys of gossip and of encrypted networks.
package carotation

import (
	"bytes"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Plan returns the cluster object with the new root CA, or nil while a node still has a
// certificate of the old one. issuer returns the public key of a root, and token returns a new
// join token for it.
func Plan(v store.View, issuer func(cert []byte) []byte, token func(cert []byte) string) *cluster.Cluster {
	c := v.Cluster()
	if c == nil || c.RootCA.Next == nil {
		return nil
	}
	next := c.RootCA.Next
	key := issuer(next.Cert)
	for _, n := range v.Nodes() {
		// A node that never had a session has no certificate in use.
		if n.Description != nil && !bytes.Equal(n.Description.TLSInfo.CertIssuerPublicKey, key) {
			return nil
		}
	}
	done := *c
	done.RootCA = cluster.RootCA{
		Cert: next.Cert, Key: next.Key, CrossSigned: next.CrossSigned,
		WorkerToken: token(next.Cert), ManagerToken: token(next.Cert),
	}
	done.Gossip.Stale = true
	return &done
}
