package engine

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/disk/faultfs"
	"github.com/skep-dev/skep/internal/node/engine/endpoints"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/network"
)

// fullNetworks is a network manager that never has a free address.
type fullNetworks struct {
	endpoints.Networks
	asked chan struct{}
}

func (n fullNetworks) NameOf(ref string) string              { return ref }
func (n fullNetworks) Adopt(context.Context, []string) error { return nil }
func (n fullNetworks) Leave(context.Context, string) error   { return nil }
func (n fullNetworks) Join(ctx context.Context, _ network.SandboxRequest) (*network.Sandbox, error) {
	n.asked <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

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

// openNetworks is a network manager that accepts every container and has no default bridge. Leave calls
// onLeave.
type openNetworks struct {
	fullNetworks
	onLeave func(id string)
}

func (openNetworks) Join(_ context.Context, req network.SandboxRequest) (*network.Sandbox, error) {
	sb := new(network.Sandbox)
	for _, ep := range req.Endpoints {
		if ep.Network == "bridge" {
			return nil, errors.New("network bridge not found")
		}
		sb.Endpoints = append(sb.Endpoints, network.Endpoint{NetworkName: ep.Network, NetworkID: ep.Network, EndpointID: "e"})
	}
	return sb, new(network.Manager).WriteFiles(req, false)
}

func (n openNetworks) Leave(_ context.Context, id string) error {
	n.onLeave(id)
	return nil
}

func (openNetworks) NameOf(ref string) string {
	if ref == "bridge" {
		return ""
	}
	return ref
}

var errGone = errors.New("the container has no network namespace")

func (openNetworks) Connect(context.Context, string, network.EndpointRequest) (*network.Endpoint, error) {
	return nil, errGone
}
func (openNetworks) Disconnect(context.Context, string, string, bool) error { return errGone }
func (openNetworks) Ports(string) apinetwork.PortMap                        { return nil }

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

// TestNetworksChangeOnAFullDisk checks that a container is connected and disconnected even if its record
// cannot be written, and that the record is written later.
func TestNetworksChangeOnAFullDisk(t *testing.T) {
	var endpoints []record.Endpoint
	for _, name := range []string{"front", "back"} {
		endpoints = append(endpoints, record.Endpoint{Network: name, Settings: &apinetwork.EndpointSettings{}})
	}
	e, c := onRecord(t, record.Record{ID: strings.Repeat("a", 64), Config: &container.Config{}, HostConfig: &container.HostConfig{NetworkMode: "front"}, Endpoints: endpoints})
	e.deps.endpoints.Networks = openNetworks{}
	dir := e.deps.records.Dir(c.ID)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	mend := faultfs.Fail(func(op, _ string) error {
		if op == "write" {
			return unix.ENOSPC
		}
		return nil
	})
	t.Cleanup(mend)
	if err := errors.Join(e.DisconnectNetwork(t.Context(), c.ID, "back", false), e.ConnectNetwork(t.Context(), c.ID, "more", nil)); err != nil {
		t.Error(err)
	}
	mend()
	e.deps.work.Wait() // until the record is written
	kept, err := record.Open(filepath.Join(dir, "../.."), nil, e.deps.log)
	if err != nil {
		t.Fatal(err)
	}
	found, err := kept.Find(c.ID)
	if err != nil {
		t.Fatal(err)
	}
	if rec := found.View(); !rec.On("front") || !rec.On("more") || rec.On("back") {
		t.Errorf("recorded endpoints = %+v, want front and more but not back", rec.Endpoints)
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
