package dispatch

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
)

// Row is a row of the port's table, for the hostile client.
type Row struct {
	Name                  string
	Who                   int
	Message, Field, Count int
	Stream                bool
	New                   func() any // an empty message
}

// Rows returns the port's table with a message for each row, or nil if the row has none.
func Rows() (out []Row) {
	messages := map[string]func() any{
		"Issue": func() any { return new(IssueRequest) }, "Session": func() any { return &fromNode{Hello: new(Hello)} }, "Reverse": func() any { return new(frame) },
		"Attach": func() any { return new(AttachRequest) }, "Detach": func() any { return new(detachRequest) }, "Leave": func() any { return new(leaveRequest) },
		"Secret": func() any { return new(secretRequest) }, "Halt": func() any { return new(leaveRequest) },
		"Join": func() any { return new(JoinRequest) }, "Forward": func() any { return new(forwardRequest) }, "Watch": func() any { return new(watchRequest) },
		"Replaced": func() any { return new(replacedRequest) }, "Volumes": func() any { return new(nodeapi.VolumeReport) },
		"Databases": func() any { return new(nodeapi.DatabaseReport) },
		"Connect":   func() any { return new(watchRequest) }, "Storage": func() any { return new(nodeapi.StorageRequest) },
		"Images": func() any { return new(nodeapi.ImageQuery) }, "Relay": func() any { return new(watchRequest) },
		"Upgraded": func() any { return new(empty) },
	}
	for _, c := range (*Server)(nil).table() {
		out = append(out, Row{c.Name, int(c.Access), c.Message, c.Field, c.Count, c.Streams(), messages[c.Name]})
	}
	return out
}

// Intruder sends any messages to a manager, with a given identity.
type Intruder struct{ cc *grpc.ClientConn }

// Intrude returns an Intruder. Without an identity, it has no certificate.
func Intrude(dial clusterport.Dialer, addr string, id *pki.Identity) (*Intruder, error) {
	cfg := nobody(pki.ProtoRPC)
	if id != nil {
		cfg = id.ClientTLS(pki.ProtoRPC, "")
	}
	cd, err := clusterport.NewCodec()
	if err != nil {
		return nil, err
	}
	cc, err := clusterport.Connect(cd, dial, addr, credentials.NewTLS(cfg))
	return &Intruder{cc}, err
}

// Close ends its connection.
func (i *Intruder) Close() { i.cc.Close() }

// Elsewhere is the answer of a follower, with the address of the leader.
type Elsewhere string

func (e Elsewhere) Error() string { return "the leader is at " + string(e) }

// Say makes a call and returns its result. It closes a stream after the answer.
func (i *Intruder) Say(ctx context.Context, name string, stream bool, m any) error {
	if !stream {
		return clusterport.FromGRPC(i.cc.Invoke(ctx, clusterport.Method(name), m, new(empty)))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	st, err := i.cc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, clusterport.Method(name))
	if err != nil {
		return clusterport.FromGRPC(err)
	}
	_ = st.SendMsg(m) // the answer shows the result
	d := new(toNode)
	if err := st.RecvMsg(d); err != nil || d.Redirect == "" {
		return clusterport.FromGRPC(err)
	}
	return Elsewhere(d.Redirect)
}
