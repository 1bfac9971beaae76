package gateways

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	// portWait is how long a port that has never accepted connections may be closed before that is reported.
	portWait = 10 * time.Second
	// recoveryLimit is how long a task with a volume may keep a port closed. A database opens its port only after it
	// has recovered or converted its files, which must not be cut short.
	recoveryLimit = 5 * time.Minute
)

// portKey identifies a port from one spec to the next: by the published number or, if the swarm assigns that, by the
// target.
type portKey struct{ published, target uint32 }

func keyOf(p swarm.PortConfig) portKey {
	if p.PublishedPort == 0 {
		return portKey{target: p.TargetPort}
	}

	return portKey{published: p.PublishedPort}
}

// ClosedPort is a published TCP port at which a task accepts no connections.
type ClosedPort struct {
	swarm.PortConfig
	// Listener is the address at which the task listens instead. It is zero if there is none.
	Listener netip.Addr
	// Accepted means that the port has accepted connections before.
	Accepted bool

	hasVolume bool
}

func (p ClosedPort) String() string {
	name := fmt.Sprint("the published port ", p.PublishedPort)
	if p.PublishedPort == 0 {
		name = "a published port"
	}

	if p.Listener.IsValid() {
		return fmt.Sprintf("%s accepts no connections: at port %d %s", name, p.TargetPort, listenAdvice(p.Listener))
	}

	return fmt.Sprintf("%s accepts no connections: nothing listens on 0.0.0.0:%d in the container", name, p.TargetPort)
}

// regression is String for a port that has accepted connections before.
func (p ClosedPort) regression() string {
	if p.Listener.IsValid() {
		return p.String()
	}

	return p.String() + ", unlike before (a program that takes long to start needs a health check)"
}

// limit returns how long a port that has accepted connections before may stay closed.
func (p ClosedPort) limit() time.Duration {
	limit := Answer{Listener: p.Listener}.Limit()
	if p.hasVolume && limit > 0 {
		return recoveryLimit
	}

	return limit
}

// summary describes the first of some closed ports.
func summary(closed []ClosedPort) string {
	if len(closed) > 1 {
		return fmt.Sprintf("%s (and %d more of its ports are closed)", closed[0], len(closed)-1)
	}

	return closed[0].String()
}

// portsOf returns the published TCP ports of a task.
func portsOf(v store.View, t *cluster.Task) []swarm.PortConfig {
	if version := v.SpecOf(t.ServiceID, t.SpecVersion); version != nil {
		return slot.TCPPorts(version.Spec)
	}

	return nil
}

// closedOf returns those of some ports at which a task accepts no connections.
func (c *Checker) closedOf(
	ctx context.Context, v store.View, t *cluster.Task, ports []swarm.PortConfig,
) ([]ClosedPort, error) {
	accepted := c.findings.of(t.ServiceID).accepted
	hasVolume := slices.ContainsFunc(cluster.MountsOf(v.Service(t.ServiceID).Spec), func(m mount.Mount) bool {
		return !m.ReadOnly && m.Type != mount.TypeTmpfs
	})

	var closed []ClosedPort
	for _, p := range ports {
		addrs, err := c.listeners(ctx, t, uint16(p.TargetPort))
		if err != nil {
			return nil, err
		}

		if !slices.ContainsFunc(addrs, func(addr netip.Addr) bool { return receives(v, t, p, addr) }) {
			closed = append(closed, ClosedPort{p, cmp.Or(addrs...), accepted[keyOf(p)], hasVolume})
		}
	}

	return closed, nil
}

// receives reports whether the connections to a published port reach a listener at an address of a task. The mesh
// leads to its address in the ingress network, and the host's port to one on a bridge, which managers do not know.
func receives(v store.View, t *cluster.Task, p swarm.PortConfig, addr netip.Addr) bool {
	switch {
	case addr.IsUnspecified():
		return true
	case addr.IsLoopback():
		return false
	case cluster.HostPort(p):
		return !slices.ContainsFunc(t.Networks, func(a cluster.Attachment) bool { return a.Addr == addr })
	}

	return v.Ingress() != nil && addr == t.AddrIn(v.Ingress().ID)
}

// surveyPorts returns the closed ports of a task that has visitors, and records that the others accept connections.
func (c *Checker) surveyPorts(ctx context.Context, v store.View, t *cluster.Task) ([]ClosedPort, error) {
	ports := portsOf(v, t)
	closed, err := c.closedOf(ctx, v, t, ports)
	if err != nil {
		return nil, err
	}

	c.findings.edit(t.ServiceID, func(f *serviceFindings) {
		f.accepted = maps.Collect(maps.All(f.accepted)) // a copy that is not nil
		for _, p := range ports {
			if !slices.ContainsFunc(closed, func(x ClosedPort) bool { return x.PortConfig == p }) {
				f.accepted[keyOf(p)] = true
			}
		}

		if len(closed) == 0 {
			f.openIn = t.SpecVersion
		}
	})

	return closed, nil
}

// acceptedPorts returns the ports of a new task that have accepted connections before.
func (c *Checker) acceptedPorts(ctx context.Context, v store.View, t *cluster.Task) []swarm.PortConfig {
	ports := portsOf(v, t)
	isNew := func(p swarm.PortConfig) bool { return !c.findings.of(t.ServiceID).accepted[keyOf(p)] }

	if slices.ContainsFunc(ports, isNew) {
		if running, err := oldestServing(v, t.ServiceID); err == nil {
			_, _ = c.surveyPorts(ctx, v, running) // a closed port that is not known to have worked is reported
		}
	}

	return slices.DeleteFunc(ports, isNew)
}

// ClosedPorts implements Prober.
func (c *Checker) ClosedPorts(ctx context.Context, serviceID string) ([]ClosedPort, error) {
	v := c.calls.Store.View()
	t, err := oldestServing(v, serviceID)
	if err != nil {
		return nil, err
	}

	return c.surveyPorts(ctx, v, t)
}
