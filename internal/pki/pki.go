// Package pki manages the identities in a swarm: the root CA, join tokens, certificates of nodes
// with their files and renewal, and the TLS configurations for all connections between nodes.
// Package dispatch decides which nodes may join.
//
// In a certificate, CN is the id of the node, OU its role and O the id of the swarm. Connections
// use mutual TLS 1.3 and are verified against the root of the swarm, never against those of the
// host.
package pki

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Validity of certificates. It starts an hour in the past, because the clock of a host may be
// behind.
const (
	RootValidity    = 20 * 365 * 24 * time.Hour
	DefaultValidity = 90 * 24 * time.Hour
	MinValidity     = time.Hour
	backdate        = time.Hour
)

// Organisational units for the roles.
const (
	ouManager = "swarm-manager"
	ouWorker  = "swarm-worker"
)

// roleOU returns the OU for a role.
func roleOU(r swarm.NodeRole) string {
	if r == swarm.NodeRoleManager {
		return ouManager
	}
	return ouWorker
}

// ouRole returns the role for an OU, and whether there is one.
func ouRole(ou []string) (swarm.NodeRole, bool) {
	if len(ou) != 1 {
		return "", false
	}
	switch ou[0] {
	case ouManager:
		return swarm.NodeRoleManager, true
	case ouWorker:
		return swarm.NodeRoleWorker, true
	}
	return "", false
}
