package dispatch

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// storageTimeout limits a call of the gateway, including the search for the leader. storageAttempt is the limit
// after which it starts again, because a leader whose host was lost never answers.
const (
	storageTimeout = 12 * time.Second
	storageAttempt = 4 * time.Second
)

// storageReply contains the answer of package gateways. Errors are a value, so that the caller does not try other
// managers.
type storageReply struct {
	Redirect string              `cbor:",omitempty"`
	Err      *clusterport.Failed `cbor:",omitempty"`
	Files    []byte              `cbor:",omitempty"` // JSON
}

func (r *storageReply) redirect() string { return r.Redirect }
func (r *storageReply) reset()           { *r = storageReply{} }

// Storage reads or writes the files and locks of the gateway. All operations can be repeated.
func (c *Client) Storage(ctx context.Context, req nodeapi.StorageRequest) (files []cluster.GatewayFile, err error) {
	rep := new(storageReply)
	for range storageTimeout / storageAttempt {
		attempt, cancel := context.WithTimeout(ctx, storageAttempt)
		err = c.Call(attempt, "Storage", &req, rep)
		timedOut := attempt.Err() != nil
		cancel()
		// Only an attempt that has run into its own timeout is repeated.
		if err == nil || !timedOut || ctx.Err() != nil {
			break
		}
	}
	switch {
	case errdefs.IsInvalidArgument(err):
		return nil, err
	case err != nil:
		return nil, errs.Unavailablef("no leader answers: %v", err)
	case rep.Err != nil:
		return nil, clusterport.FromWire(rep.Err)
	}
	err = json.Unmarshal(rep.Files, &files)
	return files, err
}

// storage passes the call of a node with a gateway to package gateways.
func (s *Server) storage(ctx context.Context, caller clusterport.Caller, in *nodeapi.StorageRequest) (*storageReply, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &storageReply{Redirect: leader}, err
	}
	if !store.RunsGateway(s.Store.View(), caller.NodeID) {
		return &storageReply{Err: clusterport.ToWire(errs.Deniedf("node %s runs no gateway", caller.NodeID))}, nil
	}
	files, err := s.askControl(ctx, caller.NodeID, in)
	if errors.Is(err, errs.ErrNotLeader) || errdefs.IsUnavailable(err) {
		return nil, ErrNoLeader // the caller tries the next manager
	}
	return &storageReply{Files: files, Err: clusterport.ToWire(err)}, nil
}

// askControl returns the files that answer a request of a node's gateway, in JSON.
func (s *Server) askControl(ctx context.Context, node string, in *nodeapi.StorageRequest) ([]byte, error) {
	if in.Holder != "" {
		in.Holder = cluster.LockHolder(node, in.Holder)
	}
	method, request := "gateway.write", any(in)
	if in.Op.Reads() {
		method = "gateway.read"
	} else if in.Op == nodeapi.StorageCall {
		method, request = nodeapi.GatewayCalls+in.Key, nodeapi.GatewayCall[json.RawMessage]{Node: node, Body: in.Data}
	}
	body, err := json.Marshal(request)
	if err != nil {
		return nil, errs.Invalidf("%v", err)
	}
	answer, err := s.Control(ctx, method, body)
	if err != nil || in.Op != nodeapi.StorageCall {
		return answer, err
	}
	return json.Marshal([]cluster.GatewayFile{{Data: answer}})
}
