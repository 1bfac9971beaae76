package engine

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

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
