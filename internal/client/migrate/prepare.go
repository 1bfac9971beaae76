package migrate

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/client/migrate/dockerstate"
	"github.com/skep-dev/skep/internal/version"
)

// needsPackage reports whether the host has no working skep, or one that is too old.
func (n *node) needsPackage() bool { return version.TooOld(n.Version()) }

// toInstall returns the logins of the hosts that need a package.
func toInstall(nodes []*node) (logins []*hosts.Login) {
	for _, n := range only(nodes, (*node).needsPackage) {
		logins = append(logins, n.Login)
	}
	return logins
}

// prepare installs skep beside Docker, and gives it Docker's settings, images and plugins.
func (m *migration) prepare(ctx context.Context, state *dockerstate.State) error {
	err := each(m.Nodes, func(n *node) error {
		if settings, _ := n.settings(); len(settings) > 0 {
			return n.send(ctx, settings, "settings")
		}
		return nil
	})
	if err != nil {
		return err
	}
	if logins := toInstall(m.Nodes); len(logins) > 0 {
		if err := m.Packages.Install(ctx, logins); err != nil {
			return err
		}
		m.say("skep is installed.")
	}
	err = each(m.Nodes, func(n *node) error {
		var peers []netip.Addr
		for _, p := range m.Nodes {
			if addr, err := netip.ParseAddr(p.Addr); err == nil && p != n {
				peers = append(peers, addr)
			}
		}
		if err := awaitDaemon(ctx, n.Skep()); err != nil || m.Swarm == nil {
			return err
		}
		return n.OpenPorts(ctx, m.Swarm.DataPathPort, peers)
	})
	if err == nil {
		err = m.copyImagesAndPlugins(ctx, state)
	}
	if err == nil {
		m.say("Images and plugins are copied.")
	}
	return err
}

func awaitDaemon(ctx context.Context, api *client.Client) error {
	return hosts.Await(ctx, time.Minute, func(ctx context.Context) error {
		_, err := api.Info(ctx, client.InfoOptions{})
		return err
	})
}

func (m *migration) copyImagesAndPlugins(ctx context.Context, state *dockerstate.State) error {
	if err := m.copyImages(ctx, state); err != nil {
		return err
	}
	return each(m.Nodes, func(n *node) error { return n.copyPlugins(ctx) })
}

// rehearse creates all objects of the swarm in a daemon that has no network and runs nothing, so that what skep refuses
// is known before Docker stops. The real swarm cannot exist yet: it needs the ports of Docker's.
func (m *migration) rehearse(ctx context.Context, state *dockerstate.State) error {
	if m.Swarm == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, switchTime)
	defer cancel()
	n := m.managers()[0]
	daemon, err := n.Dial(ctx, remoteScript, "rehearse")
	if err != nil {
		return err
	}
	defer daemon.Close()
	api, err := n.client("dial_rehearsal")
	if err != nil {
		return err
	}
	defer api.Close()
	if err := awaitDaemon(ctx, api); err != nil {
		return fmt.Errorf("%s: the daemon for the rehearsal does not answer; see /run/skep-rehearsal/log there: %w", n.Name, err)
	}
	options := m.initOptions()
	options.AdvertiseAddr, options.ListenAddr, options.Availability = "127.0.0.1", "127.0.0.1:2377", swarm.NodeAvailabilityDrain
	if _, err = api.SwarmInit(ctx, options); err == nil {
		err = createNetworks(ctx, api, only(n.Networks, func(w network.Network) bool { return w.ConfigOnly }))
	}
	if err == nil {
		err = (&creator{inventory: m.inventory, api: api, rehearsal: true}).createAll(ctx, state)
	}
	if err != nil {
		return fmt.Errorf("skep refuses a part of the swarm:\n%w", err)
	}
	m.say("skep has accepted all networks, secrets, configs and services in a rehearsal.")
	return nil
}
