package network

import (
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/jsondir"
	"github.com/skep-dev/skep/internal/node/network/overlay"
	"github.com/skep-dev/skep/internal/node/network/pool"
)

// store holds the networks and sandboxes of this host, in memory and on disk. One lock guards both,
// since they depend on each other: an address is free if no sandbox on record has it, and a network
// can be removed if no sandbox on record is in it. There is no other table of addresses. Methods
// whose name ends in Locked are called with the lock held.
type store struct {
	networkFiles jsondir.Dir // survive a reboot
	sandboxFiles jsondir.Dir // are deleted by a reboot
	overlay      *overlay.Overlay

	mu        sync.Mutex
	networks  map[string]*hostnet.Network // by id
	sandboxes map[string]*sandbox         // by container; only putLocked and dropLocked change it
	index     nameIndex                   // of sandboxes
}

func newStore(networks, sandboxes jsondir.Dir) *store {
	return &store{networkFiles: networks, sandboxFiles: sandboxes, networks: map[string]*hostnet.Network{}, sandboxes: map[string]*sandbox{}, index: newNameIndex()}
}

// load reads networks and sandboxes from disk.
func (st *store) load() error {
	err := st.networkFiles.Load(func(data []byte) error {
		r, err := hostnet.Read(data)
		if err == nil {
			st.networks[r.ID] = r
		}
		return err
	})
	if err != nil {
		return err
	}
	return st.sandboxFiles.Load(func(data []byte) error {
		var s sandbox
		if err := json.Unmarshal(data, &s); err != nil {
			return err
		}
		st.putLocked(&s)
		return nil
	})
}

// claims returns the ids of the claims that networks and sandboxes use.
func (st *store) claims() map[string]bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	ids := map[string]bool{}
	for _, r := range st.networks {
		ids[r.Claim] = true
	}
	for _, s := range st.sandboxes {
		for _, ep := range s.Endpoints {
			ids[ep.Claim] = true
		}
	}
	return ids
}

// sandbox returns the record of a container's sandbox, or nil.
func (st *store) sandbox(containerID string) *sandbox {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.sandboxes[containerID]
}

// all returns the sandboxes in the order of their ids.
func (st *store) all() (all []*sandbox) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(st.sandboxes)) {
		all = append(all, st.sandboxes[id])
	}
	return all
}

// save replaces the record of a sandbox and writes it to disk. If writing fails, the record is replaced
// in memory all the same, so that a change can be undone while the disk is full.
func (st *store) save(s *sandbox) error {
	st.mu.Lock()
	st.putLocked(s)
	st.mu.Unlock()
	return st.sandboxFiles.Put(s.ContainerID, s)
}

// detached frees the addresses of the endpoints that s has left.
func (st *store) detached(s *sandbox) {
	next := *s
	next.leaving = nil
	st.mu.Lock()
	defer st.mu.Unlock()
	st.putLocked(&next)
}

// remove deletes the record of a sandbox. Its addresses are free then.
func (st *store) remove(containerID string) error {
	if err := st.sandboxFiles.Remove(containerID); err != nil {
		return err
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	st.dropLocked(containerID)
	return nil
}

func (st *store) putLocked(s *sandbox) {
	st.dropLocked(s.ContainerID)
	st.sandboxes[s.ContainerID] = s
	st.index.add(s)
}

func (st *store) dropLocked(containerID string) {
	if old := st.sandboxes[containerID]; old != nil {
		st.index.remove(old)
		delete(st.sandboxes, containerID)
	}
}

// network returns a network of this host by id, name or unique prefix of its id, or nil.
func (st *store) network(ref string) *hostnet.Network {
	st.mu.Lock()
	defer st.mu.Unlock()
	r, err := st.findLocked(ref)
	if err != nil {
		return nil
	}
	return r
}

func (st *store) findLocked(ref string) (*hostnet.Network, error) {
	if r := st.networks[ref]; r != nil {
		return r, nil
	}
	if ref == network.NetworkDefault {
		ref = network.NetworkBridge
	}
	var byPrefix []*hostnet.Network
	for _, r := range st.networks {
		if r.Name == ref {
			return r, nil
		}
		if ref != "" && strings.HasPrefix(r.ID, ref) {
			byPrefix = append(byPrefix, r)
		}
	}
	switch len(byPrefix) {
	case 0:
		return nil, errs.NotFoundf("network %s not found", ref)
	case 1:
		return byPrefix[0], nil
	}
	return nil, errs.Invalidf("network %s is ambiguous (%d matches found based on ID prefix)", ref, len(byPrefix))
}

// swarmNetwork returns a network of the swarm by id, name or unique prefix of its id, or nil.
func (st *store) swarmNetwork(ref string) *overlay.Network { return st.overlay.Network(ref) }

// swarmNetworks returns the networks of the swarm that this host takes part in, without those that
// users have removed.
func (st *store) swarmNetworks() []overlay.Network {
	return slices.DeleteFunc(st.overlay.Networks(), func(n overlay.Network) bool { return n.Removed })
}

func (st *store) putNetwork(r *hostnet.Network) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.networks[r.ID] = r
}

// checkNetwork returns an error if r conflicts with another network, and the subnets of all others.
func (st *store) checkNetwork(r *hostnet.Network) (used []netip.Prefix, err error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, other := range st.networks {
		if other.ID == r.ID {
			continue
		}
		if other.Name == r.Name {
			return nil, errs.Conflictf("network with name %s already exists", r.Name)
		}
		if err := r.CheckParent(other); err != nil {
			return nil, err
		}
		if other.Link == r.Link && r.Driver == hostnet.DriverBridge && other.Driver == hostnet.DriverBridge {
			return nil, errs.Deniedf("cannot create network %s (%s): conflicts with network %s (%s): networks have same bridge name",
				r.ID, r.Link, other.ID, other.Link)
		}
		used = append(used, other.Prefixes()...)
	}
	for _, n := range st.swarmNetworks() {
		if n.Name == r.Name {
			return nil, errs.Conflictf("network with name %s already exists", r.Name)
		}
		for _, sub := range n.Subnets() {
			used = append(used, sub.Prefix)
		}
	}
	return used, nil
}

// retire removes a network from the store, so that no container can join it while its interface and
// rules are deleted.
func (st *store) retire(ref string) (*hostnet.Network, error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	r, err := st.findLocked(ref)
	if err != nil {
		return nil, err
	}
	if r.Default || !r.HasAddrs() && !r.ConfigOnly { // the networks bridge, host and none
		return nil, errs.Deniedf("%s is a pre-defined network and cannot be removed", r.Name)
	}
	for _, other := range st.networks {
		if r.ConfigOnly && other.ConfigFrom == r.Name {
			return nil, errs.Deniedf("configuration network %q is in use", r.Name)
		}
	}
	if st.inUseLocked(r.ID) {
		return nil, errs.Deniedf("error while removing network: network %s id %s has active endpoints", r.Name, r.ID)
	}
	delete(st.networks, r.ID)
	return r, nil
}

// inUseLocked reports whether a container is in a network.
func (st *store) inUseLocked(networkID string) bool {
	for _, s := range st.sandboxes {
		if s.occupies(networkID) != nil {
			return true
		}
	}
	return false
}

// sameParent returns another macvlan or ipvlan network that has r's parent interface, or nil.
func (st *store) sameParent(r *hostnet.Network) *hostnet.Network {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, other := range st.networks {
		if other.ID != r.ID && r.HasParent() && other.HasParent() && other.Link == r.Link {
			return other
		}
	}
	return nil
}

// overlaps reports whether a network has addresses of a subnet.
func (st *store) overlaps(sub netip.Prefix) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, r := range st.networks {
		if pool.Overlaps(sub, r.Prefixes()) {
			return true
		}
	}
	return slices.ContainsFunc(st.swarmNetworks(), func(n overlay.Network) bool {
		return slices.ContainsFunc(n.Subnets(), func(s cluster.Subnet) bool { return s.Prefix.Overlaps(sub) })
	})
}
