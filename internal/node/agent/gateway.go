package agent

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/tcptable"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// gatewayPoll is the interval at which the sockets of a starting gateway are checked.
const gatewayPoll = 25 * time.Millisecond

// gatewayCPUShares weighs the gateway like 16 tasks when they compete for the CPU. With the share of one, a few dozen
// tasks that start together would stall all sites of the node.
const gatewayCPUShares = 16 * 1024

// prepareGateway returns the additional mounts of the task, if it is a gateway.
func (r *stepRun) prepareGateway(ctx context.Context) ([]mount.Mount, error) {
	switch {
	case !r.task.IsGateway():
		return nil, nil
	case r.a.cfg.Gateway == nil:
		return nil, errs.NotImplementedf("this node cannot run a gateway")
	}
	return r.a.cfg.Gateway.Prepare(ctx)
}

// awaitGateway waits until a gateway listens or has exited, and returns its container. During an update the old
// gateway listens on the same ports, so only sockets of this process count.
func (r *stepRun) awaitGateway(ctx context.Context, c Container) (Container, error) {
	started := c // a copy, because the worker runs the note while c changes
	r.note(ctx, func(st *cluster.Status) {
		r.observe(st, started)
		st.Message = "starting: it does not listen yet"
	})
	settings, err := cluster.GatewaySettingsIn(r.task.Spec)
	for err == nil && c.running() && !r.a.cfg.Sockets.ListensItself(c.PID, settings.HTTPPort, settings.HTTPSPort) {
		select {
		case <-time.After(gatewayPoll):
			c, err = r.a.cfg.Runtime.Inspect(ctx, r.ref())
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	return c, err
}

// takenGatewayPort names the program that holds a port of a gateway which has failed to start, or returns "".
func (r *stepRun) takenGatewayPort(c Container) string {
	if !r.task.IsGateway() || r.status.State >= cluster.StateRunning || c.ExitCode != 1 || r.a.cfg.PortOwner == nil {
		return ""
	}
	for id, st := range r.a.Statuses() {
		if st.Serving && r.a.ServiceLabels(id)[labels.Gateway] != "" { // its predecessor shares the ports
			return ""
		}
	}
	settings, _ := cluster.GatewaySettingsIn(r.task.Spec) // checked when they were written
	for _, port := range []uint16{settings.HTTPPort, settings.HTTPSPort} {
		if owner := r.a.cfg.PortOwner(port); owner != "" {
			return fmt.Sprintf("port %d is in use by %s", port, owner)
		}
	}
	return ""
}

// listensItself reports whether a process has a listening TCP socket for each of the ports.
func listensItself(pid int, ports ...uint16) bool {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	files, _ := os.ReadDir(dir) // a process that has exited has none
	inodes := map[string]bool{}
	for _, f := range files {
		if to, err := os.Readlink(dir + f.Name()); err == nil && strings.HasPrefix(to, "socket:") {
			inodes[strings.Trim(strings.TrimPrefix(to, "socket:"), "[]")] = true
		}
	}
	if len(inodes) < len(ports) {
		return false
	}
	open := map[uint32]bool{}
	err := tcptable.Each(pid, func(s tcptable.Socket) bool {
		open[s.Port] = open[s.Port] || s.State == tcptable.Listen && inodes[s.Inode]
		return s.State == tcptable.Listen // listeners come first; skip the connections, which may be very many
	})
	return err == nil && !slices.ContainsFunc(ports, func(p uint16) bool { return !open[uint32(p)] })
}
