package skepapi

import (
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// Proposal contains changes to be validated together by POST /swarm/check, which does not apply
// them. They are in the order in which they would be made. Services may refer to the new networks,
// secrets and configs by name.
type Proposal struct {
	// Revision is the id of the config whose author must be allowed to remove the services; see labels.AuthorRevision.
	Revision string                  `json:",omitempty"`
	Removed  []string                `json:",omitempty"` // ids of services
	Networks []network.CreateRequest `json:",omitempty"`
	Secrets  []swarm.SecretSpec      `json:",omitempty"`
	Configs  []swarm.ConfigSpec      `json:",omitempty"`
	Services []ProposedService       `json:",omitempty"`
	// Handover lets services of a stack share host names between the changes, but not after them.
	Handover bool `json:",omitempty"`
}

// ProposedService is a new service, or an update if ID is set.
type ProposedService struct {
	ID   string `json:",omitempty"`
	Spec swarm.ServiceSpec
}

// ProposalResult is the answer to a valid Proposal.
type ProposalResult struct {
	// MissingVolumes are the named volumes of the services that no node has. Their tasks would create them.
	MissingVolumes []string `json:",omitempty"`
}
