package skepapi

import (
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
)

// SealRequest is the body of POST /skep/stacks/{name}/seal. It seals a stack, or changes its seal.
type SealRequest struct {
	Add, Remove cluster.SealLists
	// If Memory or NanoCPUs is zero, it stays as it is. A new seal then gets three quarters of the smallest node.
	Memory, NanoCPUs int64 `json:",omitempty"`
	DryRun           bool  `json:",omitempty"`
	// Force seals a stack although that cuts connections of its tasks.
	Force bool `json:",omitempty"`
	// ForDraft says that a draft will follow. If the stack has no seal yet, the new one belongs to that draft.
	ForDraft bool `json:",omitempty"`
}

// SealStatus is an item of GET /skep/seals, and the answer to a change of a seal.
type SealStatus struct {
	Stack string
	cluster.Seal
	// Replacing has the names of the services with tasks that do not have the limits yet, or still have them.
	Replacing []string `json:",omitempty"`
	Warnings  []string `json:",omitempty"`
	// Closed has the doors whose service was removed or has left its network.
	Closed []cluster.Door `json:",omitempty"`
	// Confined is set in the answer to the removal of a seal. It has the names of the clients that have lost the stack:
	// the grants, and the sockets of the manager that answers.
	Confined []string `json:",omitempty"`
}

// IsClosed reports whether a door is one of Closed.
func (s SealStatus) IsClosed(d cluster.Door) bool { return slices.ContainsFunc(s.Closed, d.Same) }
