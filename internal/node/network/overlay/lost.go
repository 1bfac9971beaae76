package overlay

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/node/network/tcpprobe"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// A task that ends with its host cannot close its connections. The rules answer packets to its address with a reset, and
// package tcpprobe makes the ends that only wait to read send such a packet.

// lostAddrs returns the addresses of the tasks on other hosts that are lost, except those that a successor has.
func (v *view) lostAddrs() map[netip.Addr]bool {
	lost := map[netip.Addr]bool{}
	for _, e := range v.endpoints {
		if e.Lost && e.NodeID != v.self.node { // a node that returns may hear that it is lost itself
			lost[e.Addr] = true
		}
	}

	for _, e := range v.endpoints {
		if !e.Lost {
			delete(lost, e.Addr)
		}
	}

	return lost
}

// rejected returns the addresses, in both families, to which the rules reject packets.
func (v *view) rejected() map[netip.Addr]bool {
	all := map[netip.Addr]bool{}
	for _, a := range slices.AppendSeq(slices.Clone(v.gone), maps.Keys(v.lost)) {
		v.addInBoth(all, a)
	}

	return all
}

// addInBoth adds an address and its IPv6 counterpart to a set. It ignores the zero address.
func (v *view) addInBoth(set map[netip.Addr]bool, a netip.Addr) {
	if !a.IsValid() {
		return
	}

	for _, a := range v.inBoth(a) {
		set[a] = true
	}
}

// abandonedSince returns the addresses at which containers may be connected to a task of old that has not closed its
// connections: it is lost now, or has vanished while it served. A task that stops in order is left out, since a search
// for sockets takes milliseconds in each container.
func (v *view) abandonedSince(old *view) map[netip.Addr]bool {
	exists := make(map[string]bool, len(v.endpoints))
	for _, e := range v.endpoints {
		exists[e.TaskID] = true
	}

	addrs := map[netip.Addr]bool{}
	for _, e := range old.endpoints {
		lost := v.lost[e.Addr] && !old.lost[e.Addr]
		vanished := e.Serving && !exists[e.TaskID]
		if lost || vanished {
			old.addAddrsOf(addrs, e)
		}
	}

	return addrs
}

// addAddrsOf adds the address of a task to a set, and the virtual IPs that lead to the task.
func (v *view) addAddrsOf(set map[netip.Addr]bool, e *nodeapi.Endpoint) {
	v.addInBoth(set, e.Addr)

	own := v.targets[e.ServiceID]
	if own == nil {
		return
	}
	v.addInBoth(set, own.svc.VIP)

	if own.svc.Share == nil {
		return
	}
	for _, t := range v.targets {
		if t.svc.Name == own.svc.Share.Of {
			v.addInBoth(set, t.svc.VIP)
		}
	}
}

// abandonedEarlier is abandonedSince for the first view of a process. It has all virtual IPs, because the services of the
// tasks that have vanished meanwhile are not known.
func (v *view) abandonedEarlier() map[netip.Addr]bool {
	addrs := maps.Clone(v.rejects)
	if len(addrs) == 0 {
		return nil
	}

	for _, t := range v.targets {
		v.addInBoth(addrs, t.svc.VIP)
	}

	return addrs
}

// abandoned has, by network, the addresses whose connections have yet to be probed.
type abandoned map[string]map[netip.Addr]bool

// add records addresses of a network, except of the ingress network, whose clients the mesh probes.
func (all abandoned) add(v *view, addrs map[netip.Addr]bool) {
	if len(addrs) == 0 || v.net.Ingress {
		return
	}

	maps.Copy(addrs, all[v.net.ID])
	all[v.net.ID] = addrs
}

// probe probes the connections of containers to the recorded addresses, and forgets these. It skips the dirty networks,
// whose rules may not reject the addresses yet.
func (all abandoned) probe(ctx context.Context, dirty map[string]bool, sandboxesOf func(networks map[string]bool) []*sandbox) {
	for id, addrs := range all {
		if dirty[id] {
			continue
		}
		delete(all, id)

		for _, sb := range sandboxesOf(map[string]bool{id: true}) {
			if err := sb.probe(ctx, addrs); err != nil && ctx.Err() == nil {
				sb.log.Warn("idle connections to a lost task stay open until they send", "network", id, "namespace", sb.path, "err", err)
			}
		}
	}
}

// probe probes the container's connections to the addresses.
func (sb *sandbox) probe(ctx context.Context, remotes map[netip.Addr]bool) error {
	if err := sb.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer sb.ioLock.Unlock()

	if sb.wire == nil {
		return nil // the namespace is gone, or has no rules yet
	}

	waiting, err := tcpprobe.Waiting(sb.wire.ns, remotes)
	if err != nil {
		return err
	}

	return tcpprobe.Send(sb.wire.ns, waiting)
}
