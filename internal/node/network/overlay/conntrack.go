package overlay

import (
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/conntrack"
	"github.com/skep-dev/skep/internal/node/network/hostport"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// udpFlow matches UDP flows whose destination the current rules would no longer choose. Its arguments are the original
// destination, the address that replies, and the original port.
type udpFlow func(to, from netip.Addr, port uint16) bool

// maxRenewed limits the flows that move to another backend, since clients can create any number.
const maxRenewed = 1 << 14

// renewals are the UDP flows that have moved to another backend, or have to.
type renewals struct {
	newest map[nft.Ends]uint16                // latest conntrack zone of each flow
	moves  map[nft.Family]map[nft.Ends]uint16 // the new zone of each flow that has to move
}

// decide returns the action for a UDP flow, and records it in moves if it needs a new zone. leaves says that its
// backend is being removed. Such a flow expires instead if the kernel has no zones (zoneless), or if maxRenewed other
// flows are recorded already.
func (r *renewals) decide(f *conntrack.Flow, leaves, zoneless bool) conntrack.Action {
	ends, zones := nft.Ends{From: f.OriginalSource, To: f.OriginalDest}, r.moves[nft.FamilyOf(f.OriginalDest.Addr())]
	newestZone, seen := r.newest[ends]
	switch {
	case leaves && (zoneless || !seen && len(r.newest) >= maxRenewed):
		return conntrack.Expire
	// Nothing to record: the flow has never moved and stays, a newer one has replaced it, or the limit is reached.
	case !leaves && f.Zone == 0, seen && f.Zone <= newestZone, len(r.newest) >= maxRenewed && !seen:
		return conntrack.Keep
	}
	r.newest[ends] = f.Zone
	delete(zones, ends)
	if leaves {
		zones[ends] = f.Zone + 1
	}
	return conntrack.Keep
}

// forget deletes the UDP flows whose backend is gone. If the backend still runs, because it is removed from
// the load balancers before it stops, the flow moves to another one in a new conntrack zone, so that
// replies on their way still arrive. decideTCP decides about TCP flows; if it is nil, they stay.
func (w *wire) forget(stale udpFlow, stillRuns func(netip.Addr) bool, decideTCP func(*conntrack.Flow) conntrack.Action) error {
	r := renewals{newest: map[nft.Ends]uint16{}, moves: map[nft.Family]map[nft.Ends]uint16{nft.IP4: {}, nft.IP6: {}}}
	err := w.flows.ForEach(func(f *conntrack.Flow) conntrack.Action {
		to, from := f.OriginalDest.Addr(), f.ReplySource.Addr()
		switch {
		case f.Proto == unix.IPPROTO_TCP && decideTCP != nil:
			return decideTCP(f)
		case f.Proto != unix.IPPROTO_UDP || stale == nil:
			return conntrack.Keep
		}
		leaves := stale(to, from, f.OriginalDest.Port())
		if leaves && (to == from || !stillRuns(from)) { // the flow has no backend, or that has stopped
			return conntrack.Delete
		}
		return r.decide(f, leaves, w.zoneless)
	})
	for f, zones := range r.moves {
		if err != nil || len(zones) == 0 {
			continue
		}
		err = w.nft.Renew(f, w.zones, zones, func(e nft.Ends) bool { _, known := r.newest[e]; return known })
	}
	if errors.Is(err, nft.ErrNoZones) {
		w.zoneless = true
		return w.forget(stale, stillRuns, decideTCP)
	}
	return err
}

// staleVIPFlows returns a match for flows to virtual IPs that lead to none of the current backends, and these backends
// by virtual IP. It returns nil if the change from was to now cannot have left such flows.
func staleVIPFlows(was, now *taskRules) (udpFlow, map[netip.Addr][]netip.Addr) {
	allowed := map[netip.Addr][]netip.Addr{}
	for id, t := range now.vips {
		if was != nil && was.vips[id] != nil && subset(was.vips[id].backends, t.backends) && was.vips[id].svc.VIP == t.svc.VIP {
			continue // the service has the same virtual IP and has lost no backend
		}
		allowed[t.svc.VIP] = t.backends
	}
	if was != nil {
		for id, t := range was.vips {
			if now.vips[id] == nil && allowed[t.svc.VIP] == nil {
				allowed[t.svc.VIP] = nil
			}
		}
	}
	if len(allowed) == 0 {
		return nil, nil
	}
	return func(to, from netip.Addr, _ uint16) bool {
		backends, ours := allowed[to]
		return ours && !slices.Contains(backends, from)
	}, allowed
}

// staleMeshFlows is staleVIPFlows for published ports.
func staleMeshFlows(was, now *meshState) udpFlow {
	allowed := map[hostport.Key][]netip.Addr{}
	for p, to := range now.ports {
		if p.Proto != unix.IPPROTO_UDP {
			continue
		}
		if was != nil {
			old, ok := was.ports[p]
			if ok && old.like(to) && subset(old.backends, to.backends) {
				continue
			}
			if ok && !old.like(to) { // the target port or the allowed clients have changed: all flows are stale
				allowed[p] = nil
				continue
			}
		}
		allowed[p] = to.backends
	}
	if was != nil {
		for p := range was.ports {
			if _, exists := now.ports[p]; !exists && p.Proto == unix.IPPROTO_UDP {
				allowed[p] = nil
			}
		}
	}
	if len(allowed) == 0 {
		return nil
	}
	return func(to, from netip.Addr, port uint16) bool {
		backends, ours := allowed[hostport.Key{Addr: to, Proto: unix.IPPROTO_UDP, Port: port}]
		// Unless the port is published at this very address, use the entry for all addresses.
		if _, single := now.ports[hostport.Key{Addr: to, Proto: unix.IPPROTO_UDP, Port: port}]; !ours && !single {
			all := netip.IPv4Unspecified()
			if to.Is6() {
				all = netip.IPv6Unspecified()
			}
			backends, ours = allowed[hostport.Key{Addr: all, Proto: unix.IPPROTO_UDP, Port: port}]
		}
		// Match flows that DNAT has sent into the ingress network, and flows without DNAT (to == from), which began while
		// the port had no backend. Flows that other rules have translated stay.
		translated := now.subnets.Contains(from)
		return ours && (translated || to == from) && !slices.Contains(backends, from)
	}
}

func subset(a, b []netip.Addr) bool {
	for _, x := range a {
		if !slices.Contains(b, x) {
			return false
		}
	}
	return true
}
