package dispatch

import (
	"context"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc/credentials"

	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// replacedRequest announces that the caller has replaced the swarm by a restore or a forced new cluster.
type replacedRequest struct {
	Addr string // of the caller
}

// AnnounceReplacement tells a former manager that this one, at addr, has replaced its swarm. It reports whether
// that node still runs as a manager.
func (s *Server) AnnounceReplacement(ctx context.Context, former Manager, addr string) bool {
	cc, err := clusterport.Connect(s.codec, s.Dial, former.Addr, credentials.NewTLS(s.Identity.ClientTLS(pki.ProtoRPC, former.NodeID)))
	if err != nil {
		return false
	}
	defer cc.Close()
	err = clusterport.FromGRPC(cc.Invoke(ctx, clusterport.Method("Replaced"), &replacedRequest{Addr: addr}, new(empty)))
	// A swarm that has removed this node refuses the call.
	return err == nil || errdefs.IsPermissionDenied(err)
}

// issueAndWarn is issue, and also tells a manager of the replaced swarm why it becomes a worker.
func (s *Server) issueAndWarn(ctx context.Context, caller clusterport.Caller, in *IssueRequest) (*IssueReply, error) {
	rep, err := s.issue(ctx, caller, in)
	if err != nil {
		return nil, err
	}
	n := s.Store.View().Node(rep.NodeID)
	rep.Replaced = n != nil && n.Replaced && rep.Role == swarm.NodeRoleWorker
	return rep, nil
}

// replaced handles the announcement. Every manager does so itself, since its swarm may have no leader.
func (s *Server) replaced(_ context.Context, caller clusterport.Caller, in *replacedRequest) (*empty, error) {
	if err := checkAddr(in.Addr); err != nil {
		return nil, err
	}
	if s.OnReplaced != nil {
		s.OnReplaced(Manager{NodeID: caller.NodeID, Addr: in.Addr})
	}
	return &empty{}, nil
}
