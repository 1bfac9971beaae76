package network

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/firewall"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// legacyLinks opens the links of containers in the default network (docker run --link). With
// --icc=false, the bridge isolates containers from each other. A container still reaches the exposed
// ports of those to which it has a link: both get a route to each other by way of the host, whose
// rules accept these connections.
type legacyLinks struct {
	store    *store
	firewall *firewall.Rules
}

// legacyLink leads from one running container to another.
type legacyLink struct{ from, to *sandbox }

// open adds the routes and firewall rules for the links from and to a container that was connected to the network.
// The routes stay when a link is closed: without the rules, the host drops the packets that take them.
func (l *legacyLinks) open(s *sandbox) error {
	var err error
	for _, pair := range l.of(s) {
		pair.each(func(from, to *endpoint, ipv6 bool) {
			err = errors.Join(err, routeByHost(pair.from, from, to.addr(ipv6).Addr(), ipv6), routeByHost(pair.to, to, from.addr(ipv6).Addr(), ipv6))
		})
	}
	return errors.Join(err, l.firewall.SetLinks(l.addrs(s), l.accepted(s)))
}

// close closes the links from and to a container, including those to containers that have ended: the
// next container may get their address.
func (l *legacyLinks) close(s *sandbox) error { return l.firewall.SetLinks(l.addrs(s), nil) }

// of returns the links from and to s.
func (l *legacyLinks) of(s *sandbox) (all []legacyLink) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	for _, ep := range l.store.isolatedLocked(s) {
		id := ep.NetworkID
		for _, o := range l.store.sandboxes {
			if o.ContainerID == s.ContainerID || o.in(id) == nil {
				continue
			}
			if s.hasLink(o, id) {
				all = append(all, legacyLink{s, o})
			}
			if o.hasLink(s, id) {
				all = append(all, legacyLink{o, s})
			}
		}
	}
	return all
}

// isolatedLocked returns the endpoints of s in a network that isolates its containers.
func (st *store) isolatedLocked(s *sandbox) (all []*endpoint) {
	for i := range s.Endpoints {
		if r := st.networks[s.Endpoints[i].NetworkID]; r != nil && r.Default && !r.ICC {
			all = append(all, &s.Endpoints[i])
		}
	}
	return all
}

// addrs returns the addresses of s that its links connect.
func (l *legacyLinks) addrs(s *sandbox) (all []netip.Addr) {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	for _, ep := range l.store.isolatedLocked(s) {
		for _, a := range ep.Addrs() {
			all = append(all, a.Addr())
		}
	}
	return all
}

// accepted returns the connections that the firewall accepts for the links from and to s.
func (l *legacyLinks) accepted(s *sandbox) firewall.Links {
	all := firewall.Links{}
	for _, one := range l.of(s) {
		maps.Copy(all, one.accepted())
	}
	return all
}

func (l legacyLink) accepted() firewall.Links {
	out := firewall.Links{}
	l.each(func(from, to *endpoint, ipv6 bool) {
		ports := slices.Concat(l.to.Exposed, slices.Collect(maps.Keys(l.to.Published)))
		for _, p := range ports {
			out[firewall.Link{From: from.addr(ipv6).Addr(), To: hostport.Key{Addr: to.addr(ipv6).Addr(), Proto: hostport.Protocols[string(p.Proto())], Port: p.Num()}}] = true
		}
	})
	return out
}

// each calls do with both ends of a link, for each family that both have.
func (l legacyLink) each(do func(from, to *endpoint, ipv6 bool)) {
	for i := range l.from.Endpoints {
		from := &l.from.Endpoints[i]
		for _, ipv6 := range hostnet.Families {
			if to := l.to.in(from.NetworkID); to != nil && from.Kind == hostnet.DriverBridge && from.addr(ipv6).IsValid() && to.addr(ipv6).IsValid() {
				do(from, to, ipv6)
			}
		}
	}
}

// hasLink reports whether s has a link to o in a network.
func (s *sandbox) hasLink(o *sandbox, networkID string) bool {
	return slices.ContainsFunc(s.in(networkID).Links, func(l string) bool {
		ref, _ := cutLink(l)
		return o.is(ref)
	})
}

// routeByHost routes packets for a neighbour through the host.
func routeByHost(s *sandbox, ep *endpoint, neighbour netip.Addr, ipv6 bool) error {
	via := ep.gateway(ipv6)
	if !via.IsValid() || via.IsUnspecified() {
		return nil
	}
	err := namespace.DoAt(s.NetNS, func(ns netns.NsHandle) error { return link.RouteNeighbour(ns, ep.IfName, neighbour, via) })
	if link.Unusable(err) || !namespace.Exists(s.NetNS) {
		return nil // the container is ending, or has set its interface down
	}
	return err
}

// hosts returns the lines of /etc/hosts for the links of s in networks without a resolver.
func (l *legacyLinks) hosts(s *sandbox) string {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	var b strings.Builder
	for i := range s.Endpoints {
		ep := &s.Endpoints[i]
		if len(ep.DNSNames) > 0 {
			continue
		}
		for _, one := range ep.Links {
			ref, alias := cutLink(one)
			for _, other := range l.store.sandboxes {
				if to := other.in(ep.NetworkID); to != nil && other.is(ref) {
					for _, a := range to.Addrs() {
						fmt.Fprintf(&b, "%s\t%s %s %s\n", a.Addr(), alias, other.Hostname, other.Name)
					}
				}
			}
		}
	}
	return b.String()
}

// unlink removes the links with an alias from a running container: its names, its rules and the connections that they
// have accepted.
func (k *kernel) unlink(old *sandbox, alias string) error {
	next := *old
	next.Endpoints = slices.Clone(old.Endpoints)
	for i := range next.Endpoints {
		ep := &next.Endpoints[i]
		ep.Links = slices.DeleteFunc(slices.Clone(ep.Links), func(l string) bool { _, a := cutLink(l); return a == alias })
	}
	if err := k.store.save(&next); err != nil {
		return errors.Join(err, k.store.save(old))
	}
	before, after := k.legacy.accepted(old), k.legacy.accepted(&next)
	err := k.firewall.SetLinks(k.legacy.addrs(&next), after)
	if err == nil && len(before) > len(after) {
		err = k.ports.flows.Add(func(f *conntrack.Flow) bool {
			l := firewall.Link{From: f.OriginalSource.Addr(), To: hostport.Key{Addr: f.OriginalDest.Addr(), Proto: f.Proto, Port: f.OriginalDest.Port()}}
			return before[l] && !after[l]
		})
	}
	return errors.Join(err, editHosts(&next, func(text string) string {
		// The other container may have another address by now, so the lines are found by their form: ADDRESS ALIAS
		// HOSTNAME NAME. The standard lines in hostsHead stay.
		return strings.Join(slices.DeleteFunc(strings.SplitAfter(text, "\n"), func(line string) bool {
			words := strings.Fields(line)
			return len(words) == 4 && words[1] == alias && !strings.Contains(hostsHead, line)
		}), "")
	}))
}

// cutLink splits a link into its container and its alias, which is the container if it has none.
func cutLink(l string) (ref, alias string) {
	ref, alias, ok := strings.Cut(l, ":")
	ref = strings.TrimPrefix(ref, "/")
	if !ok {
		alias = ref
	}
	return ref, alias[strings.LastIndex(alias, "/")+1:]
}
