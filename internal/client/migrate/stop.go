package migrate

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/hosts"
)

const (
	defaultGrace    = 10 * time.Second
	defaultDataPort = 4789
)

func (s *service) grace() time.Duration {
	return *cmp.Or(s.container().StopGracePeriod, new(defaultGrace))
}

func (inv *inventory) longestGrace() (longest time.Duration) {
	for _, s := range inv.Services {
		longest = max(longest, s.grace())
	}
	return longest
}

// stopDocker returns when no container of Docker runs on the hosts, and none will after a reboot.
func (m *migration) stopDocker(ctx context.Context, nodes []*node) error {
	if err := enterPhase(ctx, nodes, switching); err != nil {
		return err
	}
	if err := each(nodes, func(n *node) error { return n.systemd.holdUnits(ctx) }); err != nil {
		return err
	}
	port := uint32(defaultDataPort)
	if m.Swarm != nil {
		port = cmp.Or(m.Swarm.DataPathPort, port)
		if err := m.stopTasks(ctx, nodes); err != nil {
			return err
		}
	}
	return each(nodes, func(n *node) error {
		_, err := n.step(ctx, append([]string{"stop_docker", n.Root, fmt.Sprint(port), fmt.Sprint(n.LiveRestore)}, n.bridges()...)...)
		return err
	})
}

// stopTasks pauses Docker's nodes, so that no task is replaced, and then stops the tasks. If Docker has stopped on any
// host, an earlier run has paused the nodes already.
func (m *migration) stopTasks(ctx context.Context, nodes []*node) error {
	if !slices.ContainsFunc(m.present(), func(n *node) bool { return n.facts["unit"] == nil }) { // docker.service runs everywhere
		if err := m.setPaused(ctx, m.managers()[0].docker, true); err != nil {
			return err
		}
	}
	args := []string{"stop_tasks"}
	for _, s := range m.Services {
		args = append(args, fmt.Sprintf("%s=%.0f", s.ID, math.Ceil(s.grace().Seconds())))
	}
	return each(nodes, func(n *node) error {
		_, err := n.Run(ctx, stepTime+m.longestGrace(), nil, remoteScript, args...)
		return err
	})
}

// setPaused pauses those of Docker's nodes that were active, or makes them active again.
func (m *migration) setPaused(ctx context.Context, manager *client.Client, paused bool) error {
	from, to := swarm.NodeAvailabilityActive, swarm.NodeAvailabilityPause
	if !paused {
		from, to = to, from
	}
	active := only(m.Nodes, func(n *node) bool { return n.Spec.Availability == swarm.NodeAvailabilityActive })
	return inParallel(active, func(n *node) error {
		return about("node", n.Name, hosts.Await(ctx, joinTime, func(ctx context.Context) error {
			got, err := manager.NodeInspect(ctx, n.ID, client.NodeInspectOptions{})
			if spec := got.Node.Spec; err == nil && spec.Availability == from {
				spec.Availability = to
				_, err = manager.NodeUpdate(ctx, n.ID, client.NodeUpdateOptions{Version: got.Node.Version, Spec: spec})
			}
			return err
		}))
	})
}
