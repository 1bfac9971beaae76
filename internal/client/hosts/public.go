package hosts

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// storePublicAddress stores the public addresses of a host in a label of its node, unless that has one.
func (s *session) storePublicAddress(ctx context.Context, h *host) error {
	var login []netip.Addr
	// If the ports differ, the address is that of a router that forwards single ports.
	if u, err := url.Parse(h.address); err == nil && cmp.Or(u.Port(), "22") == h.sshPort {
		login, _ = net.DefaultResolver.LookupNetIP(ctx, "ip4", u.Hostname()) // only a jump host may know the name
	}
	value := h.publicAddress(login)
	if value == "" {
		return nil
	}
	return s.updateNode(ctx, h.swarm.NodeID, func(spec *swarm.NodeSpec) {
		spec.Labels[labels.PublicAddress] = cmp.Or(spec.Labels[labels.PublicAddress], value)
	})
}

// publicAddress returns the value of the label skep.public-address: of each family, the first public address on a link
// with a default route. Behind a cloud's NAT there is none, and login, to which ssh connects, takes its place. It returns
// "" if those are the host's only public addresses: the node reports them itself, also when they change.
func (f *facts) publicAddress(login []netip.Addr) string {
	var all []netip.Addr
	var own []string
	for _, a := range f.addresses {
		if cluster.IsPublicAddr(a.Addr) {
			own = append(own, a.Addr.String())
		}
		if a.isDefault {
			all = append(all, a.Addr)
		}
	}
	if len(login) == 1 {
		all = append(all, login[0].Unmap())
	}
	var chosen []string
	for _, is4 := range []bool{true, false} {
		if i := slices.IndexFunc(all, func(a netip.Addr) bool { return a.Is4() == is4 && cluster.IsPublicAddr(a) }); i >= 0 {
			chosen = append(chosen, all[i].String())
		}
	}
	if slices.Equal(slices.Sorted(slices.Values(own)), slices.Sorted(slices.Values(chosen))) {
		return ""
	}
	return strings.Join(chosen, ",")
}
