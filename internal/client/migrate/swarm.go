package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// initOptions returns the request for a swarm with the settings of Docker's, but with a new CA, kept data and no
// autolock. completeSwarm turns autolock on once the swarm serves, since the unlock key would be lost in an interruption.
func (inv *inventory) initOptions() client.SwarmInitOptions {
	spec := clone(inv.Swarm.Spec)
	spec.CAConfig, spec.EncryptionConfig = swarm.CAConfig{NodeCertExpiry: spec.CAConfig.NodeCertExpiry}, swarm.EncryptionConfig{}
	spec.Labels = maps.Collect(maps.All(spec.Labels))
	if avoided := hostSubnets(inv.Nodes...); len(avoided) > 0 {
		spec.Labels[labels.AvoidSubnets] = joinPrefixes(avoided, ",")
	}
	if len(inv.keeping().split) == 0 {
		spec.Labels[labels.KeepData] = "true"
	}
	return client.SwarmInitOptions{
		Spec: spec, DefaultAddrPool: inv.Swarm.DefaultAddrPool, SubnetSize: inv.Swarm.SubnetSize, DataPathPort: inv.Swarm.DataPathPort,
	}
}

// addresses returns the addresses at which a node listens and is reached.
func (n *node) addresses() (listen, advertise string) {
	_, port, _ := net.SplitHostPort(n.ManagerAddr)
	return "0.0.0.0:" + cmp.Or(port, "2377"), cmp.Or(n.ManagerAddr, n.Addr)
}

// joinTime is how long nodes may take to be ready.
const joinTime = time.Minute

// formSwarm creates the swarm unless a host has it, and makes all hosts its nodes.
func (m *migration) formSwarm(ctx context.Context) (*creator, error) {
	founder, mostNodes := m.managers()[0], 0
	for _, n := range m.managers() {
		got, err := n.Skep().Info(ctx, client.InfoOptions{})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n.Name, err)
		}
		// The largest swarm wins: a host that was lost during an earlier attempt may have created another.
		if s := got.Info.Swarm; s.ControlAvailable && max(s.Nodes, 1) > mostNodes {
			founder, mostNodes = n, max(s.Nodes, 1)
		}
	}
	if mostNodes == 0 {
		o := m.initOptions()
		o.DataPathAddr = founder.DataPathAddr
		o.ListenAddr, o.AdvertiseAddr = founder.addresses()
		if _, err := founder.Skep().SwarmInit(ctx, o); err != nil {
			return nil, fmt.Errorf("%s: %w", founder.Name, err)
		}
	}
	c := &creator{inventory: m.inventory, api: founder.Skep(), nodeIDs: map[string]string{}}
	var got client.SwarmInspectResult
	var nodes client.NodeListResult
	err := hosts.Await(ctx, joinTime, func(ctx context.Context) (err error) {
		if got, err = c.api.SwarmInspect(ctx, client.SwarmInspectOptions{}); err == nil {
			nodes, err = c.api.NodeList(ctx, client.NodeListOptions{})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, n := range m.present() { // one by one, as Raft adds managers
		if c.nodeIDs[n.ID], err = n.join(ctx, founder, got.Swarm.JoinTokens, nodes.Items); err != nil {
			return nil, fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	return c, inParallel(m.present(), func(n *node) error {
		return about("node", n.Name, hosts.Await(ctx, joinTime, func(ctx context.Context) error { return c.restoreNodeSpec(ctx, n) }))
	})
}

// join makes a host join the founder's swarm unless it is one of the members, and returns the id of its node.
func (n *node) join(ctx context.Context, founder *node, tokens swarm.JoinTokens, members []swarm.Node) (string, error) {
	got, err := n.Skep().Info(ctx, client.InfoOptions{})
	self := got.Info.Swarm
	if err != nil || slices.ContainsFunc(members, func(m swarm.Node) bool { return m.ID == self.NodeID }) {
		return self.NodeID, err
	}
	if self.LocalNodeState != swarm.LocalNodeStateInactive {
		if _, err := n.Skep().SwarmLeave(ctx, client.SwarmLeaveOptions{Force: true}); err != nil {
			return "", err
		}
	}
	o := client.SwarmJoinOptions{RemoteAddrs: []string{founder.ManagerAddr}, JoinToken: tokens.Worker, DataPathAddr: n.DataPathAddr}
	if o.ListenAddr, o.AdvertiseAddr = n.addresses(); n.Spec.Role == swarm.NodeRoleManager {
		o.JoinToken = tokens.Manager
	}
	if _, err := n.Skep().SwarmJoin(ctx, o); err != nil {
		return "", err
	}
	got, err = n.Skep().Info(ctx, client.InfoOptions{})
	return got.Info.Swarm.NodeID, err
}

// restoreNodeSpec gives a ready node the spec that it had in Docker. It leaves a node alone that already serves.
func (c *creator) restoreNodeSpec(ctx context.Context, n *node) error {
	got, err := c.api.NodeInspect(ctx, c.nodeIDs[n.ID], client.NodeInspectOptions{})
	switch {
	case err != nil || n.serves():
		return err
	case got.Node.Status.State != swarm.NodeStateReady:
		return errors.New("it is " + string(got.Node.Status.State))
	}
	spec := n.Spec
	spec.Labels = maps.Collect(maps.All(spec.Labels))
	spec.Labels[labels.SSH] = n.Address()
	_, err = c.api.NodeUpdate(ctx, got.Node.ID, client.NodeUpdateOptions{Version: got.Node.Version, Spec: spec})
	return err
}
