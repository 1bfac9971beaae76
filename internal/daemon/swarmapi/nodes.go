package swarmapi

import (
	"context"
	"net"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// Kind is the kind of connections to a node's httpapi.ManagerListener.
const Kind = "api"

// taskNodes implements httpapi.TaskNodes.
type taskNodes struct{ node *membership.Node }

// Find implements httpapi.TaskNodes. It does not wait for a manager that is starting: clients also ask for
// containers that do not exist.
func (t taskNodes) Find(ctx context.Context, ref string) (skepapi.TaskContainer, error) {
	c, err := t.node.Control()
	if err != nil {
		return skepapi.TaskContainer{}, errs.NotFoundf("No such container: %s", ref)
	}
	found, err := c.Tasks.Container(ctx, ref)
	if errdefs.IsUnavailable(err) || errdefs.IsDeadlineExceeded(err) { // there is no leader
		err = errs.NotFoundf("No such container: %s", ref)
	}
	if found.NodeID == t.node.NodeID() {
		found.NodeID = "" // the container is on this host
	}
	return found, err
}

// Connect implements httpapi.TaskNodes.
func (t taskNodes) Connect(ctx context.Context, nodeID string) (net.Conn, error) {
	return t.node.Connect(ctx, nodeID, Kind)
}

// opener is a membership.Node as servicelogs.Nodes.
type opener struct{ node *membership.Node }

func (o opener) Open(ctx context.Context, nodeID, kind string, req any) (servicelogs.Frames, error) {
	return o.node.Open(ctx, nodeID, kind, req)
}

// Ask implements doctor.Nodes. It returns the first message of the node's stream.
func (o opener) Ask(ctx context.Context, nodeID, kind string, req any) ([]byte, error) {
	f, err := o.Open(ctx, nodeID, kind, req)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Next()
}
