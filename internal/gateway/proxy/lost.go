package proxy

import (
	"context"
	"net"
	"time"
)

// dialTask connects to a task. When alive ends, it cancels the dial or closes the connection, which ends the request
// that uses it. That costs a request nothing, unlike a context of its own.
func dialTask(ctx, alive context.Context, network Network, address string, userTimeout time.Duration) (*taskConn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	detach := context.AfterFunc(alive, cancel)
	defer detach()

	conn, err := dial(ctx, network, address, userTimeout)
	if err != nil {
		return nil, err
	}

	return &taskConn{tcpConn: conn.(tcpConn), detach: context.AfterFunc(alive, func() { conn.Close() })}, nil
}

// taskConn is a connection that is closed when the node of its task is down.
type taskConn struct {
	tcpConn
	detach func() bool
}

func (c *taskConn) Close() error {
	c.detach()
	return c.tcpConn.Close()
}

// dial is the DialContext of the backend's transports.
func (b *backend) dial(ctx context.Context, _, address string) (net.Conn, error) {
	conn, err := dialTask(ctx, b.alive, b.network, address, time.Minute) // a task may be slow to read a body
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// lost reports whether the node of the task is down.
func (b *backend) lost() bool { return b.alive.Err() != nil }

// clientGone reports whether the client has left. An interrupted read of the body cancels the request's context too.
func (x *exchange) clientGone() bool {
	interrupted := x.body != nil && x.body.interrupted.Load()
	return x.Context().Err() != nil && !interrupted
}

// lossDelay is how long after the reset of a task's connections the gateway may learn that the task is lost.
const lossDelay = 2 * time.Second

// countIfCut records a request that has failed at b, if the reason is that its task was stopped or lost.
func (b *backend) countIfCut(x *exchange) {
	if x.check {
		return
	}

	stats := &x.router.service.stats
	count := func() {
		stats.cut.Add(1)
		if !b.cut.Swap(true) {
			b.log.Warn("task has ended with open requests", "task", b.task.Task)
		}
	}

	if b.retired.Load() {
		count()
		return
	}
	time.AfterFunc(lossDelay, func() {
		if b.lost() {
			count()
		}
	})
}
