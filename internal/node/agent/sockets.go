package agent

import (
	"context"

	"github.com/skep-dev/skep/internal/node/engine/tcptable"
)

// Sockets tells the agent about the TCP sockets of containers.
type Sockets interface {
	// Listening returns the listening ports in a process's network namespace, each with the number of connections that
	// are not accepted yet.
	Listening(pid int) (map[uint32]int, error)
	// Unreachable reports whether nothing listens there, except at loopback addresses. It is false if that is unknown.
	Unreachable(pid int) bool
	// ListensItself reports whether the process has a listening socket for each of the ports.
	ListensItself(pid int, ports ...uint16) bool
	// MissesPing reports whether the HTTP server on a port of this host leaves a request unanswered.
	MissesPing(ctx context.Context, port uint16) bool
}

// kernelSockets implements Sockets with /proc and the loopback interface.
type kernelSockets struct{}

func (kernelSockets) Listening(pid int) (map[uint32]int, error) { return listening(pid) }

func (kernelSockets) Unreachable(pid int) bool { return tcptable.Unreachable(pid) }

func (kernelSockets) ListensItself(pid int, ports ...uint16) bool {
	return listensItself(pid, ports...)
}

func (kernelSockets) MissesPing(ctx context.Context, port uint16) bool { return missesPing(ctx, port) }
