package firewall

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/node/network/hostfw"
	"github.com/skep-dev/skep/internal/node/network/nft"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// overlayBridges matches the bridges of swarm networks.
const overlayBridges = "sk-*"

// OtherFirewalls returns the firewalls of other programs on the host, for the daemon with this suffix.
func OtherFirewalls(cfg Config) *hostfw.Host {
	return hostfw.New(hostfw.Config{NS: cfg.NS, Chain: "SKEP-FORWARD" + cfg.Suffix, InputChain: "SKEP-INPUT" + cfg.Suffix, Bus: cfg.Bus, Log: cfg.Log})
}

// AcceptInOtherFirewalls adds rules to other firewalls that accept the packets of skep's bridges. These still pass the
// rules of this package. A failure is a condition in health, and Run tries again.
func (r *Rules) AcceptInOtherFirewalls(ctx context.Context) {
	if r.cfg.Off {
		return
	}
	const about = "another firewall of this host"
	err := r.Others.Accept(ctx, r.links())
	if ports := r.input.Load(); ports != nil {
		err = errors.Join(err, r.Others.AcceptPorts(ctx, *ports))
	}
	if err == nil {
		r.cfg.Health.Clear(health.FirewallShut, about)
	} else if ctx.Err() == nil {
		r.cfg.Health.Set(health.FirewallShut, about, err.Error())
	}
}

// AcceptInput has other firewalls accept packets to ports of the host itself, such as "80/tcp", and from
// interfaces. Until the first call, the rules of an earlier process stay.
func (r *Rules) AcceptInput(ctx context.Context, ports []string) {
	// Update the other firewalls only if the ports have changed or, at the first call, if there are any.
	if old := r.input.Swap(&ports); old == nil && len(ports) > 0 || old != nil && !slices.Equal(*old, ports) {
		r.AcceptInOtherFirewalls(ctx)
	}
}

// links returns the bridges whose packets other firewalls have to accept, by address family.
func (r *Rules) links() hostfw.Links {
	r.lock()
	defer r.unlock()
	all, swarm := hostfw.Links{}, false
	for _, link := range slices.Sorted(maps.Keys(r.nets)) {
		for _, f := range r.familiesOf(link) {
			all[f] = append(all[f], link)
		}
		swarm = swarm || r.nets[link].Swarm
	}
	if swarm { // this host is or was in a swarm
		all[nft.IP4] = append(all[nft.IP4], overlayBridges)
		if !r.cfg.Off6 {
			all[nft.IP6] = append(all[nft.IP6], overlayBridges)
		}
	}
	return all
}

// familiesOf returns the address families of a bridge's packets. IPv4 is always among them.
func (r *Rules) familiesOf(link string) []nft.Family {
	if !r.cfg.Off6 && slices.ContainsFunc(r.nets[link].Subnets, func(s Subnet) bool { return s.Addr().Is6() }) {
		return []nft.Family{nft.IP4, nft.IP6}
	}
	return []nft.Family{nft.IP4}
}

// Drops maps the rules of other programs that would drop packets of containers to the bridge that was tested. Only one
// bridge is tested in each family: the preferred one if it has the family, and otherwise the first.
func (r *Rules) Drops(preferred string) map[string]string {
	found := map[string]string{}
	if r.cfg.Off {
		return found
	}
	ours := func(table string) bool { return strings.HasPrefix(table, "skep-") && table != UserTable }
	const about = "the host's firewall, which cannot be read,"
	links := r.links()
	var errs []error
	for _, f := range []nft.Family{nft.IP6, nft.IP4} {
		if len(links[f]) == 0 {
			continue
		}
		link := links[f][0]
		if slices.Contains(links[f], preferred) {
			link = preferred
		}
		drops, err := r.Others.Drops(link, f, ours)
		errs = append(errs, err)
		for _, rule := range drops { // IPv4 comes last and wins
			found[rule] = link
		}
	}
	if err := errors.Join(errs...); err != nil {
		r.cfg.Health.Set(health.FirewallShut, about, err.Error())
	} else {
		r.cfg.Health.Clear(health.FirewallShut, about)
	}
	return found
}
