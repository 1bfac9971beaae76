package overlay

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/hostport"
)

// ownerSearchInterval is the interval between searches for the program that uses a port.
const ownerSearchInterval = time.Minute

// meshOwner is the owner of the mesh's ports in the host's table.
const meshOwner = "the routing mesh"

// Owners that are reported if no program is found.
const (
	unknownOwner = "another program"
	otherNode    = "another swarm node in this network namespace"
)

// meshPorts reserves the published ports on this host, except for those that other programs use.
type meshPorts struct {
	table      *hostport.Table
	six        bool                       // the host has IPv6
	held       map[hostport.Key]bool      // reserved ports; true if they are relayed
	taken      map[hostport.Key]string    // ports that others use, with the program if it is known
	searchedAt map[hostport.Key]time.Time // when the program was searched for
	activity   *activity
	// published are the wanted ports, which the relays read.
	published atomic.Pointer[map[hostport.Key]publication]
}

// at returns the publication of a port, or false if there is none any more.
func (h *meshPorts) at(p hostport.Key) (to publication, ok bool) {
	if all := h.published.Load(); all != nil {
		to, ok = (*all)[p]
	}
	return to, ok
}

// acquire reserves the ports that are not reserved yet, and finds the programs that use the rest.
// otherNodesPorts returns the ports of other swarm nodes in the network namespace.
func (h *meshPorts) acquire(want map[hostport.Key]publication, otherNodesPorts func() ([]hostport.Key, error)) error {
	// First release the ports that must be bound again: those that gain or lose their relay, and unwanted ones that
	// conflict with a wanted one, such as the same port at another address.
	var moved []hostport.Key
	for p, relayed := range h.held {
		to, stays := want[p]
		if stays && relayed != to.relayed() || !stays && slices.ContainsFunc(slices.Collect(maps.Keys(want)), p.Meets) {
			moved = append(moved, p)
			delete(h.held, p)
		}
	}
	err := h.table.Release(meshOwner, moved...)
	var others []hostport.Key
	if slices.ContainsFunc(slices.Collect(maps.Keys(want)), func(p hostport.Key) bool { _, has := h.held[p]; return !has }) {
		var readErr error
		others, readErr = otherNodesPorts()
		err = errors.Join(err, readErr)
	}
	var inUse []hostport.Key
	for p, to := range want {
		if _, has := h.held[p]; has {
			continue
		}
		if slices.ContainsFunc(others, p.Meets) {
			h.taken[p] = otherNode
			continue
		}
		err, takenErr := h.hold(p, to), hostport.Taken{}
		switch {
		case err == nil:
			h.forget(p)
			h.held[p] = to.relayed()
		case errors.As(err, &takenErr):
			h.taken[p] = takenErr.Owner
		case !errors.Is(err, unix.EADDRINUSE):
			h.taken[p] = err.Error()
		case time.Since(h.searchedAt[p]) > ownerSearchInterval:
			inUse = append(inUse, p)
		}
	}
	owners := h.table.Owners(inUse)
	for _, p := range inUse {
		h.searchedAt[p] = time.Now()
		h.taken[p] = cmp.Or(owners[p], unknownOwner)
	}
	for p := range h.taken {
		if _, wanted := want[p]; !wanted {
			h.forget(p)
		}
	}
	return err
}

func (h *meshPorts) hold(p hostport.Key, to publication) error {
	if to.relayed() {
		return h.table.HoldEach(meshOwner, p, h.afterWaking(p))
	}
	return h.table.HoldFor(meshOwner, p, h.ipv4Target(p))
}

// ipv4Target returns the target for IPv6 connections that no rule redirects: the same port at 127.0.0.1, which the
// rules redirect. Both the task and the rules then see the node as the client, so the returned function itself checks
// whether the real client may connect. It is nil unless p is at [::].
func (h *meshPorts) ipv4Target(p hostport.Key) hostport.TargetFunc {
	if p.Addr != netip.IPv6Unspecified() {
		return nil
	}
	to := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), p.Port)
	return func(_ hostport.Key, client netip.Addr) (netip.AddrPort, bool) {
		pub, ok := h.at(p)
		return to, ok && (client.IsLoopback() || pub.admits(client))
	}
}

// inBoth adds the IPv6 port to each IPv4 port, if the host has IPv6. It leaves out ports that only some clients
// may use: a relay serves IPv6, which hides the client's address from the rules. Ports with the PROXY protocol are
// added all the same, because their relay checks the client itself.
func (h *meshPorts) inBoth(ports map[hostport.Key]publication) map[hostport.Key]publication {
	all := maps.Clone(ports)
	for p, to := range ports {
		six := hostport.Key{Addr: netip.IPv6Unspecified(), Proto: p.Proto, Port: p.Port}
		if h.six && p.Addr == netip.IPv4Unspecified() && all[six].target == nil && (len(to.from()) == 0 || to.proxy != 0) {
			all[six] = to
		}
	}
	return all
}

// dropForeignAddrs removes the ports that are published at an address which this host does not have.
func (m *mesh) dropForeignAddrs(ports map[hostport.Key]publication) error {
	specific := func(p hostport.Key) bool { return !p.Addr.IsUnspecified() && !p.Addr.IsLoopback() }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(ports)), specific) {
		return nil
	}
	own, err := m.cfg.Links.Addresses()
	if err != nil {
		return err
	}
	maps.DeleteFunc(ports, func(p hostport.Key, _ publication) bool { return specific(p) && !own[p.Addr] })
	return nil
}

func (h *meshPorts) forget(p hostport.Key) {
	delete(h.taken, p)
	delete(h.searchedAt, p)
}

// release releases all ports except for those to keep.
func (h *meshPorts) release(keep map[hostport.Key]publication) error {
	gone := slices.DeleteFunc(slices.Collect(maps.Keys(h.held)), func(p hostport.Key) bool { _, stays := keep[p]; return stays })
	for _, p := range gone {
		delete(h.held, p)
	}
	if keep == nil {
		clear(h.taken)
		clear(h.searchedAt)
	}
	return h.table.Release(meshOwner, gone...)
}
