package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// pathBorrowed is the route for borrowed volumes: those that skep uses in place, in Docker's data root.
const pathBorrowed = "/skep/borrowed-volumes"

// createLocal gives skep the plugins, networks and volumes of the host.
func (n *node) createLocal(ctx context.Context) error {
	if err := awaitDaemon(ctx, n.Skep()); err != nil {
		return err
	}
	if err := n.switchPlugins(ctx, true); err != nil {
		return err
	}
	if err := createNetworks(ctx, n.Skep(), n.movedNetworks()); err != nil {
		return err
	}
	return inParallel(n.movedVolumes(), func(v volume.Volume) error { return about("volume", v.Name, n.createVolume(ctx, v)) })
}

// startLocal starts the containers and units of the host with skep.
func (n *node) startLocal(ctx context.Context, timeout time.Duration) error {
	if err := n.createContainers(ctx); err != nil {
		return err
	}
	if err := n.startContainers(ctx, n.Skep(), timeout, 0); err != nil {
		return err
	}
	return n.systemd.releaseUnits(ctx)
}

func (n *node) createVolume(ctx context.Context, v volume.Volume) error {
	labels := maps.Collect(maps.All(v.Labels))
	if isAnonymous(v.Name) { // Docker has the label only from version 23
		labels["com.docker.volume.anonymous"] = ""
	}
	if onDisk(v) {
		return n.call(ctx, "POST", pathBorrowed, nil, skepapi.BorrowedVolume{Name: v.Name, Path: v.Mountpoint, Labels: labels})
	}
	_, err := n.Skep().VolumeCreate(ctx, client.VolumeCreateOptions{Name: v.Name, Driver: v.Driver, DriverOpts: v.Options, Labels: labels})
	return err
}

// call sends a request to a route that only skep has.
func (n *node) call(ctx context.Context, method, path string, query url.Values, body any) error {
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // callers pass only types that can be encoded
	}
	answer, err := rawapi.Do(ctx, n.Skep(), method, path, query, bytes.NewReader(text))
	if err != nil {
		return err
	}
	return answer.Close()
}

// createNetworks creates the networks that a daemon lacks, those first from which others take their configuration.
func createNetworks(ctx context.Context, api *client.Client, networks []network.Network) error {
	have, err := api.NetworkList(ctx, client.NetworkListOptions{})
	for _, configOnly := range []bool{true, false} {
		if err != nil {
			break
		}
		err = inParallel(networks, func(w network.Network) error {
			if w.ConfigOnly != configOnly || slices.ContainsFunc(have.Items, func(h network.Summary) bool { return h.Name == w.Name }) {
				return nil
			}
			_, err := api.NetworkCreate(ctx, w.Name, networkOptions(w))
			return about("network", w.Name, err)
		})
	}
	return err
}

// networkOptions returns the request that creates a network as Docker has it.
func networkOptions(w network.Network) client.NetworkCreateOptions {
	o := client.NetworkCreateOptions{Driver: w.Driver, Scope: w.Scope, Attachable: w.Attachable, Ingress: w.Ingress, ConfigFrom: w.ConfigFrom.Network}
	if o.ConfigFrom != "" { // the other settings come from the config-only network
		return o
	}
	o.IPAM, o.Internal, o.Labels, o.Options = &w.IPAM, w.Internal, w.Labels, maps.Clone(w.Options)
	delete(o.Options, "com.docker.network.driver.overlay.vxlanid_list") // Docker has set it, not the user
	if w.EnableIPv6 {
		o.EnableIPv6 = &w.EnableIPv6
	}
	if o.ConfigOnly = w.ConfigOnly; o.ConfigOnly {
		o.Driver, o.Scope = "", ""
	}
	return o
}
