//go:build root

package engine

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/storage"
)

func withMounts(list ...mount.Mount) func(*CreateRequest) {
	return func(q *CreateRequest) { q.Request.HostConfig.Mounts = list }
}

func plainVolume(t *testing.T, r *rig, name string) (mountpoint string) {
	t.Helper()
	v, err := r.cfg.Volumes.Create(t.Context(), volume.CreateRequest{Name: name})
	r.must(err)
	return v.Mountpoint
}

// subpathVolume creates a volume with a file a/b/f, and a directory of the host with a file b/f.
func subpathVolume(t *testing.T, r *rig) (root, host string) {
	t.Helper()
	root, host = plainVolume(t, r, "vol"), t.TempDir()
	for dir, text := range map[string]string{filepath.Join(root, "a"): "volume", host: "host"} {
		r.must(os.MkdirAll(filepath.Join(dir, "b"), 0o755))
		r.must(os.WriteFile(filepath.Join(dir, "b", "f"), []byte(text+"\n"), 0o644))
	}
	return root, host
}

// swap replaces a volume's directory a by a link.
func swap(t *testing.T, root, link string) {
	t.Helper()
	if err := os.Rename(filepath.Join(root, "a"), filepath.Join(root, "was")); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(link, filepath.Join(root, "a")); err != nil {
		t.Fatal(err)
	}
}

// pinned lists the mounts below a rig's bundles, except root file systems.
func (r *rig) pinned() (list []string) {
	r.t.Helper()
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(r.cfg.ExecRoot, "c")))
	r.must(err)
	for _, m := range mounts {
		if filepath.Base(m.Mountpoint) != "rootfs" {
			list = append(list, m.Mountpoint)
		}
	}
	return list
}

// TestSubpath mounts a directory and a file of a volume. Links within the volume are followed, a restart
// mounts them again, and nothing stays mounted.
func TestSubpath(t *testing.T) {
	r := newRig(t)
	root, _ := subpathVolume(t, r)
	r.must(os.Symlink("a/../a", filepath.Join(root, "link")))
	id := r.run([]string{"sh", "-c", "cat /d/f /f /l/f; echo x >> /d/g; trap 'exit 0' TERM; while :; do sleep 0.1; done"}, withMounts(
		withSubpath("vol", "a/b", "/d"), withSubpath("vol", "a/b/f", "/f"), withSubpath("vol", "link/b", "/l"),
	))
	for starts := 1; starts <= 3; starts++ {
		want := strings.Repeat("volume\n", 3*starts)
		eventually(t, "its output", func() bool { return r.logs(id) == want })
		if left := r.pinned(); len(left) > 0 {
			t.Errorf("mounted while it runs: %q", left)
		}
		if starts < 3 {
			r.must(r.Restart(t.Context(), id, StopOptions{}))
		}
	}
	if got := r.inspect(id).Mounts[0].Source; got != root {
		t.Errorf("inspect has %s, want %s", got, root)
	}
	eventually(t, "the file that the container wrote", func() bool {
		got, err := os.ReadFile(filepath.Join(root, "a/b/g"))
		return err == nil && string(got) == "x\nx\nx\n"
	})
	r.must(r.Remove(t.Context(), id, RemoveOptions{Force: true}))
	if left := r.pinned(); len(left) > 0 {
		t.Errorf("mounted after it was removed: %q", left)
	}
	if _, err := os.Stat(filepath.Join(root, "a/b/f")); err != nil {
		t.Errorf("the volume lost its content: %v", err)
	}
}

// TestSubpathEscapes checks that links out of the volume, missing subpaths and paths outside of the volume
// are refused.
func TestSubpathEscapes(t *testing.T) {
	r := newRig(t)
	root, host := subpathVolume(t, r)
	id := r.create([]string{"cat", "/d/f"}, withMounts(withSubpath("vol", "a/b", "/d")))
	file := r.create([]string{"cat", "/f"}, withMounts(withSubpath("vol", "a/passwd", "/f")))
	missing := r.create(nil, withMounts(withSubpath("vol", "a/b", "/d"), withSubpath("vol", "none", "/e")))
	err := r.Start(t.Context(), missing)
	want := "cannot access path " + root + "/none: lstat " + root + "/none: no such file or directory"
	if !errdefs.IsNotFound(err) || err.Error() != want {
		t.Errorf("missing: %v, want %s", err, want)
	}
	if left := r.pinned(); len(left) > 0 {
		t.Errorf("mounted after a start that failed: %q", left)
	}
	up := strings.Repeat("../", 20)
	swap(t, root, host)
	for _, link := range []string{host, up + host, "/etc", up + "etc", "/proc/self/root/etc"} {
		r.must(os.Remove(filepath.Join(root, "a")))
		r.must(os.Symlink(link, filepath.Join(root, "a")))
		for id, subpath := range map[string]string{id: "a/b", file: "a/passwd"} {
			want := "path concatenation escapes the base directory, base: " + root + ", subpath: " + subpath
			if err := r.Start(t.Context(), id); !errdefs.IsInvalidArgument(err) || err.Error() != want {
				t.Errorf("%s: %v, want %s", link, err, want)
			}
		}
	}
	if got := r.logs(id) + r.logs(file); got != "" {
		t.Errorf("a refused container produced output %q", got)
	}
	for want, m := range map[string]mount.Mount{
		`invalid mount config for type "volume": subpath must be a relative path within the volume`: withSubpath("vol", "a/../../x", "/d"),
		`invalid mount config for type "volume": must not set Subpath when using anonymous volumes`: withSubpath("", "a", "/d"),
	} {
		if _, err := r.tryCreate(nil, withMounts(m)); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// TestSubpathSwapped checks that the container gets the subpath as it was resolved, even if it is replaced
// before runc mounts it.
func TestSubpathSwapped(t *testing.T) {
	r := newRig(t)
	root, host := subpathVolume(t, r)
	id := r.create([]string{"cat", "/d/f"}, withMounts(withSubpath("vol", "a/b", "/d"), mount.Mount{Type: mount.TypeVolume, Source: "later", Target: "/e"}))
	r.deps.storage.Volumes = &swappingVolumes{Volumes: r.cfg.Volumes, swap: func() {
		if len(r.pinned()) != 1 {
			t.Errorf("mounted by now: %q", r.pinned())
		}
		swap(t, root, host)
	}}
	r.must(r.Start(t.Context(), id))
	r.end(id)
	if got := r.logs(id); got != "volume\n" {
		t.Errorf("the container read %q, want the volume's file", got)
	}
	if got, err := os.ReadFile(filepath.Join(root, "a/b/f")); err != nil || string(got) != "host\n" {
		t.Errorf("the path did not lead to the host: %q, %v", got, err)
	}
}

// swappingVolumes is a volume store that calls swap when one of its volumes is mounted. By then, the mounts
// with earlier targets have been resolved.
type swappingVolumes struct {
	storage.Volumes
	swap func()
}

func (s *swappingVolumes) Mount(ctx context.Context, name, holder string) (string, error) {
	if name == "later" {
		s.swap()
	}
	return s.Volumes.Mount(ctx, name, holder)
}

// TestSubpathIsUnmountedAfterACrash simulates a daemon that crashed with a subpath mounted and no process
// yet. The next daemon unmounts it, even if it has no record of the container.
func TestSubpathIsUnmountedAfterACrash(t *testing.T) {
	r := newRig(t)
	root, _ := subpathVolume(t, r)
	id := r.create(nil, withMounts(withSubpath("vol", "a/b", "/d")))
	for _, bundle := range []string{mustFind(t, r, id).View().RunDir, r.deps.bundles.Dir(strings.Repeat("ab", 32))} {
		r.must(os.MkdirAll(filepath.Join(bundle, "rootfs"), 0o711))
		_, err := rootfs.PinSubpath(bundle, rootfs.Bind{Source: root, Subpath: "a/b"}, 0)
		r.must(err)
	}
	if got := r.pinned(); len(got) != 2 {
		t.Fatalf("mounted: %q", got)
	}
	r.reopen(r.reopenVolumes)
	eventually(t, "its end", func() bool { return r.inspect(id).State.Status == container.StateExited })
	if left := r.pinned(); len(left) > 0 {
		t.Errorf("still mounted: %q", left)
	}
	if _, err := os.Stat(filepath.Join(root, "a/b/f")); err != nil {
		t.Errorf("the volume lost its content: %v", err)
	}
}

// TestLentVolumeStaysReadOnly exchanges the directories below two mounts while runc sets their flags.
func TestLentVolumeStaysReadOnly(t *testing.T) {
	r := newRig(t)
	own := plainVolume(t, r, "own")
	a, b := filepath.Join(own, "a"), filepath.Join(own, "b")
	r.must(errors.Join(os.MkdirAll(a+"/m", 0o755), os.MkdirAll(b+"/m", 0o755)))
	volumeAt := func(name, target string, readOnly bool) mount.Mount {
		return mount.Mount{Type: mount.TypeVolume, Source: name, Target: target, ReadOnly: readOnly}
	}
	ctx, stop := context.WithCancel(t.Context())
	var swapping sync.WaitGroup
	defer swapping.Wait()
	defer stop()
	swapping.Go(func() {
		for ctx.Err() == nil {
			_ = unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE) // only its effect counts
		}
	})
	plainVolume(t, r, "bank_data")
	id := r.create([]string{"cat", "/proc/self/mountinfo"}, func(q *CreateRequest) {
		q.Request.Labels = map[string]string{"com.docker.stack.namespace": "shop"}
		withMounts(volumeAt("own", "/data", false), volumeAt("bank_data", "/data/a/m", true), volumeAt("other", "/data/b/m", false))(q)
	})
	var err error
	for started, tries := 0, 0; started < 30 && tries < 200; tries++ {
		if err = r.Start(t.Context(), id); err == nil { // runc notices some exchanges
			r.end(id)
			started++
		}
	}
	got := strings.Join(regexp.MustCompile(`/bank_data/_data /data/./m r.`).FindAllString(r.logs(id), -1), "\n")
	if got == "" || strings.Contains(got, " rw") {
		t.Errorf("want the volume read-only in each run:\n%s\nlast start: %v", got, err)
	}
}
