package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/network/border"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// borders keeps the rules in the sandboxes of sealed stacks in step with their seals and the addresses of the nodes.
type borders struct {
	cfg    *Config
	store  *store
	links  *link.Host
	public atomic.Pointer[[]netip.Addr] // the host's public addresses when they were last read

	names    *doorNames
	refusals refusals

	writing keylock.Mutex            // held from reading a seal until its rules are written
	written map[string]*border.Rules // by namespace; belongs to the holder of writing
}

// install writes the rules of a new sandbox.
func (b *borders) install(ctx context.Context, s *sandbox) error {
	if seal, _ := b.boundary(s.Seal); seal != nil {
		const onlyNew = true
		b.names.resolve(ctx, seal.Doors, onlyNew)
	}
	if err := b.writing.LockContext(ctx); err != nil {
		return err
	}
	defer b.writing.Unlock()
	own, err := b.readAddrs()
	if err != nil {
		return err
	}
	rules := b.rules(s, own)
	switch {
	case s.NetNS == "":
		return errs.Deniedf("the sealed stack %s cannot use the host's network", s.Seal)
	case rules == nil:
		return errs.Conflictf("this node has no seal of the stack %s", s.Seal)
	}
	return b.write(s, rules)
}

// boundary returns the seal of a stack, and the addresses of the nodes and of the services behind doors. It returns nil for
// both if either is not known, or if stack is empty, as it is for a container that is not sealed.
func (b *borders) boundary(stack string) (*cluster.Seal, *nodeapi.Border) {
	if b.cfg.Boundary != nil && stack != "" {
		if seal, nodes := b.cfg.Boundary(stack); seal != nil && nodes != nil {
			return seal, nodes
		}
	}
	return nil, nil
}

// isGuest reports whether s is sealed and ep is in an overlay network of another stack, which s has joined only for its doors.
func (s *sandbox) isGuest(ep *endpoint) bool {
	return s.Seal != "" && ep.Kind == hostnet.DriverOverlay && !ep.Ingress && !strings.HasPrefix(ep.NetworkName, s.Seal+"_")
}

// overlaySubnets returns the subnets of the sandbox's overlay networks.
func (s *sandbox) overlaySubnets() (subnets []netip.Prefix) {
	for i := range s.Endpoints {
		if ep := &s.Endpoints[i]; ep.Kind == hostnet.DriverOverlay {
			subnets = append(subnets, ep.Addrs()...)
		}
	}

	return subnets
}

// openIn returns the addresses and ports of the tasks in a network to which the doors of a seal lead.
func openIn(networkID string, seal *cluster.Seal, nodes *nodeapi.Border) (open []netip.AddrPort) {
	for _, d := range seal.Doors {
		if d.NetworkID == networkID {
			for _, a := range nodes.Targets[d.Target()].Tasks {
				open = append(open, netip.AddrPortFrom(a, d.Port))
			}
		}
	}
	return open
}

// rules returns the rules of a sandbox, or nil if its seal is not known. own are the host's public addresses.
func (b *borders) rules(s *sandbox, own []netip.Addr) *border.Rules {
	seal, nodes := b.boundary(s.Seal)
	if seal == nil {
		return nil
	}
	r := &border.Rules{Overlays: map[string][]netip.Prefix{}, Allowed: seal.Addresses, Border: *nodes}
	r.Guest, r.Doors = map[string][]netip.AddrPort{}, b.names.destinations(seal.Doors)
	r.Targets = nil // those of other stacks must not outdate the rules
	r.Nodes = cluster.SortedAddrs(slices.Concat(r.Nodes, own))
	for i := range s.Endpoints {
		switch ep := &s.Endpoints[i]; {
		case ep.Ingress:
			r.Overlays[ep.IfName] = nil
		case s.isGuest(ep):
			r.Guest[ep.IfName] = openIn(ep.NetworkID, seal, nodes)
		case ep.Kind == hostnet.DriverOverlay:
			r.Overlays[ep.IfName] = ep.Addrs()
		default: // a bridge has the containers of others
			r.Refused = append(r.Refused, ep.Addrs()...)
		}
	}
	return r
}

func (b *borders) write(s *sandbox, rules *border.Rules) error {
	if reflect.DeepEqual(b.written[s.NetNS], rules) {
		return nil
	}
	if err := namespace.DoAt(s.NetNS, rules.Write); err != nil {
		return fmt.Errorf("rules of the sealed stack %s: %w", s.Seal, err)
	}
	b.written[s.NetNS] = rules
	return nil
}

// readAddrs returns the host's public addresses, and keeps them for publicAddrs.
func (b *borders) readAddrs() ([]netip.Addr, error) {
	all, err := b.links.Addresses()
	if err != nil {
		return nil, fmt.Errorf("this host's addresses: %w", err)
	}
	public := slices.DeleteFunc(cluster.SortedAddrs(slices.Collect(maps.Keys(all))), func(a netip.Addr) bool { return !cluster.IsPublicAddr(a) })
	b.public.Store(&public)
	return public, nil
}

// publicAddrs returns the result of the last readAddrs.
func (b *borders) publicAddrs() []netip.Addr {
	if last := b.public.Load(); last != nil {
		return *last
	}
	return nil
}

// bordersSubject is the subject of the health condition for errors of update.
const bordersSubject = "this node's rules for sealed stacks"

// update rewrites the rules that are outdated. A sandbox whose seal is not known keeps its rules.
func (b *borders) update(ctx context.Context) {
	if b.writing.LockContext(ctx) != nil {
		return
	}
	defer b.writing.Unlock()
	_, readErr := b.readAddrs() // after an error, the last ones are used
	var err error
	exists := map[string]bool{}
	for _, s := range b.store.all() {
		if s.Seal == "" || s.NetNS == "" {
			continue
		}
		exists[s.NetNS] = true
		if rules := b.rules(s, b.publicAddrs()); rules != nil {
			if writeErr := b.write(s, rules); writeErr != nil && namespace.Exists(s.NetNS) {
				err = writeErr
			}
		}
	}
	maps.DeleteFunc(b.written, func(path string, _ *border.Rules) bool { return !exists[path] })
	if err = errors.Join(err, readErr); err != nil && len(exists) > 0 {
		b.cfg.Health.Set(health.DataPath, bordersSubject, err.Error())
	} else {
		b.cfg.Health.Clear(health.DataPath, bordersSubject)
	}
}

// bordersInterval is how often the host's addresses are read, and failed updates are repeated.
const bordersInterval = 5 * time.Second

func (b *borders) run(ctx context.Context) error {
	for {
		b.update(ctx)
		if poll.Sleep(ctx, bordersInterval) != nil {
			return nil
		}
	}
}

// watch periodically collects the refusals of sealed sandboxes, looks up the DNS names in their doors, and updates the rules
// if the addresses have changed. It is a separate loop because run must not wait for a name server.
func (b *borders) watch(ctx context.Context) error {
	saved := b.names.all()
	for poll.Sleep(ctx, bordersInterval) == nil {
		var doors []cluster.Door
		for _, s := range b.store.all() {
			if seal, _ := b.boundary(s.Seal); seal != nil && s.NetNS != "" {
				b.collect(s)
				doors = append(doors, seal.Doors...)
			}
		}
		if changed := b.names.refresh(ctx, doors, saved); changed != nil {
			saved = changed
			b.update(ctx)
		}
	}
	return nil
}
