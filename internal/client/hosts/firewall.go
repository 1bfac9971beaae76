package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
)

// swarmPorts returns the ports between nodes, with commas. dataPort is the port of VXLAN, or 0 for the default.
func swarmPorts(dataPort uint32, underlay bool) (tcp, udp string) {
	data := cmp.Or(dataPort, defaultDataPort)
	udp = fmt.Sprintf("%d,%d,%d,%s", data, data+1, data+4, gossipPort) // VXLAN, WireGuard, VXLAN in IPsec, gossip
	if underlay {
		udp = clusterPort + "," + udp
	}
	return clusterPort + "," + gossipPort, udp
}

// changeFirewall runs the action "check", "open" or "close" on the host's rules that admit peers to the swarm's ports.
// It does nothing if h is nil, as for a member without a login.
func (h *host) changeFirewall(ctx context.Context, action string, dataPort uint32, underlay bool, peers []netip.Addr) (values, error) {
	if h == nil || h.firewall == "" || len(peers) == 0 {
		return nil, nil
	}
	tcp, udp := swarmPorts(dataPort, underlay)
	args := []string{"firewall", h.firewall, action, tcp, udp}
	for _, p := range peers {
		args = append(args, p.String())
	}
	output, err := h.step(ctx, args...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", h.firewall, err)
	}
	return output, nil
}

// peersOf returns the addresses that the firewall of m must admit. If the user has not named m, only joining hosts count.
func (a *adder) peersOf(m *member) (peers []netip.Addr) {
	for _, p := range a.members {
		if p.addr.IsValid() && p.addr != m.addr && (m.named || p.node == nil) {
			peers = append(peers, p.addr)
		}
	}
	return peers
}

// planFirewalls finds the rules that are missing.
func (a *adder) planFirewalls(ctx context.Context) error {
	return each(ctx, a.members, func(m *member) error {
		if m.host != nil && m.dropsIPv6 && a.hasUnderlay() {
			return errors.New("its ufw drops all of IPv6, which the encrypted tunnel uses inside: set IPV6=yes in /etc/default/ufw, and run `ufw reload`")
		}
		peers := a.peersOf(m)
		output, err := m.changeFirewall(ctx, "check", a.swarm.DataPathPort, a.hasUnderlay(), peers)
		m.openFor = slices.DeleteFunc(peers, func(p netip.Addr) bool { return !slices.Contains(output["missing"], p.String()) })
		return err
	})
}

// openPorts adds the rules and tries the ports. If one is closed, it removes the rules again.
func (a *adder) openPorts(ctx context.Context) error {
	apply := func(action string) error {
		return each(ctx, a.members, func(m *member) error {
			_, err := m.changeFirewall(ctx, action, a.swarm.DataPathPort, a.hasUnderlay(), m.openFor)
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

// openTunnel admits the addresses inside the underlay to the swarm's ports, since decrypted packets pass the firewall
// again. The daemon drops packets with these addresses on all other interfaces.
func (a *adder) openTunnel(ctx context.Context) error {
	if err := a.readSwarm(ctx); err != nil || !a.hasUnderlay() {
		return err
	}
	tcp, udp := swarmPorts(a.swarm.DataPathPort, false)
	inside := cluster.TunnelNet(cluster.TunnelAddr(a.swarm.ID, ""))
	return each(ctx, a.members, func(m *member) (err error) {
		if m.host != nil && m.firewall != "" {
			_, err = m.step(ctx, "firewall", m.firewall, "open", tcp, udp, inside.String())
		}
		return err
	})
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
			case state == "silent" || state == "refused" && p.node != nil && !p.isPromoted(): // the others do not listen yet
				return fmt.Errorf("it does not reach port %s/tcp of %s at %s. %s", port, p, p.addr, a.remedy(ctx, m, p))
			case state == "open" && p.node == nil:
				return fmt.Errorf("another program listens on port %s of %s", port, p)
			}
		}
		return err
	})
}

// remedy says what lets one member reach another.
func (a *adder) remedy(ctx context.Context, from, to *member) string {
	if to.host != nil && len(a.nodes) == 1 && to.node != nil {
		for _, c := range candidates(to.addresses, [][]address{from.addresses}) {
			target := c.String() + "/" + managerPort(to)
			if c.Addr == to.addr {
				continue
			}
			if output, _ := from.step(ctx, "probe", target); output.first(target) == "open" {
				return fmt.Sprintf("It reaches %s at %s. As the only node, %[1]s can move to that address and keep its services and data:\n"+
					"  skep -H %[3]s swarm init --force-new-cluster --advertise-addr %[2]s", to, c.Addr, to.url)
			}
		}
	}
	if from.dropsOutgoing {
		commands := "`ufw allow out to ADDRESS` there for each other node"
		if a.hasUnderlay() {
			commands += ", and `ufw allow out on skep-wg`"
		}
		return fmt.Sprintf("The ufw of %s denies outgoing connections by default: run %s. Also check the firewall in front of %s", from, commands, to)
	}
	if to.host == nil || to.blocking == "" {
		return "Open the port in the firewall in front of that host, or choose another network with --advertise-addr"
	}
	var peers []string
	for _, p := range a.members {
		if p != to && p.addr.Is4() {
			peers = append(peers, p.addr.String())
		}
	}
	tcp, udp := swarmPorts(a.swarm.DataPathPort, a.hasUnderlay())
	return fmt.Sprintf("%s has the iptables rule %q. Run this there as root, and save the rules (netfilter-persistent save):\n"+
		"  iptables -I INPUT -s %s -p tcp -m multiport --dports %s -j ACCEPT\n"+
		"  iptables -I INPUT -s %[3]s -p udp -m multiport --dports %[5]s -j ACCEPT\n"+
		"  iptables -I INPUT -s %[3]s -p esp -j ACCEPT\n"+
		"A firewall in front of the host must admit the same", to, to.blocking, strings.Join(peers, ","), tcp, udp)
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
