//go:build root

package engine

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"
)

// TestRemovalDoesNotWaitForANetwork checks that a forced removal interrupts a start that waits for an
// address.
func TestRemovalDoesNotWaitForANetwork(t *testing.T) {
	r := newRig(t)
	full := fullNetworks{asked: make(chan struct{})}
	r.cfg.Networks = full
	r.reopen(func() {})
	id := r.create([]string{"true"}, func(req *CreateRequest) { req.Request.HostConfig = &container.HostConfig{NetworkMode: "full"} })
	started := make(chan error, 1)
	go func() { started <- r.Start(context.Background(), id) }()
	<-full.asked
	r.must(r.Remove(t.Context(), id, RemoveOptions{Force: true}))
	if err := <-started; err == nil || !strings.Contains(err.Error(), "marked for removal") {
		t.Errorf("the start ended with %v", err)
	}
}

// TestWithoutTheDefaultBridge checks that with --bridge=none a container that names no network has only
// loopback.
func TestWithoutTheDefaultBridge(t *testing.T) {
	r := newRig(t)
	r.cfg.Networks = openNetworks{onLeave: func(string) {}}
	r.reopen(nil)
	id := r.run([]string{"ls", "/sys/class/net"}, func(req *CreateRequest) { req.Request.HostConfig = &container.HostConfig{NetworkMode: "default"} })
	if code := r.end(id); code != 0 || r.logs(id) != "lo\n" {
		t.Errorf("status %d, interfaces %q", code, r.logs(id))
	}
}

// TestNetworksChangeWhileAContainerEnds checks that connects and disconnects are kept if they happen after a
// container's process has exited and before that is recorded.
func TestNetworksChangeWhileAContainerEnds(t *testing.T) {
	r := newRig(t)
	var change sync.Once
	r.cfg.Networks = openNetworks{onLeave: func(id string) {
		change.Do(func() {
			if err := r.DisconnectNetwork(t.Context(), id, "back", false); err != nil {
				t.Errorf("disconnect: %v", err)
			}
			if err := r.ConnectNetwork(t.Context(), id, "more", nil); err != nil {
				t.Errorf("connect: %v", err)
			}
		})
	}}
	r.reopen(nil)
	id := r.run([]string{"true"}, func(req *CreateRequest) {
		req.Request.HostConfig = &container.HostConfig{NetworkMode: "front"}
		req.Request.NetworkingConfig = &apinetwork.NetworkingConfig{EndpointsConfig: map[string]*apinetwork.EndpointSettings{"front": {}, "back": {}}}
	})
	r.end(id)
	nets := r.inspect(id).NetworkSettings.Networks
	if got := slices.Sorted(maps.Keys(nets)); !slices.Equal(got, []string{"front", "more"}) || nets["front"].EndpointID != "" {
		t.Errorf("after its end the container is in %q", got)
	}
}

// TestRemoveLink checks that rm --link removes one link and neither container.
func TestRemoveLink(t *testing.T) {
	r := newRig(t)
	db := r.create([]string{"true"}, func(q *CreateRequest) { q.Name = "db" })
	web := r.create([]string{"true"}, func(q *CreateRequest) {
		q.Name, q.Request.HostConfig.Links = "web", []string{"db:first", "db:second"}
	})
	r.must(r.Remove(t.Context(), "/web/first", RemoveOptions{Link: true}))
	if err := r.Remove(t.Context(), "/web/first", RemoveOptions{Link: true}); !errdefs.IsNotFound(err) {
		t.Errorf("a removed link: %v", err)
	}
	r.inspect(db)
	if links := r.inspect(web).HostConfig.Links; !slices.Equal(links, []string{"/db:/web/second"}) {
		t.Errorf("links %q", links)
	}
}
