package network

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/network/hostnet"
	"github.com/skep-dev/skep/internal/node/network/pool"
)

// gatewayFor creates the gateway network if a container with these endpoints will need it.
func (n *hostNetworks) gatewayFor(ctx context.Context, requests ...EndpointRequest) error {
	for _, er := range requests {
		if n.store.swarmNetwork(er.Network) != nil {
			return n.ensureGateway(ctx)
		}
	}
	return nil
}

// ensureGateway creates the gateway network unless it exists.
func (n *hostNetworks) ensureGateway(ctx context.Context) error {
	if n.store.network(hostnet.GatewayName) != nil {
		return nil
	}
	name, _, err := n.interfaceFor(dockerGateway, ownGateway)
	if err != nil {
		return err
	}
	r, err := hostnet.New(network.CreateRequest{Name: hostnet.GatewayName, Options: map[string]string{
		hostnet.OptName: name, hostnet.OptICC: "false", hostnet.OptMasquerade: "true"}}, n.cfg.MTU)
	if err != nil {
		return err
	}
	if err := n.changing.LockContext(ctx); err != nil {
		return err
	}
	defer n.changing.Unlock()
	if n.store.network(hostnet.GatewayName) != nil { // created while this call waited
		return nil
	}
	if err := n.addGatewayLocked(r); err != nil {
		return fmt.Errorf("network %s: %w", hostnet.GatewayName, err)
	}
	n.publish(events.ActionCreate, r)
	return nil
}

// addGatewayLocked adds the gateway network. It keeps the subnet of an interface that an earlier daemon left: if each
// daemon chose another one, the subnets would run out.
func (n *hostNetworks) addGatewayLocked(r *hostnet.Network) error {
	addr, _, err := n.links.Existing(r.Link, false) // false: IPv4
	if err != nil {
		return err
	}
	// Reuse the subnet only if it has room for containers and no other network overlaps it.
	if addr.IsValid() && addr.Bits() <= 30 && !n.store.overlaps(addr) {
		r.Subnets = []pool.Subnet{{Prefix: addr.Masked(), Gateway: addr.Addr()}}
	}
	r.Unasked = true // created by the daemon, not by a user
	// addLocked sets r.Foreign if the interface existed already.
	if err := n.addLocked(r); err != nil || !r.Foreign {
		return err
	}
	if taken, err := n.links.Taken(r.Link); err != nil || taken {
		return err // the interface is another engine's, so it stays when the network is removed
	}
	r.Foreign = false // the interface has this daemon's owner mark, so it is deleted with the network
	return n.store.networkFiles.Put(r.ID, r)
}

// removeGateway removes the gateway network if no user created it and no container is in it.
func (n *hostNetworks) removeGateway(ctx context.Context) error {
	r := n.store.network(hostnet.GatewayName)
	if r == nil || !r.Unasked {
		return nil
	}
	err := n.remove(ctx, r.ID)
	if errdefs.IsPermissionDenied(err) || errdefs.IsNotFound(err) {
		return nil // in use, or removed meanwhile
	}
	return err
}
