package csi_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/node/volume/csi"
)

// TestNextTaskInheritsMount checks that, while the plugin is down, the next task inherits the mount of an
// ended task, and that it is later unmounted for the new task.
func TestNextTaskInheritsMount(t *testing.T) {
	p, plugins, sockets := host(t)
	ctx, v, dir := t.Context(), wanted(), t.TempDir()
	info, err := plugins.Create(ctx, v, spec(nil))
	if err != nil {
		t.Fatal(err)
	}
	v.PluginID, v.Context = info.VolumeID, info.VolumeContext
	v.Published, _ = plugins.Publish(ctx, v)
	readOnly := false
	daemon := func() *csi.Mounts {
		return csi.NewMounts(dir, plugins).WithMountCheck(func(path string) (bool, bool) {
			_, err := os.Stat(filepath.Join(path, mark))
			return err == nil, readOnly
		})
	}
	m := daemon()
	mount := func(task string) string {
		t.Helper()
		path, err := m.Mount(ctx, v, task, false)
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
	waits := func(task string) {
		t.Helper()
		if path, err := m.Mount(ctx, v, task, false); !errdefs.IsUnavailable(err) {
			t.Errorf("%s mounted the volume at %q: %v; want unavailable", task, path, err)
		}
	}
	first := mount("t1")

	// A plugin that does not respond in time may be about to unmount.
	p.Before = func(method string) error {
		if method == "NodeUnpublishVolume" || method == "NodePublishVolume" {
			return status.Error(codes.Aborted, "it is at it")
		}
		return nil
	}
	if err := m.Unmount(ctx, "t1"); !errdefs.IsUnavailable(err) {
		t.Errorf("%v", err)
	}
	waits("t2")
	p.Before = nil

	if err := os.RemoveAll(filepath.Join(sockets, "shelf")); err != nil {
		t.Fatal(err)
	}
	if err := m.Unmount(ctx, "t1"); !errdefs.IsUnavailable(err) {
		t.Errorf("%v", err)
	}
	readOnly = true
	waits("t2") // t2 needs write access
	readOnly = false
	for range 2 {
		if got := mount("t2"); got != first {
			t.Errorf("t2's mount is at %s, want t1's path %s", got, first)
		}
		m = daemon() // the daemon restarts
	}
	waits("t3") // t2 has the mount
	if err := m.Unmount(ctx, "t1"); err != nil {
		t.Errorf("Unmount of t1 after the handover: %v, want nil", err)
	}
	if is, err := os.Stat(filepath.Join(first, mark)); err != nil {
		t.Errorf("t2 lost its mount: %v, %v", is, err)
	}

	stop, err := p.Serve(filepath.Join(sockets, "shelf", "csi.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	for _, task := range []string{"t2", "t3"} {
		if err := m.Unmount(ctx, task); err != nil {
			t.Error(err)
		}
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}
