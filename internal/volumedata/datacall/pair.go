package datacall

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/skep-dev/skep/internal/cluster"
)

// PeerLost is the error of a node that has lost its connection to the other one.
type PeerLost struct{ error }

// Pair is two calls by which one node sends data to another.
type Pair struct {
	From, To      *cluster.Node
	Send, Receive Request
	// Progress gets what To writes. It may be nil if that writes nothing.
	Progress io.Writer
}

// WriterFunc is a function that implements io.Writer.
type WriterFunc func([]byte) (int, error)

func (f WriterFunc) Write(p []byte) (int, error) { return f(p) }

// CallPair makes the calls of a pair, and returns their replies and the first error. Both nodes stop when their call
// ends, so a former leader leaves no copy running.
func (connect Connect) CallPair(ctx context.Context, p Pair) (sent, received Reply, _ error) {
	if p.From == nil || p.To == nil {
		return sent, received, errLeft
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	call := func(n *cluster.Node, req Request, out io.Writer) Reply {
		reply, err := connect.Call(ctx, n, req, nil, out)
		if err != nil && reply.PeerLost {
			cancel(PeerLost{err})
		} else if err != nil {
			cancel(err)
		}
		return reply
	}

	var receiving sync.WaitGroup
	offered := false
	p.Send.Peer = Peer{NodeID: p.To.ID}
	sent = call(p.From, p.Send, WriterFunc(func(ticket []byte) (int, error) {
		if !offered {
			p.Receive.Peer = Peer{NodeID: p.From.ID, Addr: p.From.Status.Addr, Ticket: Clip(string(ticket))}
			receiving.Go(func() { received = call(p.To, p.Receive, p.Progress) })
		}
		offered = true
		return len(ticket), nil
	}))
	if !offered {
		cancel(errors.New("the source has sent nothing"))
	}
	receiving.Wait()

	return sent, received, context.Cause(ctx)
}
