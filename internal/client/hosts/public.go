package hosts

import (
	"cmp"
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/reach"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// loginAddrs returns the IPv4 addresses at which ssh reaches the host itself.
func (h *host) loginAddrs(ctx context.Context) []netip.Addr {
	// If the ports differ, the address is that of a router that forwards single ports.
	u, err := url.Parse(h.address)
	if err != nil || cmp.Or(u.Port(), "22") != h.sshPort {
		return nil
	}

	addrs, _ := reach.NetworkOf(ctx).Resolve(ctx, u.Hostname()) // only a jump host may know the name
	return slices.DeleteFunc(addrs, netip.Addr.Is6)
}

// storePublicAddress stores the public addresses of a host in a label of its node, unless that has one.
func (s *session) storePublicAddress(ctx context.Context, h *host) error {
	value := h.publicAddress(h.loginAddrs(ctx))
	if value == "" {
		return nil
	}
	return s.updateNode(ctx, h.swarm.NodeID, func(spec *swarm.NodeSpec) {
		spec.Labels[labels.PublicAddress] = cmp.Or(spec.Labels[labels.PublicAddress], value)
	})
}

// publicAddress returns the value of the label skep.public-address. It returns "" if that would have the host's only public
// addresses: the node reports them itself, also when they change.
func (f *facts) publicAddress(login []netip.Addr) string {
	var own []netip.Addr
	for _, a := range f.addresses {
		own = append(own, a.Addr)
	}

	chosen := f.publicAddrs(login)
	if slices.Equal(cluster.PublicAddrs(own), cluster.SortedAddrs(chosen)) {
		return ""
	}

	return joinAddrs(chosen)
}

// publicAddrs returns, of each family, the first public address on a link with a default route. Behind a cloud's NAT there
// is none, and login, to which ssh connects, takes its place.
func (f *facts) publicAddrs(login []netip.Addr) (chosen []netip.Addr) {
	var all []netip.Addr
	for _, a := range f.addresses {
		if a.isDefault {
			all = append(all, a.Addr)
		}
	}
	if len(login) == 1 {
		all = append(all, login[0])
	}

	for _, is4 := range []bool{true, false} {
		if i := slices.IndexFunc(all, func(a netip.Addr) bool { return a.Is4() == is4 && cluster.IsPublicAddr(a) }); i >= 0 {
			chosen = append(chosen, all[i])
		}
	}

	return chosen
}

func joinAddrs(addrs []netip.Addr) string {
	var texts []string
	for _, a := range addrs {
		texts = append(texts, a.String())
	}

	return strings.Join(texts, ",")
}

// addressMove is the change of a host's public address.
type addressMove struct{ former, present netip.Addr }

// moveFrom returns the move from a public address that the host does not seem to have any longer, or the zero one.
func (f *facts) moveFrom(former netip.Addr, login []netip.Addr) addressMove {
	has := slices.Contains(login, former) || slices.ContainsFunc(f.addresses, func(a address) bool { return a.Addr == former })
	if has || !cluster.IsPublicAddr(former) {
		return addressMove{}
	}

	for _, present := range f.publicAddrs(login) {
		if present.Is4() == former.Is4() {
			return addressMove{former, present}
		}
	}

	return addressMove{}
}

// applyTo returns the value of the label skep.public-address after the move. It is "" for a node without the label.
func (m addressMove) applyTo(nodeLabels map[string]string) string {
	addrs := labels.Parse(nodeLabels).PublicAddress
	if i := slices.Index(addrs, m.former); i >= 0 {
		addrs[i] = m.present
	}

	return joinAddrs(addrs)
}

// planPublicAddresses finds the named nodes whose public address has changed, and the new hosts that have only IPv6.
func (a *adder) planPublicAddresses(ctx context.Context) {
	for _, m := range a.members {
		switch {
		case !m.named:
		case m.node != nil:
			a.planMove(ctx, m)
		case m.noIPv4Route && len(m.publicAddrs(nil)) > 0:
			a.note(`%s has only IPv6, so its builds reach the internet only with "ipv6": true in /etc/skep/daemon.json. `+
				"Add that there, and run: systemctl restart skep", m)
		}
	}
}

// planMove sets m.move if the host has left the address at which it was added. Any other address in its label may be one
// that an admin has chosen, such as that of a load balancer, and so only gets a note.
func (a *adder) planMove(ctx context.Context, m *member) {
	login, nodeLabels := m.loginAddrs(ctx), m.node.Spec.Labels

	if u, err := url.Parse(nodeLabels[labels.SSH]); err == nil {
		added, _ := netip.ParseAddrPort(strings.TrimSuffix(u.Host, ":"+u.Port()) + ":" + cmp.Or(u.Port(), "22")) // zero for a name
		if move := m.moveFrom(added.Addr(), login); move.former.IsValid() && !reach.NetworkOf(ctx).Accepts(ctx, added) {
			m.move = move
		}
	}

	for _, addr := range labels.Parse(nodeLabels).PublicAddress {
		if move := m.moveFrom(addr, login); move.former.IsValid() && move != m.move {
			a.note("%s is at %s, but visitors are sent to %s. If that is outdated, run: skep node update --label-add %s=%s %s",
				m, move.present, addr, labels.PublicAddress, move.applyTo(nodeLabels), nameOf(m.node))
		}
	}
}

// storeMove gives the labels of a node its new address, and says how its sites follow.
func (a *adder) storeMove(ctx context.Context, m *member) error {
	if !m.move.former.IsValid() {
		return nil
	}

	err := a.updateNode(ctx, m.node.ID, func(spec *swarm.NodeSpec) {
		spec.Labels[labels.SSH] = m.address
		if value := m.move.applyTo(spec.Labels); value != "" {
			spec.Labels[labels.PublicAddress] = value
		}
	})
	if err != nil {
		return err
	}
	a.say("%s: its public address is now %s. Change the DNS records that have %s.", m, m.move.present, m.move.former)

	ctx, cancel := context.WithTimeout(ctx, apiTime)
	defer cancel()

	services, err := a.manager.ServiceList(ctx, client.ServiceListOptions{})
	for _, s := range services.Items {
		if slices.Contains(route.Parse(s.Spec.Name, s.Spec.Labels).Hosts(), labels.AddrHost(m.move.former)) {
			command := reach.MoveCommand(s.Spec.Labels[cluster.LabelStack], s.Spec.Name, m.move.former, m.move.present)
			a.say("%s", sanitize.Line(s.Spec.Name+" still has the former address in its URL. Run: "+command))
		}
	}

	return err
}
