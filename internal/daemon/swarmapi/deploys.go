package swarmapi

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Permitter passes the leader's checks of rights to the API, which is made after the node.
type Permitter struct {
	API atomic.Pointer[httpapi.Server]
}

// Permit implements revisions.Permit.
func (p *Permitter) Permit(ctx context.Context, as cluster.Submitter, proposal *skepapi.Proposal) error {
	api := p.API.Load()
	if api == nil {
		return errs.Unavailablef("the daemon is starting")
	}

	return api.PermitProposal(ctx, as, proposal)
}

// JobPeer returns the identity with which a job uses the API to deploy a commit or to remove a stack. The job is an admin,
// unless its stack is sealed: then it may only operate that stack.
func JobPeer(job cluster.StackJob) access.Peer {
	id := &access.Identity{Name: cluster.JobClient(job.Stack), ClientRights: cluster.ClientRights{Role: cluster.RoleAdmin}}
	if job.Sealed {
		id.ClientRights = cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{job.Stack}, Confined: true}
	}
	from := fmt.Sprintf("commit %.7s", job.Commit)
	if job.Remove { // a removal has no commit
		from = "the leader"
	}
	return access.Peer{Identity: id, From: from}
}
