package hosts

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// member is a host that is in the swarm, or will be.
type member struct {
	*host               // nil if the client cannot log in to it
	node    *swarm.Node // nil if it has not joined
	addr    netip.Addr
	manager bool
	named   bool // by the user

	install *payload     // nil if it keeps what it has
	openFor []netip.Addr // the nodes for which its firewall lacks rules
}

// String returns the name for messages.
func (m *member) String() string {
	if m.host == nil {
		return nameOf(m.node)
	}
	return m.host.String()
}

// checkFree returns an error if a host that is not a node of this swarm cannot join it, because it belongs to another
// swarm or has the state of one.
func (f *facts) checkFree() error {
	switch {
	case f.dockerSwarm:
		return errors.New("it is in a swarm of Docker: `skep migrate` moves that")
	case f.swarm.LocalNodeState == swarm.LocalNodeStateLocked:
		return errors.New("it is a manager that is locked: run `skep swarm unlock` there")
	case f.build.Version != "" && f.swarm.LocalNodeState != swarm.LocalNodeStateInactive:
		return errors.New("it is in another swarm, or was removed from this one. If that is over, run `skep swarm leave --force` there")
	case f.build.Version == "" && f.swarmState:
		return errors.New("it has the state of a swarm in /var/lib/skep, and no daemon answers: start that, or delete the directory")
	}
	return nil
}

// safeManagers is the smallest number of managers that survives the loss of one.
const safeManagers = 3

// chooseRoles decides which of the joining hosts become managers: as many as the swarm lacks to have three, or none if
// there are too few, since two managers are less safe than one. If role is not empty, all joining hosts get it.
// The first host of a swarm is always a manager.
func chooseRoles(members []*member, role swarm.NodeRole) {
	var joining []*member
	managers := 0
	for i, m := range members {
		switch {
		case m.node == nil && i > 0:
			joining = append(joining, m)
		case m.node == nil || m.node.Spec.Role == swarm.NodeRoleManager:
			m.manager = true
			managers++
		}
	}
	missing := safeManagers - managers
	for i, m := range joining {
		m.manager = role == swarm.NodeRoleManager || role == "" && i < missing && missing <= len(joining)
	}
}

// ownLinks are the beginnings of the names of interfaces that only lead to the host's own containers and guests.
var ownLinks = []string{"docker", "br-", "skep", "veth", "virbr", "cni", "podman", "lxdbr", "lxcbr"}

// candidates returns the addresses of a host that others may reach, the best first: those of a private network, above all
// one without the default route, and then IPv4. An address that another host has too is behind NAT.
func candidates(own []address, others [][]address) (list []address) {
	for _, a := range own {
		shared := slices.ContainsFunc(slices.Concat(others...), func(b address) bool { return a.Addr == b.Addr })
		if !shared && !slices.ContainsFunc(ownLinks, func(prefix string) bool { return strings.HasPrefix(a.link, prefix) }) {
			list = append(list, a)
		}
	}
	rank := func(a address) (n int) {
		// The criteria are the bits of n, the most important first. The last prefers the link with the default route
		// for a public address, and another link for a private one.
		for _, worse := range []bool{!isPrivate(a.Addr), a.Is6(), !a.IsPrivate(), a.isDefault == isPrivate(a.Addr)} {
			if n *= 2; worse {
				n++
			}
		}
		return n
	}
	slices.SortStableFunc(list, func(a, b address) int { return cmp.Compare(rank(a), rank(b)) })
	return list
}

// isPrivate includes the shared address space, which VPNs such as Tailscale use.
func isPrivate(a netip.Addr) bool {
	return a.IsPrivate() || netip.MustParsePrefix("100.64.0.0/10").Contains(a)
}

// selectAddress returns the address of a host on an interface or in a subnet.
func selectAddress(own []address, selector string) (netip.Addr, error) {
	subnet, _ := netip.ParsePrefix(selector)
	if i := slices.IndexFunc(own, func(a address) bool { return a.link == selector || subnet.Contains(a.Addr) }); i >= 0 {
		return own[i].Addr, nil
	}
	return netip.Addr{}, fmt.Errorf("--advertise-addr: %s is none of its interfaces, nor a subnet (such as 10.0.0.0/24) that it is in", selector)
}

// steps describes what happens to a member. first means that it is the first of the swarm.
func (m *member) steps(first bool) (steps []string) {
	if m.install != nil {
		steps = append(steps, "install "+m.install.name)
	}
	if len(m.openFor) > 0 {
		steps = append(steps, "open ports in "+m.firewall)
	}
	switch {
	case m.node != nil && m.node.Status.State != swarm.NodeStateReady && !m.named:
		steps = append(steps, "nothing: it is "+string(m.node.Status.State))
	case m.node == nil && first:
		steps = append(steps, "create the swarm")
	case m.node == nil:
		steps = append(steps, "join")
	}
	if m.needsAdmission() && m.sudo {
		steps = append(steps, "let "+m.user+" use the daemon")
	}
	return steps
}

// needsAdmission reports whether a context for a host that the user has named would not reach its daemon yet: the host
// lacks the command docker, which a context runs, or the user is not root and may not use the daemon's socket.
func (m *member) needsAdmission() bool {
	return m.named && (m.docker == "" || m.sudo && !m.inGroup)
}
