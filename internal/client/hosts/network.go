package hosts

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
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
	first := a.members[max(0, slices.IndexFunc(a.members, func(m *member) bool { return isManager(m.node) }))]
	if first.node == nil {
		// The swarm is new, and its first manager is also the first of the joining hosts.
		if joining = joining[1:]; !chooseFirstAddress(ctx, first, joining) {
			return fmt.Errorf("%s: it has no address of its own, or lacks the command ip", first)
		}
	}
	return each(ctx, joining, func(m *member) error {
		route, err := m.step(ctx, "route", first.addr.String())
		if m.addr, _ = netip.ParseAddr(route.first("source")); !m.addr.IsValid() {
			return errors.Join(fmt.Errorf("it has no route to %s at %s. %s", first, first.addr, a.remedy(ctx, m, first)), err)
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
	return a.Underlay == cluster.UnderlayWireGuard || a.swarm.Spec.Labels[labels.Underlay] != ""
}

// planEncryption gives a new swarm with public addresses an underlay, unless the user has decided.
func (a *adder) planEncryption() {
	public := slices.ContainsFunc(a.members, func(m *member) bool { return m.addr.IsValid() && !isPrivate(m.addr) })
	switch {
	case !public || a.hasUnderlay():
	case a.manager == nil && a.Underlay == "":
		a.Underlay = cluster.UnderlayWireGuard
		a.note("The addresses are public, so WireGuard encrypts all traffic between the hosts, at port 2377/udp. --underlay none turns that off.")
	default:
		a.note("WARNING: the addresses are public, and this swarm encrypts only the networks that have the option `encrypted`.")
	}
}

// checkSubnets notes the swarm's networks that overlap those of joining hosts. It returns an error if the ingress network
// would take an address that such a host needs.
func (a *adder) checkSubnets(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, apiTime)
	defer cancel()
	list, err := a.manager.NetworkList(ctx, client.NetworkListOptions{Filters: make(client.Filters).Add("driver", "overlay")})
	for _, n := range list.Items {
		var subnets cluster.Subnets
		for _, c := range n.IPAM.Config {
			subnets = append(subnets, cluster.Subnet{Prefix: c.Subnet})
		}
		for _, m := range a.joining() {
			vital := m.vitalAddresses()
			if i := slices.IndexFunc(vital, subnets.Contains); i >= 0 && n.Ingress {
				return fmt.Errorf("%s: its address or name server %s is in the swarm's ingress network. First run: skep network renumber %s",
					m, vital[i], sanitize.Strip(n.Name))
			}
			if overlap, found := subnets.Overlap(m.subnets()); found {
				a.note("WARNING: network %s: %s.", n.Name, advice.Overlap(overlap, m.String(), n.Ingress))
			}
		}
	}
	return err
}

// hostSubnets returns the value of the label skep.avoid-subnets for a new swarm, whose first networks exist before the
// other hosts join.
func (a *adder) hostSubnets() string {
	var all []netip.Prefix
	for _, m := range a.members {
		all = append(all, m.subnets()...)
	}
	var texts []string
	for _, p := range (&cluster.Cluster{DefaultAddrPool: a.Pools}).InPools(all) {
		texts = append(texts, p.String())
	}
	return strings.Join(texts, ",")
}
