package proxy

import (
	"context"
	"net"
	"time"
)

// Network replaces the kernel's TCP in a simulation. Its connections have TCP addresses, and the methods CloseWrite
// and Readable.
type Network interface {
	// Listen opens a port that the next gateway can open too. New connections go to the newest listener.
	Listen(address string) (net.Listener, error)
	// Dial opens a connection that fails if the other host acknowledges nothing for userTimeout.
	Dial(ctx context.Context, address string, userTimeout time.Duration) (net.Conn, error)
}

// tcpConn is a connection of the kernel or of a Network.
type tcpConn interface {
	net.Conn
	CloseWrite() error
}

// simulatedConn is a connection of a Network, which has no descriptor.
type simulatedConn interface {
	// Readable reports whether a Read would return at once.
	Readable() bool
}

// listen opens a port of the gateway.
func (g *Gateway) listen(ctx context.Context, address string) (net.Listener, error) {
	if g.config.Network != nil {
		return g.config.Network.Listen(address)
	}
	return listen(ctx, address)
}
