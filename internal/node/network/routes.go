package network

import (
	"net/netip"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/link"
	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// setRoutes adds the default routes that s lacks after it has left a network. The calling thread is in its
// namespace ns.
func (s *sandbox) setRoutes(ns netns.NsHandle) error {
	for _, ep := range s.gateways() {
		for _, gw := range s.routes(ep) {
			if err := link.OfferRoute(ns, ep.IfName, gw); err != nil {
				return inNetwork(ep, err)
			}
		}
	}
	return nil
}

// checkRoutes refuses to connect a running container to a network whose default route would replace one that the
// container has set itself.
func checkRoutes(old, next *sandbox) error {
	if len(old.without(next)) > 0 {
		return nil // a container can always be disconnected
	}
	for _, ipv6 := range hostnet.Families {
		ep := next.gateway(ipv6)
		if ep == nil || old.in(ep.NetworkID) != nil {
			continue // the new network does not get this family's default route
		}
		ifName, gw := "", netip.Addr{}
		if previous := old.gateway(ipv6); previous != nil {
			ifName, gw = previous.IfName, previous.gateway(ipv6)
		}
		err := namespace.DoAt(old.NetNS, func(ns netns.NsHandle) error {
			other, err := link.OtherDefaultRoute(ns, ipv6, ifName, gw)
			if other {
				return errs.Conflictf("the container has set its own default route for %s: delete it, or connect with a lower --gw-priority",
					hostnet.FamilyName(ipv6))
			}
			return err
		})
		if err != nil {
			return inNetwork(ep, err)
		}
	}
	return nil
}
