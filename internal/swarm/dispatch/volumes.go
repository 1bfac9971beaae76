package dispatch

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// ReportVolumes tells the leader which named volumes this node has.
func (c *Client) ReportVolumes(ctx context.Context, report nodeapi.VolumeReport) error {
	return c.Call(ctx, "Volumes", &report, new(empty))
}

// volumes passes the report of a node to package volumes.
func (s *Server) volumes(ctx context.Context, caller clusterport.Caller, in *nodeapi.VolumeReport) (*empty, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &empty{Redirect: leader}, err
	}
	in.NodeID = caller.NodeID
	body, err := json.Marshal(in)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	switch _, err = s.Control(ctx, "data.report", body); {
	case errors.Is(err, errs.ErrNotLeader):
		return nil, ErrNoLeader // the caller tries the next manager
	case err != nil:
		return nil, errs.Conflictf("%v", err) // the caller tries again later, not with the next manager
	}
	return &empty{}, nil
}
