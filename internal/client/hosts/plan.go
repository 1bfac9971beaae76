package hosts

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// member is a host that is in the swarm, or will be.
type member struct {
	*host               // nil if the client cannot log in to it
	node    *swarm.Node // nil if it has not joined
	addr    netip.Addr
	manager bool
	named   bool // by the user

	replaces *swarm.Node  // the node that the host was before it was reinstalled, or nil
	install  *payload     // nil if it keeps what it has
	openFor  []netip.Addr // the nodes for which its firewall lacks rules
	move     addressMove  // zero unless its public address has changed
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
	case f.build.Version == "" && f.swarmState:
		return fmt.Errorf("it has the state of a swarm, and its daemon does not answer (%w). Run `systemctl start skep` there, "+
			"and see `journalctl -u skep`", cmp.Or(f.daemonErr, errors.New("skep is not installed")))
	case f.build.Version == "" || f.swarm.LocalNodeState == swarm.LocalNodeStateInactive:
		return nil
	case f.swarm.Error != "":
		return fmt.Errorf("it is in another swarm, or was removed from this one. It says: %s", sanitize.Strip(f.swarm.Error))
	case f.swarm.ControlAvailable:
		return errors.New("it is in another swarm, as a manager. To add hosts to that one, name this host first and add --new-swarm")
	}
	return errors.New("it is in another swarm, or was removed from this one. `skep swarm leave` there stops its tasks and frees it")
}

// isReinstalled reports whether a node with the host's name is what the host was before it lost its state.
func (h *host) isReinstalled(n *swarm.Node) bool {
	return n.Status.State == swarm.NodeStateDown && (n.Spec.Labels[labels.SSH] == h.address ||
		slices.ContainsFunc(h.addresses, func(a address) bool { return a.String() == n.Status.Addr }))
}

// safeManagers is the smallest number of managers that survives the loss of one.
const safeManagers = 3

// chooseRoles decides which members are managers. The swarm gets as many as it lacks to have three, or none if there are
// too few candidates, since two managers are less safe than one. Candidates are the joining hosts, and the worker of a
// swarm that gets its third node. If role is not empty, the named hosts get it instead, but no manager is demoted.
func chooseRoles(members []*member, role swarm.NodeRole) {
	var joining, workers []*member
	missing, nodes := safeManagers, 0
	for i, m := range members {
		if m.node != nil || m.replaces != nil {
			nodes++
		}
		switch {
		case m.node == nil && i == 0, isManager(m.node), role == "" && isManager(m.replaces), role == swarm.NodeRoleManager && m.named:
			m.manager = true
			missing--
		case m.node == nil:
			joining = append(joining, m)
		case m.host != nil && checkReady(m.node) == nil:
			workers = append(workers, m)
		}
	}
	if nodes >= safeManagers {
		workers = nil
	}
	if candidates := slices.Concat(joining, workers); role == "" && missing > 0 && missing <= len(candidates) {
		for _, m := range candidates[:missing] {
			m.manager = true
		}
	}
}

func isManager(n *swarm.Node) bool { return n != nil && n.Spec.Role == swarm.NodeRoleManager }

// isPromoted reports whether a worker of the swarm becomes a manager.
func (m *member) isPromoted() bool { return m.manager && m.node != nil && !isManager(m.node) }

// ownLinks are the beginnings of the names of interfaces that only lead to the host's own containers and guests.
var ownLinks = []string{"docker", "br-", "skep", "sk-", "veth", "virbr", "cni", "podman", "lxdbr", "lxcbr"}

// vpnLinks are those of tunnels.
var vpnLinks = []string{"wg", "tun", "tap", "tailscale", "zt", "ppp"}

func hasAnyPrefix(name string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// candidates returns the addresses of a host that others may reach, the best first: those of a private network, above all
// one without the default route, and then IPv4. An address that another host has too is behind NAT. A host that is
// alone takes a VPN last, since nothing shows that later hosts will be in it.
func candidates(own []address, others [][]address) (list []address) {
	for _, a := range own {
		shared := slices.ContainsFunc(slices.Concat(others...), func(b address) bool { return a.Addr == b.Addr })
		if !shared && !hasAnyPrefix(a.link, ownLinks) {
			list = append(list, a)
		}
	}
	rank := func(a address) (n int) {
		// The criteria are the bits of n, the most important first. The last prefers the link with the default route
		// for a public address, and another link for a private one.
		loneVPN := len(others) == 0 && hasAnyPrefix(a.link, vpnLinks)
		for _, worse := range []bool{loneVPN, !isPrivate(a.Addr), a.Is6(), !a.IsPrivate(), a.isDefault == isPrivate(a.Addr)} {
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
	case m.isPromoted():
		steps = append(steps, "become a manager")
	}
	if m.replaces != nil {
		steps = append(steps, "replace its former node")
	}
	if m.move.former.IsValid() {
		steps = append(steps, fmt.Sprintf("change its public address from %s to %s", m.move.former, m.move.present))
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
