package stacks

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

// defaultHost returns the host name that a stack gets on request: one below the gateway's domain, or else an address of the
// swarm. If there is none, reason says why.
func defaultHost(v store.View, stack string) (host, reason string) {
	g := v.Gateway()
	if g == nil {
		return "", "the swarm has no gateway. An admin starts it with: skep gateway enable --email YOUR-ADDRESS"
	}
	settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
	own, others := hostNamesOf(v, stack)
	domain := g.Spec.Labels[labels.GatewayDomain]
	if wildcards := settings.DNS.Wildcards; domain == "" && len(wildcards) == 1 {
		domain = strings.TrimPrefix(wildcards[0], "*.")
	}
	byHand := "skep stack set " + stack + " --host-name NAME"
	if domain != "" {
		host = strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(stack)) + "." + domain
		if !labels.ValidHost(host) || host == settings.Dashboard || cluster.CoversHostName(others, host) {
			return "", host + " is not free. Choose another name with: " + byHand
		}
		return host, ""
	}
	addresses, advice := swarmAddresses(v, settings), "Give the gateway a domain with 'skep gateway update --domain DOMAIN', or run: "+byHand
	switch inUse := slices.IndexFunc(addresses, func(a string) bool { return slices.Contains(own, a) }); {
	case inUse >= 0: // the stack keeps the address that it has
		return addresses[inUse], ""
	case len(addresses) == 0:
		return "", "no node has an address for it. " + advice
	case slices.ContainsFunc(addresses, func(a string) bool { return slices.Contains(others, a) }):
		return "", "another site has the swarm's address. " + advice
	}
	return addresses[0], ""
}

// offeredHost is defaultHost for the deploys of a client. A seal gets no name that an admin has removed from it. The swarm
// has only one site at its address, so only an admin gives that to a sealed stack, by a deploy or by having it follow git.
func offeredHost[T any](v store.View, c cluster.StackCall[T]) (host, reason string) {
	host, reason = defaultHost(v, c.Stack)
	own := v.Seals()[c.Stack]
	if host == "" || own == nil || own.HasHostName(host) {
		return host, reason
	}

	isAddress := labels.HostAddr(host).IsValid()
	byAdmin := c.Rights == nil || c.Client == cluster.JobClient(c.Stack)
	allow := "skep stack seal " + c.Stack + " --host-name " + host
	switch {
	case own.ClosedCopy:
		return "", "it is an isolated copy"
	case own.NoDefaultHost:
		return "", "an admin has removed its default host name from its seal. An admin allows it again with: " + allow
	case isAddress && !byAdmin:
		return "", "its seal does not have the swarm's address. An admin gives the gateway a domain with " +
			"'skep gateway update --domain DOMAIN', or runs: " + allow
	}

	return host, ""
}

// hostNamesOf returns the host names in the routes and the seal of a stack, and those of all others.
func hostNamesOf(v store.View, stack string) (own, others []string) {
	add := func(of string, names []string) {
		if of == stack {
			own = append(own, names...)
		} else {
			others = append(others, names...)
		}
	}
	for _, s := range v.Services() {
		if route.Meant(s.Spec.Labels) {
			add(s.Spec.Labels[cluster.LabelStack], route.Parse(s.Spec.Name, s.Spec.Labels).Hosts())
		}
	}
	for name, s := range seal.InForce(v, stack) {
		add(name, s.HostNames)
	}
	return own, others
}

// swarmAddresses returns the addresses at which visitors reach the swarm as hosts of URLs, the most lasting first: the
// floating ones, those of the nodes that are up, and those of the other nodes. Older nodes come first, and IPv6 last.
func swarmAddresses(v store.View, settings cluster.GatewaySettings) (all []string) {
	var addrs, down []netip.Addr
	for _, f := range settings.Floats {
		addrs = append(addrs, f.Addr())
	}
	for _, n := range slices.SortedFunc(slices.Values(v.Nodes()), func(a, b *cluster.Node) int { return a.CreatedAt.Compare(b.CreatedAt) }) {
		if n.Up() {
			addrs = append(addrs, n.PublishedAddrs(settings.Floats)...)
		} else {
			down = append(down, n.PublishedAddrs(settings.Floats)...)
		}
	}

	var ipv6 []string
	for _, a := range append(addrs, down...) {
		if a.Is4() {
			all = append(all, labels.AddrHost(a))
		} else {
			ipv6 = append(ipv6, labels.AddrHost(a))
		}
	}

	return append(all, ipv6...)
}

// allowDefaultHost adds the default host name of a stack to its seal, if it has both. That needs no admin, since the admin
// who has set up the gateway has thereby offered the name.
func allowDefaultHost(v store.View, s *cluster.Stack) error {
	host, _ := defaultHost(v, s.Name)
	if s.Seal == nil || host == "" || s.Seal.HasHostName(host) {
		return nil
	}
	s.Seal = new(*s.Seal)
	s.Seal.HostNames = append(slices.Clone(s.Seal.HostNames), host)
	return s.Seal.Validate(s.Name)
}

// keepDefaultHost is allowDefaultHost for a stack that is being sealed, if it serves at that name.
func keepDefaultHost(v store.View, s *cluster.Stack) error {
	host, _ := defaultHost(v, s.Name)
	if own, _ := hostNamesOf(v, s.Name); !slices.Contains(own, host) {
		return nil
	}
	return allowDefaultHost(v, s)
}
