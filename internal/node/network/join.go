package network

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Every call here holds the lock of its container, which orders a start, a disconnect meanwhile, and
// the adoption after a restart of the daemon. It works in three steps:
//
//  1. Managers and IPAM plugins assign their part of the addresses (hostNetworks.assign). They may take
//     long, so nothing is reserved yet.
//  2. The new record is reserved (store.reserve).
//  3. kernel.replace reserves the host's ports and turns the old record into the new one.

// Join creates the sandbox of a container that is about to start. It is idempotent: an existing sandbox
// is returned unchanged.
func (m *Manager) Join(ctx context.Context, req SandboxRequest) (*Sandbox, error) {
	defer m.cfg.Measured.Observe(counters.Networks, "allocate", time.Now())
	unlock, err := m.locks.Lock(ctx, req.ContainerID)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if s := m.store.sandbox(req.ContainerID); s != nil {
		if s.NetNS == "" || namespace.Exists(s.NetNS) {
			return s.public(), nil
		}
		if err := m.kernel.apply(ctx, s, nil); err != nil { // a reboot has deleted the namespace
			return nil, err
		}
	}
	if len(req.Clients) > 0 && m.cfg.NoRules {
		return nil, errs.Invalidf("published ports cannot be restricted to clients with --iptables=false")
	}
	s, err := newSandbox(req)
	if err != nil {
		return nil, err
	}
	cleanupCtx := context.WithoutCancel(ctx)
	if req.Endpoints, err = m.networks.assignAll(ctx, s, req.Endpoints, req.Plain); err != nil {
		return nil, err
	}
	if err = m.networks.gatewayFor(ctx, req.Endpoints...); err == nil {
		err = m.store.reserve(s, req.Endpoints)
	}
	if err != nil {
		m.networks.releaseAll(cleanupCtx, req.Endpoints)
		return nil, err
	}
	if s, err = m.kernel.replace(ctx, nil, s); err != nil {
		return nil, err
	}
	return s.public(), nil
}

// Leave deletes a container's sandbox and releases its addresses and ports. It is idempotent. What
// could not be deleted stays on record, and the next Leave or the next daemon tries it again.
func (m *Manager) Leave(ctx context.Context, containerID string) error {
	defer m.cfg.Measured.Observe(counters.Networks, "release", time.Now())
	unlock, err := m.locks.Lock(ctx, containerID)
	if err != nil {
		return err
	}
	defer unlock()
	s := m.store.sandbox(containerID)
	if s == nil {
		return nil
	}
	err = m.kernel.apply(ctx, s, nil)
	m.networks.removeNodeLocal(ctx)
	return err
}

// Connect connects a running container to another network.
func (m *Manager) Connect(ctx context.Context, containerID string, er EndpointRequest) (*Endpoint, error) {
	defer m.cfg.Measured.Observe(counters.Networks, "connect", time.Now())
	unlock, err := m.locks.Lock(ctx, containerID)
	if err != nil {
		return nil, err
	}
	defer unlock()
	old := m.store.sandbox(containerID)
	if old == nil {
		return nil, errs.NotFoundf("container %s has no network namespace", containerID)
	}
	if old.Seal != "" {
		return nil, errs.Deniedf("a container of the sealed stack %s cannot be connected to another network: update its service instead", old.Seal)
	}
	if er, err = m.networks.assign(ctx, old, er, true); err != nil { // true: only attachable swarm networks
		return nil, err
	}
	cleanupCtx := context.WithoutCancel(ctx)
	next := *old
	next.Endpoints = slices.Clone(old.Endpoints)
	if err = m.networks.gatewayFor(ctx, er); err == nil {
		if err = m.checkConnect(old, er); err == nil {
			err = m.store.reserve(&next, []EndpointRequest{er})
		}
	}
	if err != nil {
		m.networks.releaseAll(cleanupCtx, []EndpointRequest{er})
		return nil, err
	}
	connected, err := m.kernel.replace(ctx, old, &next)
	if err != nil {
		return nil, err
	}
	for _, ep := range connected.without(old) {
		if !ep.Hidden {
			shown := ep.public()
			return &shown, nil
		}
	}
	return nil, errs.NotFoundf("network %s not found", er.Network)
}

// checkConnect refuses what the networks host and none do not allow.
func (m *Manager) checkConnect(s *sandbox, er EndpointRequest) error {
	r := m.store.network(er.Network)
	switch {
	case s.NetNS == "":
		return errs.Deniedf("container cannot be disconnected from host network or connected to host network")
	case slices.ContainsFunc(s.Endpoints, func(ep endpoint) bool { return ep.Kind == hostnet.DriverNull }):
		return errs.Deniedf("container cannot be connected to multiple networks with one of the networks in private (none) mode")
	case r != nil && !r.ConfigOnly && (r.Driver == hostnet.DriverHost || r.Driver == hostnet.DriverNull):
		return errs.Deniedf("container cannot be connected to %s network", r.Name)
	}
	return nil
}

// Disconnect disconnects a running container from a network.
func (m *Manager) Disconnect(ctx context.Context, containerID, ref string, force bool) error {
	unlock, err := m.locks.Lock(ctx, containerID)
	if err != nil {
		return err
	}
	defer unlock()
	old := m.store.sandbox(containerID)
	ep, err := m.endpoint(old, containerID, ref)
	if err != nil {
		return err
	}
	next := *old
	next.Endpoints = slices.DeleteFunc(slices.Clone(old.Endpoints), func(e endpoint) bool { return e.NetworkID == ep.NetworkID })
	// When the container leaves its last swarm network that is not internal, it also leaves the gateway network.
	if !slices.ContainsFunc(next.Endpoints, func(e endpoint) bool { return e.External }) {
		next.Endpoints = slices.DeleteFunc(next.Endpoints, func(e endpoint) bool { return e.Hidden })
	}
	for _, left := range old.without(&next) {
		next.leaving = append(next.leaving, *left)
	}
	if next.needsGatewayNetwork() {
		if err := m.networks.ensureGateway(ctx); err != nil {
			return err
		}
	}
	if err := m.store.reserve(&next, nil); err != nil {
		return err
	}
	disconnected, err := m.kernel.replace(ctx, old, &next)
	if err == nil {
		m.store.detached(disconnected)
	}
	return err
}

// endpoint finds the endpoint of a container in a network.
func (m *Manager) endpoint(s *sandbox, containerID, ref string) (*endpoint, error) {
	if s != nil {
		id := ref
		if r := m.store.network(ref); r != nil {
			id = r.ID
		} else if n := m.store.swarmNetwork(ref); n != nil {
			id = n.ID
		}
		for i := range s.Endpoints {
			ep := &s.Endpoints[i]
			switch {
			case ep.Hidden || ep.NetworkID != id && ep.NetworkName != ref: // the implicit gateway endpoint, or another network
			case ep.Kind == hostnet.DriverHost:
				return nil, errs.Deniedf("container cannot be disconnected from host network or connected to host network")
			default:
				return ep, nil
			}
		}
	}
	return nil, errs.Deniedf("container %s is not connected to network %s", containerID, ref)
}

// Rename changes the name by which other containers resolve a container.
func (m *Manager) Rename(ctx context.Context, containerID, name string) error {
	unlock, err := m.locks.Lock(ctx, containerID)
	if err != nil {
		return err
	}
	defer unlock()
	old := m.store.sandbox(containerID)
	if old == nil {
		return nil
	}
	next := *old
	next.Name = name
	next.Endpoints = slices.Clone(old.Endpoints)
	for i := range next.Endpoints {
		if ep := &next.Endpoints[i]; len(ep.DNSNames) > 0 {
			ep.DNSNames = next.dnsNames(ep.Aliases, slices.Contains(ep.DNSNames, next.Hostname))
		}
	}
	return m.kernel.apply(ctx, old, &next)
}

// Unlink removes a running container's links with an alias. It is idempotent.
func (m *Manager) Unlink(ctx context.Context, containerID, alias string) error {
	unlock, err := m.locks.Lock(ctx, containerID)
	if err != nil {
		return err
	}
	defer unlock()
	if s := m.store.sandbox(containerID); s != nil {
		return m.kernel.unlink(s, alias)
	}
	return nil
}

// Adopt takes over the sandboxes of containers that have run on while the daemon was restarted, and
// deletes the others.
func (m *Manager) Adopt(ctx context.Context, running []string) error {
	var failures []error
	for _, s := range m.store.all() {
		failures = append(failures, m.adopt(ctx, s.ContainerID, slices.Contains(running, s.ContainerID)))
	}
	return errors.Join(append(failures, m.sweep())...)
}

func (m *Manager) adopt(ctx context.Context, containerID string, running bool) error {
	unlock, err := m.locks.Lock(ctx, containerID)
	if err != nil {
		return err
	}
	defer unlock()
	s := m.store.sandbox(containerID)
	if s == nil || s.served {
		return nil // the sandbox was deleted meanwhile, or this process has created it
	}
	if !running || s.NetNS != "" && !namespace.Exists(s.NetNS) {
		m.log.Info("removing sandbox: its container does not run or its network namespace is gone", "container", containerID)
		return m.kernel.apply(ctx, s, nil)
	}
	m.sealPorts(s)
	next := *s
	next.served = true // apply binds the ports and opens the resolver again
	return m.kernel.apply(ctx, s, &next)
}

// Ports returns the published ports of a running container. They may change when it is connected to a
// network or disconnected from one.
func (m *Manager) Ports(containerID string) network.PortMap {
	if s := m.store.sandbox(containerID); s != nil {
		return portMap(s.Ports)
	}
	return nil
}

// WriteFiles writes the files that Join writes, for a container without a sandbox: one in the host's
// network namespace, or without networks. It also works on the zero Manager.
func (m *Manager) WriteFiles(req SandboxRequest, onHost bool) error {
	s, err := newSandbox(req)
	if err != nil {
		return err
	}
	if onHost {
		s.Endpoints = []endpoint{{Kind: hostnet.DriverHost}}
	}
	f := &files{cfg: &m.cfg, store: m.store}
	if f.store == nil {
		f.store = &store{}
	}
	return f.write(s)
}

// HostGateway returns the addresses under which containers reach the host.
func (m *Manager) HostGateway() ([]string, error) { return m.kernel.files.hostGateway() }
