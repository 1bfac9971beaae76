package firewall

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// Ports maps published ports to the targets of DNAT. A port whose target is itself is open, without NAT.
type Ports map[hostport.Key]netip.AddrPort

// Without returns the ports that q does not have, or has with another target.
func (p Ports) Without(q Ports) Ports {
	return without(p, q, func(a, b netip.AddrPort) bool { return a == b })
}

// Publish redirects packets for the ports to their targets. clients are the networks outside the host that
// may connect, sorted and without overlaps; without any, all may. That restriction is written before the ports open.
func (r *Rules) Publish(ports Ports, clients []netip.Prefix) error {
	if len(ports) == 0 {
		return nil
	}
	if err := r.changeClients(ports.clientLimits(clients), true); err != nil {
		return err
	}
	return r.changes.Add(change{ports: ports, add: true})
}

// Withdraw undoes Publish. It ignores ports that are not published.
func (r *Rules) Withdraw(ports Ports, clients []netip.Prefix) error {
	if len(ports) == 0 {
		return nil
	}
	return errors.Join(r.changes.Add(change{ports: ports}), r.changeClients(ports.clientLimits(clients), false))
}

// change adds or removes published ports, or replaces sources.
type change struct {
	ports                  Ports
	add                    bool
	oldSources, newSources Sources
}

// change updates single elements of the sets in the kernel. If the rules there are not as expected, it
// writes all of them.
func (r *Rules) change(changes []change) error {
	r.lock()
	defer r.unlock()
	oldPorts, oldSources := maps.Clone(r.forward), maps.Clone(r.sources)
	for _, ch := range changes {
		for port := range ch.oldSources {
			delete(r.sources, port)
		}
		maps.Copy(r.sources, ch.newSources)
		for k, v := range ch.ports {
			if ch.add {
				r.forward[k] = v
			} else if r.forward[k] == v {
				delete(r.forward, k)
			}
		}
	}
	if r.built == nil || !slices.Equal(r.families(), r.built.families) {
		return r.build()
	}
	removedPorts, addedPorts := oldPorts.Without(r.forward), r.forward.Without(oldPorts)
	before, after := oldPorts.atContainers(), r.forward.atContainers()
	removedSources, addedSources := without(oldSources, r.sources, Source.Equal), without(r.sources, oldSources, Source.Equal)
	if len(removedPorts)+len(addedPorts)+len(removedSources)+len(addedSources) == 0 {
		return nil
	}
	b := r.nft.Batch()
	for _, f := range r.built.families {
		t := nft.TableOf(f, r.table())
		eachPort(t, removedPorts, b.Del)
		eachPort(t, addedPorts, b.Add)
		eachPublished(t, before.Without(after), b.Del)
		eachPublished(t, after.Without(before), b.Add)
	}
	if r.filtersBridged() {
		t := nft.TableOf(nft.Bridge, r.table())
		eachSource(t, removedSources, b.Del)
		eachSource(t, addedSources, b.Add)
	}
	if err := b.Commit(); err != nil {
		r.cfg.Log.Info("firewall rules written again", "err", err)
		return r.build()
	}
	return nil
}

// portMaps returns the maps from published ports to their targets: of ports at every address of the host,
// and of those at single addresses.
func portMaps(t *nft.Table) (anyAddr, addr *nft.Set) {
	return t.Targets("ports", nft.Proto, nft.Port), t.Targets("address-ports", nft.Dest, nft.Proto, nft.Port)
}

// openPorts returns the set of containers' ports that are open without NAT.
func openPorts(t *nft.Table) *nft.Set { return t.Set("open-ports", nft.Dest, nft.Proto, nft.Port) }

// publishedPorts returns the set of containers' ports that trusted interfaces reach without NAT.
func publishedPorts(t *nft.Table) *nft.Set {
	return t.Set("published-ports", nft.Dest, nft.Proto, nft.Port)
}

// atContainers returns the same ports keyed by the container's address and port instead of the host's. It omits those
// that are only published at the host's loopback address.
func (p Ports) atContainers() Ports {
	out := Ports{}
	for k, to := range p {
		if !k.Addr.IsLoopback() {
			out[hostport.Key{Addr: to.Addr(), Proto: k.Proto, Port: to.Port()}] = to
		}
	}
	return out
}

// eachPublished calls do with the elements of the set of published ports.
func eachPublished(t *nft.Table, ports Ports, do func(*nft.Set, ...nft.Element)) {
	set := publishedPorts(t)
	for k := range ports {
		if t.Matches(k.Addr) {
			do(set, nft.Element{Key: append(k.Addr.AsSlice(), nft.PortKey(k.Proto, k.Port)...)})
		}
	}
}

// eachPort calls do with the elements of the port maps.
func eachPort(t *nft.Table, ports Ports, do func(*nft.Set, ...nft.Element)) {
	anyAddr, addr := portMaps(t)
	open := openPorts(t)
	for k, to := range ports {
		key := nft.PortKey(k.Proto, k.Port)
		switch {
		// Skip ports of the other family, and IPv6 ports with an IPv4 target, which a relay serves instead of DNAT.
		case nft.FamilyOf(k.Addr) != nft.Family(t.Family), nft.FamilyOf(to.Addr()) != nft.Family(t.Family):
		case netip.AddrPortFrom(k.Addr, k.Port) == to: // the port is its own target: accepted without NAT
			do(open, nft.Element{Key: append(k.Addr.AsSlice(), key...)})
		case k.Addr.IsUnspecified():
			do(anyAddr, nft.Target(key, to))
		default:
			do(addr, nft.Target(append(k.Addr.AsSlice(), key...), to))
		}
	}
}

// clients are the networks outside the host that may connect to ports of containers. Ports without an entry
// accept any client.
type clients map[hostport.Key][]netip.Prefix

// clientLimits returns entries that restrict the targets of the published ports to the networks in limit. If limit is
// empty, there are none.
func (p Ports) clientLimits(limit []netip.Prefix) clients {
	out := clients{}
	for at, to := range p {
		if len(limit) > 0 {
			out[hostport.Key{Addr: to.Addr(), Proto: at.Proto, Port: to.Port()}] = limit
		}
	}
	return out
}

// changeClients adds or removes entries of clients.
func (r *Rules) changeClients(c clients, add bool) error {
	if len(c) == 0 {
		return nil
	}
	r.lock()
	defer r.unlock()
	if add {
		maps.Copy(r.clients, c)
	} else {
		maps.DeleteFunc(r.clients, func(k hostport.Key, _ []netip.Prefix) bool { return c[k] != nil })
	}
	return r.build()
}

// onlyClients rejects connections to a container's port from other addresses than its clients'.
func (b *builder) onlyClients(fwd nft.ChainRef) {
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(b.clients)), func(k hostport.Key) bool { return nft.FamilyOf(k.Addr) != b.f })
	if len(keys) == 0 {
		return
	}
	slices.SortFunc(keys, func(x, y hostport.Key) int {
		return cmp.Or(x.Addr.Compare(y.Addr), cmp.Compare(x.Proto, y.Proto), cmp.Compare(x.Port, y.Port))
	})
	strangers := b.Chain(b.t, "strangers")
	b.Reject(strangers, nil, nft.PortUnreachable)
	for _, k := range keys {
		b.rule(fwd, nft.Is(nft.Dest, k.Addr), nft.Transport(k.Proto), nft.ToPort(k.Port), b.NotFrom(fwd, b.clients[k]), nft.Jump(strangers.Name))
	}
}

// Target returns the target of a published port for a relay, or false if the client is refused.
func (r *Rules) Target(key hostport.Key, client netip.Addr) (netip.AddrPort, bool) {
	r.lock()
	defer r.unlock()
	to, ok := r.forward[key]
	allowed := r.clients[hostport.Key{Addr: to.Addr(), Proto: key.Proto, Port: to.Port()}]
	containsClient := func(p netip.Prefix) bool { return p.Contains(client) }
	return to, ok && (len(allowed) == 0 || client.IsLoopback() || slices.ContainsFunc(allowed, containsClient))
}
