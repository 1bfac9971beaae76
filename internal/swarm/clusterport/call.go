package clusterport

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/limit/inbound"
)

// Access is the right that a client needs for a call. Higher levels include lower ones.
type Access int

const (
	AnyHost      Access = iota // without a certificate, or with an expired one
	Nodes                      // of this swarm
	Managers                   // of this swarm
	accessLevels               // number of levels
)

// Call is a row in the table of calls. The port checks these limits before it runs the handler;
// see Service.admitCall and Service.receive. Port has the limits that apply before the handshake.
type Call struct {
	Name    string
	Access  Access
	Message int           // bytes of the largest message
	Field   int           // bytes of the longest string in a message
	Count   int           // elements of the longest list in a message
	Pace    inbound.Rate  // rate limit for each node or address; see weight
	Within  time.Duration // timeout of the call, or of the first message of a stream
	Writes  bool          // writes to the log
	Do      Handler
	// Unlisted also admits a caller for which RoleOf returns ErrUnlisted, with the role in its certificate.
	Unlisted bool
}

// Streams reports whether the call is a stream.
func (c *Call) Streams() bool { return c.Do.stream != nil }

// maxOpen limits the open calls of a connection. maxOpenOfNode limits those of a worker on all
// connections. Reading the logs of a service needs one stream for each task.
var maxOpen = [accessLevels]uint32{AnyHost: 1, Nodes: maxOpenOfNode, Managers: 1024}

const maxOpenOfNode = 512

// workers is the number of long-lived goroutines that handle calls. Forwarded calls need deep stacks, and new
// goroutines would have to grow theirs each time.
var workers = [accessLevels]uint32{Managers: 32}

// weight returns how much a message counts towards the rate limit: 1, plus 1 for each 4 KB.
func weight(bytes int) int { return 1 + bytes>>12 }

// largest returns the size of the largest message that callers with this access may send.
func largest(rows map[string]*Call, access Access) (size int) {
	for _, c := range rows {
		if c.Access <= access {
			size = max(size, c.Message)
		}
	}
	return size
}

const serviceName = "skep.Cluster"

// Method returns the full gRPC name of a call.
func Method(name string) string { return fmt.Sprintf("/%s/%s", serviceName, name) }

// rowsOf returns the calls by name.
func rowsOf(all []*Call) map[string]*Call {
	rows := map[string]*Call{}
	for _, c := range all {
		rows[c.Name] = c
	}
	return rows
}

// Handler handles a call. Unary and Stream create handlers.
type Handler struct {
	unary  func(ctx context.Context, v *openCall, receive func(any) error) (any, error)
	stream func(Caller, grpc.ServerStream) error
}

// Unary returns a handler for a call with one request and one reply.
func Unary[Req, Rep any](f func(context.Context, Caller, *Req) (*Rep, error)) Handler {
	return Handler{unary: func(ctx context.Context, v *openCall, receive func(any) error) (any, error) {
		in := new(Req)
		if err := receive(in); err != nil {
			return nil, err
		}
		return f(ctx, v.caller, in)
	}}
}

// Stream returns a handler for a stream.
func Stream(f func(Caller, grpc.ServerStream) error) Handler { return Handler{stream: f} }

// describe returns the gRPC description of the table.
func (s *Service) describe() *grpc.ServiceDesc {
	d := &grpc.ServiceDesc{ServiceName: serviceName, HandlerType: (*any)(nil)}
	for _, c := range s.rows {
		if !c.Streams() {
			d.Methods = append(d.Methods, grpc.MethodDesc{MethodName: c.Name, Handler: s.unary(c)})
			continue
		}
		d.Streams = append(d.Streams, grpc.StreamDesc{StreamName: c.Name, ServerStreams: true, ClientStreams: true, Handler: s.stream(c)})
	}
	return d
}

func (s *Service) unary(c *Call) func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
	return func(_ any, ctx context.Context, dec func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		v := openCallOf(ctx)
		rep, err := recovering(s, c.Name, func() (any, error) {
			return c.Do.unary(ctx, v, func(m any) error { return s.receive(ctx, v, m, dec) })
		})
		if err != nil {
			return nil, grpcError(err)
		}
		return rep, nil
	}
}

func (s *Service) stream(c *Call) grpc.StreamHandler {
	return func(_ any, raw grpc.ServerStream) error {
		v := openCallOf(raw.Context())
		_, err := recovering(s, c.Name, func() (none struct{}, err error) {
			return none, c.Do.stream(v.caller, &checkedStream{ServerStream: raw, svc: s, openCall: v})
		})
		return grpcError(err)
	}
}
