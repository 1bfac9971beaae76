package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	clusterPort     = "2377"
	gossipPort      = "7946"
	defaultDataPort = 4789
)

// chooseAddresses gives each joining host the address from which it reaches the first manager.
func (a *adder) chooseAddresses(ctx context.Context) error {
	joining := a.joining()
	if a.Advertise != "" {
		return each(ctx, joining, func(m *member) (err error) {
			m.addr, err = selectAddress(m.addresses, a.Advertise)
			return err
		})
	}
	first := a.members[slices.IndexFunc(a.members, func(m *member) bool { return m.manager })]
	if first.node == nil {
		// The swarm is new, and its first manager is also the first of the joining hosts.
		if joining = joining[1:]; !chooseFirstAddress(ctx, first, joining) {
			return fmt.Errorf("%s: it has no address of its own, or lacks the command ip", first)
		}
	}
	return each(ctx, joining, func(m *member) error {
		route, err := m.step(ctx, "route", first.addr.String())
		if m.addr, _ = netip.ParseAddr(route.first("source")); !m.addr.IsValid() {
			return errors.Join(fmt.Errorf("it has no route to %s at %s", first, first.addr), err)
		}
		return nil
	})
}

// chooseFirstAddress gives the first host the best address at which all other hosts reach its sshd. If there is none, as
// behind a firewall that admits only the user, it takes the best candidate, which checkPorts tests later. It reports
// false if the host has no candidate.
func chooseFirstAddress(ctx context.Context, first *member, others []*member) (found bool) {
	var otherAddresses [][]address
	for _, m := range others {
		otherAddresses = append(otherAddresses, m.addresses)
	}
	list := candidates(first.addresses, otherAddresses)
	if len(list) == 0 {
		return false
	}
	first.addr = list[0].Addr
	for _, c := range list {
		target := c.String() + "/" + first.sshPort
		if len(list) == 1 || each(ctx, others, func(m *member) error {
			output, err := m.step(ctx, "probe", target)
			if output.first(target) == "silent" {
				return errors.New("no answer")
			}
			return err
		}) == nil {
			first.addr = c.Addr
			break
		}
	}
	return true
}

func (a *adder) hasUnderlay() bool {
	return a.Underlay != "" || a.swarm.Spec.Labels[labels.Underlay] != ""
}

// firewall calls changeFirewall with the settings of the swarm. It does nothing for a member without a login.
func (a *adder) firewall(ctx context.Context, m *member, action string, peers []netip.Addr) (values, error) {
	if m.host == nil {
		return nil, nil
	}
	return m.changeFirewall(ctx, action, a.swarm.DataPathPort, a.hasUnderlay(), peers)
}

// changeFirewall runs the action "check", "open" or "close" on the host's rules that admit peers to the swarm's ports.
// dataPort is the port of VXLAN, or 0 for the default. If underlay is set, the cluster port is included for UDP too.
func (h *host) changeFirewall(ctx context.Context, action string, dataPort uint32, underlay bool, peers []netip.Addr) (values, error) {
	if h.firewall == "" || len(peers) == 0 {
		return nil, nil
	}
	data := cmp.Or(dataPort, defaultDataPort)
	udp := fmt.Sprintf("%d,%d,%d,%s", data, data+1, data+4, gossipPort) // VXLAN, WireGuard, VXLAN in IPsec, gossip
	if underlay {
		udp = clusterPort + "," + udp
	}
	args := []string{"firewall", h.firewall, action, clusterPort + "," + gossipPort, udp}
	for _, p := range peers {
		args = append(args, p.String())
	}
	output, err := h.step(ctx, args...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", h.firewall, err)
	}
	return output, nil
}

// planFirewalls finds the rules that are missing. Hosts that the user has not named only get rules for joining hosts.
func (a *adder) planFirewalls(ctx context.Context) error {
	return each(ctx, a.members, func(m *member) error {
		var peers []netip.Addr
		for _, p := range a.members {
			if p.addr.IsValid() && p.addr != m.addr && (m.named || p.node == nil) {
				peers = append(peers, p.addr)
			}
		}
		output, err := a.firewall(ctx, m, "check", peers)
		m.openFor = slices.DeleteFunc(peers, func(p netip.Addr) bool { return !slices.Contains(output["missing"], p.String()) })
		return err
	})
}

// openPorts adds the rules and tries the ports. If one is closed, it removes the rules again.
func (a *adder) openPorts(ctx context.Context) error {
	apply := func(action string) error {
		return each(ctx, a.members, func(m *member) error {
			_, err := a.firewall(ctx, m, action, m.openFor)
			return err
		})
	}
	err := apply("open")
	if err == nil {
		err = a.checkPorts(ctx)
	}
	if err == nil {
		return nil
	}
	if errClose := apply("close"); errClose != nil {
		return withHint(ctx, err, fmt.Sprintf("New firewall rules are left: %v", errClose))
	}
	return withHint(ctx, err, unchanged)
}

// checkPorts tries the TCP ports between the joining hosts and all that are up. `network doctor` tries UDP later.
func (a *adder) checkPorts(ctx context.Context) error {
	return each(ctx, a.members, func(m *member) error {
		targets, args := map[string]*member{}, []string{"probe"}
		for _, p := range a.members {
			// Skip m itself, an m without a login, two hosts that are both nodes already, and a node that is not ready.
			if p == m || m.host == nil || m.node != nil && p.node != nil || p.node != nil && checkReady(p.node) != nil {
				continue
			}
			for _, port := range a.tcpPorts(p) {
				targets[p.addr.String()+"/"+port], args = p, append(args, p.addr.String()+"/"+port)
			}
		}
		if len(targets) == 0 {
			return nil
		}
		output, err := m.step(ctx, args...)
		for _, target := range args[1:] {
			p, port := targets[target], target[len(targets[target].addr.String())+1:]
			switch state := output.first(target); {
			case state == "silent" || state == "refused" && p.node != nil: // a joining host may refuse, since it does not listen yet
				return fmt.Errorf("it does not reach port %s/tcp of %s at %s: open it in the firewall before that host, "+
					"or choose another network with --advertise-addr", port, p, p.addr)
			case state == "open" && p.node == nil:
				return fmt.Errorf("another program listens on port %s of %s", port, p)
			}
		}
		return err
	})
}

// tcpPorts returns the ports at which other hosts connect to a member.
func (a *adder) tcpPorts(m *member) (ports []string) {
	if m.manager {
		ports = append(ports, managerPort(m))
	}
	if !a.hasUnderlay() {
		ports = append(ports, gossipPort)
	}
	return ports
}

func managerPort(m *member) string {
	if m.node != nil && m.node.ManagerStatus != nil {
		if at, err := netip.ParseAddrPort(m.node.ManagerStatus.Addr); err == nil {
			return fmt.Sprint(at.Port())
		}
	}
	return clusterPort
}
