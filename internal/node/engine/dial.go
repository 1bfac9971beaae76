package engine

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// TaskOf returns the id of the swarm's task that a container belongs to, or "".
func (e *Engine) TaskOf(ref string) (string, error) {
	c, err := e.find(ref)
	if err != nil {
		return "", err
	}
	return c.View().Config.Labels[cluster.LabelTaskID], nil
}

// dialTimeout limits how long DialPort waits. Programs on the same host answer at once, but a firewall in the
// container may drop packets.
const dialTimeout = 5 * time.Second

// DialPort connects to a TCP port in the network namespace of a container: on the loopback addresses, then on
// its other addresses, for programs that listen only there.
func (e *Engine) DialPort(ctx context.Context, ref string, port uint16) (conn net.Conn, err error) {
	c, err := e.find(ref)
	if err != nil {
		return nil, err
	}
	rec := c.View()
	if !rec.State.Running() {
		return nil, record.NotRunning(rec.ID)
	}
	path := rec.Sandbox.NetNS
	if path == "" { // the namespace is that of the host or of another container
		path = fmt.Sprintf("/proc/%d/ns/net", rec.State.Pid)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	err = namespace.Within(path, func() error {
		if state := c.View().State; !state.Running() || state.Pid != rec.State.Pid { // another process may have got the PID
			return record.NotRunning(rec.ID)
		}
		conn, err = dialHere(ctx, port)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("container %s: %w", rec.Name, err)
	}
	return conn, nil
}

// dialHere connects to a port in the network namespace of the calling thread. It dials addresses and no names,
// so that net uses no other thread.
func dialHere(ctx context.Context, port uint16) (net.Conn, error) {
	addrs := []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}
	interfaceAddrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	for _, a := range interfaceAddrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			addrs = append(addrs, p.Addr())
		}
	}
	for _, a := range addrs {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", netip.AddrPortFrom(a, port).String())
		if err == nil {
			return conn, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	return nil, errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("nothing listens on TCP port %d", port))
}
