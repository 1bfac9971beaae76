package hosts

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// apply installs the packages at the same time, and then adds the hosts one by one.
func (a *adder) apply(ctx context.Context) error {
	err := each(ctx, a.members, func(m *member) error {
		if m.install != nil {
			if err := a.release.install(ctx, m.host, m.install); err != nil {
				return err
			}
			a.say("%s: skep %s is installed", m, m.build.Version)
		}
		if m.needsAdmission() {
			return m.admitUser(ctx)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if a.manager == nil {
		if err := a.create(ctx, a.members[0]); err != nil {
			return fmt.Errorf("%s: %w", a.members[0], err)
		}
	}
	if a.writeContext != nil {
		if err := a.writeContext(); err != nil {
			return err
		}
	}
	if err := a.openTunnel(ctx); err != nil {
		return err
	}
	for _, m := range a.members {
		if err := a.admit(ctx, m); err != nil {
			return fmt.Errorf("%s: %w", m, err)
		}
	}
	return nil
}

// admit gives a member its place in the swarm. Nodes come before joining hosts, so after an interruption between a
// promotion and a join the next run makes the third manager.
func (a *adder) admit(ctx context.Context, m *member) (err error) {
	if m.replaces != nil {
		err = a.demoteReplaced(ctx, m)
	}
	if err == nil && m.isPromoted() {
		err = a.promote(ctx, m)
	}
	if err == nil && m.named {
		err = a.join(ctx, m)
	}
	if err == nil && m.replaces != nil {
		err = a.removeReplaced(ctx, m)
	}
	return err
}

func (a *adder) promote(ctx context.Context, m *member) error {
	if err := a.updateNode(ctx, m.node.ID, func(spec *swarm.NodeSpec) { spec.Role = swarm.NodeRoleManager }); err != nil {
		return err
	}
	if err := a.awaitNode(ctx, m.node.ID, m.host); err != nil {
		return err
	}
	a.say("%s: is a manager", m)
	return nil
}

const listenAddr = "0.0.0.0:" + clusterPort

// initOptions returns the request that creates the swarm. It has the safe defaults, so that no interruption loses them.
func (a *adder) initOptions(m *member) client.SwarmInitOptions {
	spec := swarm.Spec{Annotations: swarm.Annotations{Labels: map[string]string{labels.KeepData: "true"}}}
	spec.TaskDefaults.LogDriver = &swarm.Driver{Name: "json-file", Options: map[string]string{"max-size": "10m", "max-file": "3"}}
	if a.hasUnderlay() {
		spec.Labels[labels.Underlay] = a.Underlay
	}
	if subnets := a.hostSubnets(); subnets != "" {
		spec.Labels[labels.AvoidSubnets] = subnets
	}
	return client.SwarmInitOptions{ListenAddr: listenAddr, AdvertiseAddr: m.addr.String(), DefaultAddrPool: a.Pools, Spec: spec}
}

func (a *adder) create(ctx context.Context, m *member) error {
	ctx, cancel := context.WithTimeout(ctx, daemonTime)
	defer cancel()
	if _, err := m.api.SwarmInit(ctx, a.initOptions(m)); err != nil {
		return err
	}
	a.say("%s: the swarm is created", m)
	a.manager = m.api
	return m.askDaemon(ctx)
}

// join makes a host join the swarm unless it is a node already, and waits until its node is ready.
func (a *adder) join(ctx context.Context, m *member) error {
	joins := m.swarm.NodeID == ""
	if joins {
		ctx, cancel := context.WithTimeout(ctx, daemonTime)
		defer cancel()
		if err := a.readSwarm(ctx); err != nil { // hosts that have joined meanwhile may be managers
			return err
		}
		opts := client.SwarmJoinOptions{ListenAddr: listenAddr, AdvertiseAddr: m.addr.String(), JoinToken: a.swarm.JoinTokens.Worker}
		if m.manager {
			opts.JoinToken = a.swarm.JoinTokens.Manager
		}
		for _, n := range a.nodes {
			if n.ManagerStatus != nil && checkReady(&n) == nil {
				opts.RemoteAddrs = append(opts.RemoteAddrs, n.ManagerStatus.Addr)
			}
		}
		if _, err := m.api.SwarmJoin(ctx, opts); err != nil {
			return err
		}
		if err := m.askDaemon(ctx); err != nil {
			return err
		}
	}
	if err := a.awaitNode(ctx, m.swarm.NodeID, m.host); err != nil {
		return err
	}
	if joins {
		a.say("%s: has joined", m)
	}
	if err := a.storeMove(ctx, m); err != nil {
		return err
	}
	if err := a.storePublicAddress(ctx, m.host); err != nil {
		return err
	}
	return a.storeSSHAddress(ctx, m.host)
}
