package network

import (
	"context"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Networks of the swarm with a driver other than overlay are node-local: each node creates its own,
// from a config-only network or, for bridges, without one. It does so when the first container needs
// the network, and removes it when the swarm has no more tasks for it on the node.

// setNodeLocal records which node-local networks the swarm wants on this node.
func (n *hostNetworks) setNodeLocal(complete bool, items []nodeapi.Item) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if complete {
		clear(n.nodeLocal)
	}
	for _, it := range items {
		switch {
		case it.Kind != nodeapi.ItemNetwork:
		case it.Network == nil:
			delete(n.nodeLocal, it.ID)
		case it.Network.ConfigFrom != "":
			n.nodeLocal[it.ID] = it.Network
		}
	}
}

func (n *hostNetworks) findNodeLocal(ref string) *nodeapi.WantedNetwork {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, w := range n.nodeLocal {
		if (id == ref || w.Name == ref) && !w.Removed {
			return w
		}
	}
	return nil
}

// ensureNodeLocal creates a node-local network if the swarm wants it and it does not exist.
func (n *hostNetworks) ensureNodeLocal(ctx context.Context, ref string) error {
	want := n.findNodeLocal(ref)
	if want == nil {
		return nil
	}
	unlock, err := n.creating.Lock(ctx, want.ID)
	if err != nil {
		return err
	}
	defer unlock()
	switch have := n.store.network(want.Name); {
	case have != nil && have.ID == want.ID:
		return nil
	case have != nil && have.Name == want.Name:
		return errs.Conflictf("network %s of the swarm: this node has another one of that name", want.Name)
	}
	req := network.CreateRequest{Name: want.Name, Driver: want.Driver, Internal: want.Internal, Attachable: want.Attachable}
	if want.ConfigFrom == nodeapi.FromNothing {
		req.Options, req.Labels = want.Options, want.Labels
	} else if config := n.store.network(want.ConfigFrom); config != nil && cluster.AuthorOf(config.Labels).Scoped() {
		return errs.Conflictf("network %s of the swarm: the limited client %s has created its configuration %s on this node. Replace that",
			want.Name, cluster.AuthorOf(config.Labels).Name, config.Name)
	} else {
		req.ConfigFrom = &network.ConfigReference{Network: want.ConfigFrom}
	}
	r, err := n.describe(req)
	if err != nil {
		return err
	}
	r.ID, r.Swarm = want.ID, true
	return n.add(ctx, r)
}

// removeNodeLocal removes the node-local networks that the swarm no longer wants and that have no
// containers. Manager.Leave calls it again when a container has ended.
func (n *hostNetworks) removeNodeLocal(ctx context.Context) {
	for _, id := range n.unwanted() {
		// NotFound: it was removed meanwhile. PermissionDenied: a container has joined it meanwhile.
		if err := n.remove(ctx, id); err != nil && !errdefs.IsNotFound(err) && !errdefs.IsPermissionDenied(err) {
			n.log.Warn("network of the swarm not removed", "network", id, "err", err)
		}
	}
}

// unwanted returns the ids of the node-local networks that the swarm no longer wants and that have no containers.
func (n *hostNetworks) unwanted() (ids []string) {
	n.store.mu.Lock()
	defer n.store.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, r := range n.store.networks {
		if r.Swarm && n.nodeLocal[id] == nil && !n.store.inUseLocked(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// announceTimeout limits how long the swarm may take to announce a network to this node after it
// has attached one of its containers to it.
const announceTimeout = 20 * time.Second

// waitAnnounced waits until the swarm has announced an attachment to this node. Knowing the network is not enough: it
// may be about to be removed together with an earlier attachment.
func (n *hostNetworks) waitAnnounced(ctx context.Context, at Attachment) error {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	for {
		n.mu.Lock()
		applied := n.applied
		// An overlay network must be announced together with the attachment. For a node-local one, the network suffices.
		known := n.announced[at.NetworkID] && n.attachments[at.NetworkID+"/"+at.TaskID] || n.nodeLocal[at.NetworkID] != nil
		n.mu.Unlock()
		if known {
			return nil
		}
		select {
		case <-applied:
		case <-ctx.Done():
			return errs.Unavailablef("network %s: the swarm did not announce it to this node within %v", at.NetworkID, announceTimeout)
		}
	}
}

// noteApplied wakes the callers of waitAnnounced after the overlay has applied the items. It must not
// be called earlier: the overlay knows a network before it has created it.
func (n *hostNetworks) noteApplied(complete bool, items []nodeapi.Item) {
	announced := map[string]bool{}
	for _, o := range n.store.swarmNetworks() {
		announced[o.ID] = true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.announced = announced
	if complete || n.attachments == nil {
		n.attachments = map[string]bool{}
	}
	for _, it := range items {
		if it.Kind == nodeapi.ItemEndpoint && it.Endpoint == nil {
			delete(n.attachments, it.ID)
		} else if it.Kind == nodeapi.ItemEndpoint && it.Endpoint.ServiceID == "" {
			n.attachments[it.ID] = true
		}
	}
	close(n.applied)
	n.applied = make(chan struct{})
}
