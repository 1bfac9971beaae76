package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/border"
	"github.com/skep-dev/skep/internal/node/network/claims"
	"github.com/skep-dev/skep/internal/node/network/dns"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/node/network/overlay"
)

// kernel creates, changes and deletes sandboxes: namespaces, interfaces, rules and sockets. The caller
// holds the lock of the container.
type kernel struct {
	store    *store
	claims   *claims.Store
	spaces   *namespace.Pool
	links    *link.Host
	firewall *firewall.Rules
	overlay  *overlay.Overlay
	ports    *ports
	resolver *dns.Resolver
	files    *files
	legacy   *legacyLinks
	borders  *borders
}

// replace turns the sandbox of a running container into the reserved record next, or creates it for a container that
// starts if old is nil. It adds to next what only the host can choose, the namespace and the published ports, and
// returns it. After an error, the sandbox is as before.
func (k *kernel) replace(ctx context.Context, old, next *sandbox) (_ *sandbox, err error) {
	copied := *next // other goroutines read the reserved record, so it must not change
	next = &copied
	previous := old
	if old == nil {
		previous = &sandbox{}
		next.served = true
		if !next.onHost() {
			next.NetNS, err = k.spaces.Take()
		}
	}
	if old != nil {
		err = checkRoutes(old, next)
	}
	if err == nil {
		next.Resolver = previous.Resolver || k.files.needsResolver(next)
		// Reserve the published ports at the start, and again when the default routes change, because the ports lead to
		// the endpoints with those routes. Records of early releases lack Published, and keep their ports.
		if old == nil || next.Published != nil && !next.sameRoutes(old) {
			next.Ports, err = k.ports.reserve(next, previous.Ports)
		}
	}
	if err != nil && old != nil { // nothing has changed yet
		err = errors.Join(err, k.store.save(old))
		for _, ep := range next.without(old) {
			k.claims.Release(context.WithoutCancel(ctx), ep.Claim)
		}
		return nil, err
	}
	if err == nil {
		err = k.apply(ctx, old, next)
	}
	if err != nil {
		return nil, errors.Join(err, k.undo(ctx, old, next))
	}
	return next, nil
}

// apply turns the sandbox old into next. If old is nil, it creates next for a container that starts;
// if next is nil, it deletes old. The record is on disk before anything is created, and until
// everything is deleted, so that a crash leaves nothing unknown. Claims to addresses are released last:
// until then, the addresses must not be assigned to another host.
func (k *kernel) apply(ctx context.Context, old, next *sandbox) error {
	// After an error, a deletion (next is nil) continues with the other steps, and so does the adoption of a running
	// container (it becomes served). Other changes stop at the error, and replace undoes them.
	return k.change(ctx, old, next, next == nil || old != nil && !old.served && next.served)
}

// undo returns to the sandbox old, which may be nil, after apply could not turn it into next. It continues
// after an error.
func (k *kernel) undo(ctx context.Context, old, next *sandbox) error {
	ctx = context.WithoutCancel(ctx)
	var errs []error
	if old != nil {
		for _, ep := range old.without(next) { // it may still be attached
			errs = append(errs, k.detach(ctx, old, ep))
		}
	}
	return errors.Join(append(errs, k.change(ctx, next, old, true))...)
}

// change implements apply and undo. If bestEffort is set, it continues with the other steps after an error.
func (k *kernel) change(ctx context.Context, old, next *sandbox, bestEffort bool) (err error) {
	if next != nil {
		if err = k.store.save(next); err != nil && !bestEffort {
			return err
		}
	}
	from, to := k.plan(old), k.plan(next)
	for _, stage := range planSandbox(from, to) {
		failures := make([]error, len(stage))
		var all sync.WaitGroup
		for i, st := range stage {
			all.Go(func() { failures[i] = k.run(ctx, st, from.sandbox, to.sandbox) })
		}
		all.Wait()
		if err = errors.Join(slices.Insert(failures, 0, err)...); err != nil && !bestEffort {
			return err
		}
	}
	if err == nil && next == nil {
		err = k.store.remove(old.ContainerID)
	}
	if err != nil {
		return fmt.Errorf("sandbox of %s: %w", from.ContainerID, err)
	}
	for _, ep := range from.without(to.sandbox) {
		k.claims.Release(ctx, ep.Claim)
	}
	return nil
}

// plan returns what planSandbox needs to know of a sandbox, which may be nil.
func (k *kernel) plan(s *sandbox) planned {
	if s == nil {
		return planned{sandbox: &sandbox{}}
	}
	return planned{s, k.ports.targets(s)}
}

// run executes one step of a plan.
func (k *kernel) run(ctx context.Context, st step, old, next *sandbox) error {
	switch st.action {
	case installBorder:
		return k.borders.install(ctx, next)
	case closeLinkLocal:
		return namespace.DoAt(next.NetNS, border.CloseLinkLocal)
	case closeOutside:
		return namespace.DoAt(next.NetNS, border.Offline{Overlays: next.overlaySubnets()}.Write)
	case closeResolver:
		k.resolver.Close(old.ContainerID)
	case withdrawPorts:
		return errors.Join(k.legacy.close(old), k.ports.withdraw(old, st.ports))
	case guardSources:
		return k.firewall.SetSources(old.sources(), next.sources())
	case detach:
		return inNetwork(st.endpoint, k.detach(ctx, old, st.endpoint))
	case attach:
		return inNetwork(st.endpoint, k.attach(ctx, next, st.endpoint))
	case reattach:
		// The swarm may have removed the network while the daemon was not running.
		if err := k.attachOverlay(ctx, next, st.endpoint); !errdefs.IsNotFound(err) {
			return inNetwork(st.endpoint, err)
		}
	case configure:
		return namespace.DoAt(next.NetNS, next.configure)
	case setRoutes:
		return namespace.DoAt(next.NetNS, next.setRoutes)
	case holdPorts:
		k.ports.hold(next)
	case openResolver:
		return namespace.DoAt(next.NetNS, func(ns netns.NsHandle) error { return k.resolver.Open(next.ContainerID, ns) })
	case writeFiles:
		return k.files.write(next)
	case updateFiles:
		return k.files.update(old, next)
	case publishPorts:
		if err := k.ports.publish(next, st.ports); err != nil {
			return err
		}
		return k.legacy.open(next)
	case removeNamespace:
		k.borders.collect(old) // a task that was refused often ends at once
		return namespace.Remove(old.NetNS)
	case releasePorts:
		return k.ports.release(old.ContainerID, slices.DeleteFunc(slices.Clone(old.Ports), func(b binding) bool { return slices.Contains(next.Ports, b) }))
	}
	return nil
}

// loadIntoFirewall adds an existing sandbox to the firewall's state, without writing rules.
func (k *kernel) loadIntoFirewall(s *sandbox) {
	k.firewall.LoadContainer(k.ports.targets(s), s.Clients, s.sources(), k.legacy.accepted(s))
}

// inNetwork wraps an error with the name of the endpoint's network. It returns nil for nil.
func inNetwork(ep *endpoint, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("network %s: %w", ep.NetworkName, err)
}

// hasSettings reports whether sandbox.configure has something to do. For most containers it has not, which saves
// entering their namespace.
func (s *sandbox) hasSettings() bool {
	return !s.onHost() && (len(s.sysctls) > 0 || s.inIngress())
}

// configure applies the settings that concern the whole namespace. The calling thread is in it.
func (s *sandbox) configure(ns netns.NsHandle) error {
	if gw := s.gateway(false); gw != nil && s.inIngress() { // false: IPv4
		if err := untrackRequests(ns, gw.IfName, s.Ports); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.sysctls)) {
		path := strings.ReplaceAll(key, ".", "/")
		if !strings.HasPrefix(path, "net/") || strings.Contains(path, "//") {
			continue // not of a network namespace: the runtime sets it
		}
		if _, err := namespace.Set(path, s.sysctls[key]); err != nil {
			return errs.Invalidf("sysctl %s: %v", key, err)
		}
	}
	return nil
}

const tableAnswers = "skep-answers"

// untrackRequests exempts UDP packets to the ports of a task in the ingress network from connection
// tracking on its gateway interface. A socket that is not bound to an address answers from the ingress
// address, and the overlay's SNAT rule replaces that by the address of the gateway interface. That SNAT
// would fail if the request had been tracked with the same pair of addresses and ports.
func untrackRequests(ns netns.NsHandle, ifname string, bs []binding) error {
	bs = slices.DeleteFunc(slices.Clone(bs), func(b binding) bool { return hostport.Protocols[b.Proto] != unix.IPPROTO_UDP })
	if len(bs) == 0 {
		return nil
	}
	c := nft.On(ns)
	defer c.Close()
	b := c.Batch()
	raw := b.BaseChain(b.EnsureTable(nft.IP4, tableAnswers), "raw", nft.Raw)
	for _, p := range bs {
		b.Rule(raw, nft.Iif(ifname), nft.Transport(unix.IPPROTO_UDP), nft.ToPort(p.ContainerPort), nft.NoTrack())
	}
	return b.Commit()
}
