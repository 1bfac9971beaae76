package migrate

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
)

// hostSubnets returns the routes and name servers of nodes.
func hostSubnets(nodes ...*node) (all []netip.Prefix) {
	for _, n := range nodes {
		all = append(all, n.HostSubnets...)
	}
	return cluster.CleanHostSubnets(all)
}

func subnetsOf(networks ...network.Network) (all []netip.Prefix) {
	for _, w := range networks {
		for _, c := range w.IPAM.Config {
			all = append(all, c.Subnet)
		}
	}
	return all
}

// overlaps returns those of the prefixes that overlap a subnet of w.
func overlaps(w network.Network, prefixes []netip.Prefix) []netip.Prefix {
	return only(prefixes, func(p netip.Prefix) bool { return slices.ContainsFunc(subnetsOf(w), p.Overlaps) })
}

func joinPrefixes(prefixes []netip.Prefix, separator string) string {
	var texts []string
	for _, p := range prefixes {
		texts = append(texts, p.String())
	}
	return strings.Join(texts, separator)
}

// isRenumbered reports whether w is an ingress network that gets a new subnet, because skep's hosts have a route into it
// and Docker's do not. Only a subnet that the operator chose outside of the pools, and that no host uses, is kept.
func isRenumbered(inv *inventory, w network.Network) bool {
	pools := inv.Swarm.DefaultAddrPool
	if len(pools) == 0 {
		pools = []netip.Prefix{cluster.DefaultPool()}
	}
	return w.Ingress && len(overlaps(w, slices.Concat(pools, hostSubnets(inv.Nodes...)))) > 0
}

// createSwarmNetworks creates Docker's swarm networks. The ingress network comes last, so that its new subnet avoids theirs.
func (c *creator) createSwarmNetworks(ctx context.Context) error {
	ingress := only(c.Networks, func(w network.Network) bool { return w.Ingress })
	others := only(c.Networks, func(w network.Network) bool { return !w.Ingress })
	for i, w := range ingress {
		if isRenumbered(c.inventory, w) {
			ingress[i].IPAM.Config = nil
		}
	}
	have, err := c.api.NetworkList(ctx, client.NetworkListOptions{})
	for _, own := range only(have.Items, func(w network.Summary) bool { return w.Ingress }) { // each new swarm has one
		if len(ingress) == 0 || !satisfies(own.Network, ingress[0]) || len(overlaps(own.Network, subnetsOf(others...))) > 0 {
			_, err = c.api.NetworkRemove(ctx, own.ID, client.NetworkRemoveOptions{})
		}
	}
	if err == nil {
		err = createNetworks(ctx, c.api, others)
	}
	if err != nil {
		return err
	}
	return createNetworks(ctx, c.api, ingress)
}

// satisfies reports whether a network has the name and options of want, and its subnets if it names any.
func satisfies(have, want network.Network) bool {
	for key, value := range networkOptions(want).Options {
		if got, set := have.Options[key]; !set || got != value {
			return false
		}
	}
	return have.Name == want.Name && (len(want.IPAM.Config) == 0 || slices.Equal(subnetsOf(have), subnetsOf(want)))
}

// reviewSubnets compares the subnets of all networks with the routes and name servers of the hosts.
func (r *report) reviewSubnets(inv *inventory) {
	check := func(w network.Network, used []netip.Prefix) {
		if shared := overlaps(w, used); len(shared) > 0 {
			add(&r.same, "Network %s keeps %s, which overlaps the hosts' routes or name servers (%s): its containers "+
				"cannot reach servers in that subnet", w.Name, joinPrefixes(subnetsOf(w), ", "), joinPrefixes(shared, ", "))
		}
	}
	for _, w := range inv.Networks {
		if isRenumbered(inv, w) {
			add(&r.differs, "The ingress network gets a new subnet in place of %s, clear of the hosts' routes and name servers.",
				joinPrefixes(subnetsOf(w), ", "))
		} else if w.Driver == "overlay" {
			check(w, hostSubnets(inv.Nodes...))
		}
	}
	for _, n := range inv.Nodes {
		for _, w := range only(n.movedNetworks(), func(w network.Network) bool { return w.Driver == "bridge" }) {
			check(w, only(hostSubnets(n), func(p netip.Prefix) bool { return !slices.Contains(subnetsOf(w), p) })) // not its own route
		}
	}
}
