package dispatch

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// databasesReply contains the leader's answer to a nodeapi.DatabaseReport.
type databasesReply struct {
	Redirect string                  `cbor:",omitempty"`
	Orders   []nodeapi.DatabaseOrder `cbor:",omitempty"`
}

func (r *databasesReply) redirect() string { return r.Redirect }
func (r *databasesReply) reset()           { *r = databasesReply{} }

// ReportDatabases tells the leader which databases this node's containers have in their layers, and returns its orders.
func (c *Client) ReportDatabases(ctx context.Context, report nodeapi.DatabaseReport) ([]nodeapi.DatabaseOrder, error) {
	reply := new(databasesReply)
	err := c.Call(ctx, "Databases", &report, reply)

	return reply.Orders, err
}

// databases passes the report of a node to package stacks.
func (s *Server) databases(ctx context.Context, caller clusterport.Caller, in *nodeapi.DatabaseReport) (*databasesReply, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &databasesReply{Redirect: leader}, err
	}

	in.NodeID = caller.NodeID
	body, err := json.Marshal(in)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}

	answer, err := s.Control(ctx, "stack.databases", body)
	if errors.Is(err, errs.ErrNotLeader) {
		return nil, ErrNoLeader // the caller tries the next manager
	}
	if err != nil {
		return nil, errs.Conflictf("%v", err) // the caller tries again later, not with the next manager
	}

	reply := new(databasesReply)
	return reply, json.Unmarshal(answer, &reply.Orders)
}
