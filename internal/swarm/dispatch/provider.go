package dispatch

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// Secrets with a driver are stored by a Docker secret plugin on the managers. The leader calls the
// plugin, so that a node gets only the secrets of its own tasks.

// Plugins calls plugins on this host by Docker's plugin protocol. Call returns
// errdefs.ErrInvalidArgument if the plugin refuses the request, and errdefs.ErrUnavailable if
// there is no such plugin or it does not answer in time.
type Plugins interface {
	Call(ctx context.Context, plugin, kind, method string, within time.Duration, in, out any) error
}

// Names in Docker's plugin protocol, and the timeout of a call.
const (
	secretProvider = "secretprovider"
	getSecret      = "SecretProvider.GetSecret"
	provideWithin  = 10 * time.Second
)

// maxProvided is one byte more than a secret may hold.
const maxProvided = 500 << 10

// secretQuestion is the request in Docker's plugin protocol.
type secretQuestion struct {
	SecretName          string            `json:",omitempty"`
	SecretLabels        map[string]string `json:",omitempty"`
	ServiceHostname     string            `json:",omitempty"`
	ServiceName         string            `json:",omitempty"`
	ServiceID           string            `json:",omitempty"`
	ServiceLabels       map[string]string `json:",omitempty"`
	ServiceEndpointSpec *secretEndpoint   `json:",omitempty"`
	TaskID              string            `json:",omitempty"`
	TaskName            string            `json:",omitempty"`
	TaskImage           string            `json:",omitempty"`
	NodeID              string            `json:",omitempty"`
}

// secretEndpoint is an EndpointSpec with Docker's numbers instead of words.
type secretEndpoint struct {
	Mode  int          `json:",omitempty"`
	Ports []secretPort `json:",omitempty"`
}

type secretPort struct {
	Name          string `json:",omitempty"`
	Protocol      int    `json:",omitempty"`
	TargetPort    uint32 `json:",omitempty"`
	PublishedPort uint32 `json:",omitempty"`
	PublishMode   int    `json:",omitempty"`
}

var protocols = []network.IPProtocol{network.TCP, network.UDP, network.SCTP}

func endpointOf(e *swarm.EndpointSpec) *secretEndpoint {
	if e == nil {
		return nil
	}
	out := &secretEndpoint{}
	if e.Mode == swarm.ResolutionModeDNSRR {
		out.Mode = 1
	}
	for _, p := range e.Ports {
		port := secretPort{Name: p.Name, Protocol: max(0, slices.Index(protocols, p.Protocol)), TargetPort: p.TargetPort, PublishedPort: p.PublishedPort}
		if cluster.HostPort(p) {
			port.PublishMode = 1
		}
		out.Ports = append(out.Ports, port)
	}
	return out
}

// secretAnswer is the response in Docker's plugin protocol.
type secretAnswer struct {
	Value      []byte
	DoNotReuse bool
}

// secretRequest asks for the content of a secret that a task of the calling node needs.
type secretRequest struct{ TaskID, SecretID string }

// secretReply contains errors of the plugin as a value, so that the caller does not try other
// managers.
type secretReply struct {
	Redirect string              `cbor:",omitempty"`
	Err      *clusterport.Failed `cbor:",omitempty"`
	Value    nodeapi.Provided
}

// Provided returns the content of a secret with a driver, for a task of this node.
func (c *Client) Provided(ctx context.Context, task, secret string) (nodeapi.Provided, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*provideWithin)
	defer cancel()
	rep := new(secretReply)
	if err := c.Call(ctx, "Secret", &secretRequest{TaskID: task, SecretID: secret}, rep); err != nil {
		return nodeapi.Provided{}, err
	}
	return rep.Value, clusterport.FromWire(rep.Err)
}

// secret reads a secret from its plugin, for a node whose task needs it.
func (s *Server) secret(ctx context.Context, caller clusterport.Caller, in *secretRequest) (*secretReply, error) {
	_, leader, err := s.leadingSoon(ctx)
	if err != nil || leader != "" {
		return &secretReply{Redirect: leader}, err
	}
	value, err := s.provided(ctx, caller.NodeID, in)
	return &secretReply{Value: value, Err: clusterport.ToWire(err)}, nil
}

// provided checks that a task of the node needs the secret, and reads it from its plugin.
func (s *Server) provided(ctx context.Context, node string, in *secretRequest) (none nodeapi.Provided, err error) {
	v := s.Store.View()
	sec, req := secretFor(v, node, in)
	switch {
	case sec == nil:
		return none, errs.Deniedf("no task %s of node %s needs the secret %s", in.TaskID, node, in.SecretID)
	case sec.Spec.Driver == nil:
		return none, errs.Invalidf("no driver keeps the secret %s", sec.Spec.Name)
	case s.Plugins == nil:
		return none, errs.Unavailablef("secret %s: this manager has no plugins", sec.Spec.Name)
	}
	var answer secretAnswer
	if err := s.Plugins.Call(ctx, sec.Spec.Driver.Name, secretProvider, getSecret, provideWithin, req, &answer); err != nil {
		return none, err
	}
	if len(answer.Value) == 0 || len(answer.Value) >= maxProvided {
		return none, errs.Invalidf("the driver %s gives the secret %s %d bytes: it must be more than 0 and less than %d",
			sec.Spec.Driver.Name, sec.Spec.Name, len(answer.Value), maxProvided)
	}
	return nodeapi.Provided{Data: answer.Value, Once: answer.DoNotReuse}, nil
}

// secretFor returns a secret that an active task of the node refers to, and the request to its
// plugin; nil if there is no such task.
func secretFor(v store.View, node string, in *secretRequest) (*cluster.Secret, *secretQuestion) {
	t := v.Task(in.TaskID)
	if t == nil || t.NodeID != node || !t.Active() {
		return nil, nil
	}
	version := v.SpecOf(t.ServiceID, t.SpecVersion)
	if version == nil || version.Spec.TaskTemplate.ContainerSpec == nil {
		return nil, nil
	}
	spec, c := version.Spec, version.Spec.TaskTemplate.ContainerSpec
	sec := store.Secrets.Get(v, in.SecretID)
	if sec == nil || !slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r != nil && r.SecretID == in.SecretID }) {
		return nil, nil
	}
	name := spec.Name
	if svc := v.Service(t.ServiceID); svc != nil {
		name = cmp.Or(svc.Spec.Name, name)
	}
	return sec, &secretQuestion{
		SecretName: sec.Spec.Name, SecretLabels: sec.Spec.Labels,
		ServiceID: t.ServiceID, ServiceName: name, ServiceLabels: spec.Labels, ServiceHostname: c.Hostname,
		ServiceEndpointSpec: endpointOf(spec.EndpointSpec),
		TaskID:              t.ID, TaskName: t.Name(name), TaskImage: c.Image, NodeID: t.NodeID,
	}
}
