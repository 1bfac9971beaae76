package csi_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/node/volume/csi"
	"github.com/skep-dev/skep/internal/node/volume/csi/csitest"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// mark is a file that simulates a mount on its directory, so that tests need no privileges.
const mark = "mounted"

func bind(from, to string, _ bool) error {
	if _, err := os.Stat(from); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(to, mark), nil, 0o600)
}

func unbind(at string) error {
	if err := os.Remove(filepath.Join(at, mark)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// host starts a plugin and returns it with a client and the socket directory.
func host(t *testing.T) (p *csitest.Plugin, plugins *csi.Plugins, sockets string) {
	sockets = t.TempDir()
	p = &csitest.Plugin{Root: t.TempDir(), Node: "n1", Zone: map[string]string{"zone": "z1"}, Bind: bind, Unbind: unbind}
	stop, err := p.Serve(filepath.Join(sockets, "shelf", "csi.sock"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return p, csi.New(sockets), sockets
}

func spec(opts map[string]string) *volume.CreateRequest {
	return &volume.CreateRequest{Name: "data", Driver: "shelf", DriverOpts: opts, ClusterVolumeSpec: &volume.ClusterVolumeSpec{
		CapacityRange: &volume.CapacityRange{RequiredBytes: 5},
	}}
}

func wanted() *nodeapi.WantedVolume {
	return &nodeapi.WantedVolume{ID: "v1", Name: "data", Driver: "shelf", Node: "n1",
		Access: volume.AccessMode{Scope: volume.ScopeSingleNode, Sharing: volume.SharingNone, MountVolume: &volume.TypeMount{}}}
}

// TestVolumeLifecycleIsIdempotent makes each controller and node call twice.
func TestVolumeLifecycleIsIdempotent(t *testing.T) {
	p, plugins, _ := host(t)
	ctx, v, dir := t.Context(), wanted(), t.TempDir()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		info, err := plugins.Create(ctx, v, spec(nil))
		ok(err)
		if d := cmp.Diff(&volume.Info{CapacityBytes: 5, VolumeID: "csi-data", VolumeContext: map[string]string{"made": "yes"}}, info); d != "" {
			t.Fatal(d)
		}
		v.PluginID, v.Context = info.VolumeID, info.VolumeContext
		v.Published, err = plugins.Publish(ctx, v)
		ok(err)
	}
	path := ""
	for _, task := range []string{"t1", "t1", "t2"} {
		var err error
		path, err = csi.NewMounts(dir, plugins).Mount(ctx, v, task, false) // each by a new daemon
		ok(err)
		if _, err := os.Stat(filepath.Join(path, mark)); err != nil {
			t.Error(err)
		}
	}
	m := csi.NewMounts(dir, plugins)
	ok(m.Unmount(ctx, "t1"))
	ok(m.Unmount(ctx, "t1"))
	if _, err := os.Stat(filepath.Join(path, mark)); err != nil {
		t.Errorf("the other task lost its mount: %v", err)
	}
	p.Before = func(method string) error {
		if method == "NodeUnstageVolume" {
			return status.Error(codes.Internal, "it is busy")
		}
		return nil
	}
	if err := m.Unmount(ctx, "t2"); err == nil || !strings.Contains(err.Error(), `CSI plugin "shelf": it is busy`) {
		t.Errorf("%v", err)
	}
	p.Before = nil
	ok(m.Unmount(ctx, "t2"))
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
	for range 2 {
		ok(plugins.Unpublish(ctx, v))
	}
	ok(plugins.Delete(ctx, v))
	ok(plugins.Delete(ctx, v))
	// NotFound does not mean that the volume is detached.
	if err := plugins.Unpublish(ctx, v); err == nil || !strings.Contains(err.Error(), "may still be attached to node n1") {
		t.Errorf("%v", err)
	}
}

// TestRequestsRespectCapabilities checks that requests use only the capabilities that a plugin advertises.
// Many plugins reject other requests.
func TestRequestsRespectCapabilities(t *testing.T) {
	for _, can := range []bool{false, true} {
		p, plugins, _ := host(t)
		p.Topology, p.ReadOnly, p.Shares = can, can, can
		for _, sharing := range []volume.SharingMode{volume.SharingReadOnly, volume.SharingOneWriter, volume.SharingAll} {
			v, req := wanted(), spec(nil)
			v.Name, v.ID, v.Access.Sharing = string(sharing), string(sharing), sharing
			req.ClusterVolumeSpec.AccessibilityRequirements = &volume.TopologyRequirement{Requisite: []volume.Topology{{Segments: p.Zone}}}
			info, err := plugins.Create(t.Context(), v, req)
			if err != nil {
				t.Fatal(err)
			}
			if got := len(info.AccessibleTopology) > 0; got != can {
				t.Errorf("topology was requested: %v, want %v", got, can)
			}
			v.PluginID, v.Context = info.VolumeID, info.VolumeContext
			if v.Published, err = plugins.Publish(t.Context(), v); err != nil {
				t.Fatal(err)
			}
			if _, err := csi.NewMounts(t.TempDir(), plugins).Mount(t.Context(), v, "t1", false); err != nil {
				t.Fatal(err)
			}
			several := p.Mode(info.VolumeID) == "SINGLE_NODE_MULTI_WRITER"
			if want := can && sharing != volume.SharingReadOnly; several != want {
				t.Errorf("%s: several tasks of a node may write: %v, want %v", sharing, several, want)
			}
		}
	}
}

// TestFailedUnmountKeepsData checks that no data is deleted if a plugin wrongly reports a successful unmount.
func TestFailedUnmountKeepsData(t *testing.T) {
	p, plugins, _ := host(t)
	ctx, v, m := t.Context(), wanted(), csi.NewMounts(t.TempDir(), csi.New("/nonexistent"))
	if _, err := m.Mount(ctx, v, "t1", false); !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "there is no socket of it in /nonexistent") {
		t.Errorf("%v", err)
	}
	info, err := plugins.Create(ctx, v, spec(nil))
	if err != nil {
		t.Fatal(err)
	}
	v.PluginID, v.Context = info.VolumeID, info.VolumeContext
	v.Published, _ = plugins.Publish(ctx, v)
	m = csi.NewMounts(t.TempDir(), plugins)
	path, err := m.Mount(ctx, v, "t1", false)
	if err != nil {
		t.Fatal(err)
	}
	p.Unbind = func(string) error { return nil }
	for range 2 {
		if err := m.Unmount(ctx, "t1"); err == nil {
			t.Error("Unmount succeeded, want the plugin's error")
		}
	}
	if _, err := os.Stat(filepath.Join(path, mark)); err != nil {
		t.Error(err)
	}
}

// TestPluginErrorsAndTimeouts checks that calls time out, and that errors contain the plugin's message.
func TestPluginErrorsAndTimeouts(t *testing.T) {
	p, plugins, sockets := host(t)
	if _, err := plugins.Create(t.Context(), wanted(), spec(map[string]string{"refuse": "no \n such size"})); !errdefs.IsInvalidArgument(err) || err.Error() != `CSI plugin "shelf": no such size` {
		t.Errorf("%v", err)
	}
	awaitNode := func(want []swarm.NodeCSIInfo) {
		t.Helper()
		var got []swarm.NodeCSIInfo
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) { //nolint:all // a plugin is a real server
			if got = plugins.Nodes(); cmp.Equal(got, want) {
				return
			}
		}
		t.Errorf("%+v, want %+v", got, want)
	}
	awaitNode([]swarm.NodeCSIInfo{{PluginName: "shelf", NodeID: "n1", AccessibleTopology: &swarm.Topology{Segments: map[string]string{"zone": "z1"}}}})
	p.Before = func(string) error { select {} }
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := plugins.Publish(ctx, wanted()); !errdefs.IsUnavailable(err) {
		t.Errorf("%v", err)
	}
	if err := os.RemoveAll(filepath.Join(sockets, "shelf")); err != nil {
		t.Fatal(err)
	}
	awaitNode(nil)
}
