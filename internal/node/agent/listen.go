package agent

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/engine/tcptable"
	"github.com/skep-dev/skep/internal/nodeapi"
)

const (
	// listenWait is how long a task without a health check may take to listen on the TCP ports that its
	// service publishes. After that, it counts as running anyway.
	listenWait = 2 * time.Second
	// takeoverWait is how much longer it may take while its predecessor serves a site.
	takeoverWait = time.Minute
	// acceptWait is how long a stop waits for the task to accept pending connections.
	acceptWait = time.Second
)

// awaitListener waits until the container's process listens on the ports, listenWait has passed, or its
// sockets cannot be read. A process starts well before it listens, so the first connections to a new task
// would otherwise be refused.
func awaitListener(ctx context.Context, sockets Sockets, pid int, ports []uint32) {
	if len(ports) == 0 || pid <= 0 {
		return
	}
	await(ctx, listenWait, func() bool {
		open, err := sockets.Listening(pid)
		return err != nil || !slices.ContainsFunc(ports, func(p uint32) bool { _, is := open[p]; return !is })
	})
}

// awaitPorts waits until a container without a health check listens, and returns its state after that.
func (r *stepRun) awaitPorts(ctx context.Context, c Container) (Container, error) {
	if r.task.TakesOver {
		// Any port ends this wait, because routes may name ports that the program never opens.
		await(ctx, takeoverWait, func() bool { return !r.a.cfg.Sockets.Unreachable(c.PID) })
		var err error
		if c, err = r.a.cfg.Runtime.Inspect(ctx, r.ref()); err != nil || ctx.Err() != nil {
			return c, cmp.Or(err, ctx.Err())
		}
	}
	awaitListener(ctx, r.a.cfg.Sockets, c.PID, r.task.TCPPorts)
	return c, nil
}

// awaitAccepted waits until the container's accept queues are empty, acceptWait has passed, or its sockets
// cannot be read. Most processes close their listeners on the stop signal, and the kernel then resets the
// queued connections.
func awaitAccepted(ctx context.Context, sockets Sockets, pid int) {
	if pid <= 0 {
		return
	}
	await(ctx, acceptWait, func() bool {
		open, err := sockets.Listening(pid)
		return err != nil || !slices.ContainsFunc(slices.Collect(maps.Values(open)), func(waiting int) bool { return waiting > 0 })
	})
}

// await polls done until it returns true or the timeout has passed. The pauses grow, because the kernel walks the table
// of all the host's connections for each look at a container's sockets.
func await(ctx context.Context, timeout time.Duration, done func() bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for began := time.Now(); !done(); {
		if poll.Sleep(ctx, min(5*time.Millisecond+time.Since(began)/5, 250*time.Millisecond)) != nil {
			return
		}
	}
}

// listening returns the listening TCP ports in a process's network namespace, each with the number of
// connections that are not accepted yet.
func listening(pid int) (map[uint32]int, error) {
	open := map[uint32]int{}
	err := tcptable.Each(pid, func(s tcptable.Socket) bool {
		switch {
		case s.State == tcptable.Listen:
			open[s.Port] += s.Queued
		case s.State == tcptable.SynReceived && !s.Retransmitted: // after a retransmission, the client may never answer
			open[s.Port]++
		}
		return true
	})
	return open, err
}

// drainAcceptQueue waits until a task that has left the load balancers has accepted its pending connections.
func (a *Agent) drainAcceptQueue(ctx context.Context, t *nodeapi.WantedTask, pid int) {
	a.mu.Lock()
	balanced := slices.ContainsFunc(t.Networks, func(at cluster.Attachment) bool {
		n := a.networks[at.NetworkID]
		return n != nil && n.Driver == overlay
	})
	a.mu.Unlock()
	if balanced {
		awaitAccepted(ctx, a.cfg.Sockets, pid)
	}
}
