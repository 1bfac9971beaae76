package httpapi

import (
	"context"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A client that ends its input and one that has gone both read as EOF, and a container that writes nothing causes no
// write that could fail. Streams therefore poll their sockets for a hangup.
const (
	hangupInterval = time.Second
	// inputTime is how long the input of a client that has gone may wait for a container that reads nothing.
	inputTime = time.Minute
)

// onHangup calls end when the client has gone, unless ctx ends first. If inputUsed is set, it first waits until the
// client's input has been read to its end, or has not been read for inputTime.
func (c *clientInput) onHangup(ctx context.Context, inputUsed bool, end func()) {
	go func() {
		tick := time.NewTicker(hangupInterval)
		defer tick.Stop()
		var lastReads int64
		var idle time.Duration // since the client has gone and its input was last read
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			drained := !inputUsed || c.ended.Load()
			if readsNow := c.reads.Load(); readsNow != lastReads || !hungUp(c.conn) {
				lastReads, idle = readsNow, 0
				continue
			}
			if idle += hangupInterval; drained || idle >= inputTime {
				end()
				return
			}
		}
	}()
}

// hungUp reports whether the other end of a connection has closed both directions, or is lost. With TCP that shows
// only when a keepalive is refused or not answered.
func hungUp(conn net.Conn) bool {
	switch c := conn.(type) {
	case interface{ Lost() bool }: // from a manager
		return c.Lost()
	case interface{ NetConn() net.Conn }:
		return hungUp(c.NetConn())
	case syscall.Conn:
		raw, err := c.SyscallConn()
		if err != nil {
			return false
		}
		fds := []unix.PollFd{{}}
		closedErr := raw.Control(func(fd uintptr) {
			fds[0].Fd = int32(fd)
			_, _ = unix.Poll(fds, 0) // does not block; after an error Revents is 0, and the caller polls again
		})
		return closedErr != nil || fds[0].Revents&(unix.POLLHUP|unix.POLLERR) != 0
	}
	return false
}
