//go:build root

package engine

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/plugin/plugintest"
)

// TestPluginVolumes checks all ways to request a plugin's volume, and that the plugin is notified of each
// unmount, also by a later daemon.
func TestPluginVolumes(t *testing.T) {
	r := newRig(t)
	p := plugintest.New(t, r.pluginDir(), "comb")
	id := r.run([]string{"sh", "-c", "echo x > /data/f; sleep 1000"}, func(q *CreateRequest) {
		q.Request.Config.Volumes = map[string]struct{}{"/own": {}}
		h := q.Request.HostConfig
		h.VolumeDriver, h.Binds = "comb", []string{"host/path:/data"}
		h.Mounts = []mount.Mount{
			{Type: mount.TypeVolume, Source: "asked", Target: "/asked", VolumeOptions: &mount.VolumeOptions{DriverConfig: &mount.Driver{Name: "comb", Options: map[string]string{"a": "b"}}}},
			{Type: mount.TypeVolume, Source: "ours", Target: "/ours"}, // --volume-driver does not apply to --mount
		}
	})
	drivers := map[string]string{}
	for _, m := range r.inspect(id).Mounts {
		drivers[m.Destination] = m.Driver
	}
	if diff := cmp.Diff(map[string]string{"/data": "comb", "/asked": "comb", "/own": "comb", "/ours": "local"}, drivers); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(map[string]string{"a": "b"}, p.Options("asked")); diff != "" {
		t.Error(diff)
	}
	mounts := 0
	for _, method := range p.Calls() {
		if method == "VolumeDriver.Mount" {
			mounts++
		}
	}
	if mounts != 4 { // three volumes, and one more mount to fill one from the image
		t.Errorf("the plugin mounted %d times, want 4", mounts)
	}
	eventually(t, "its file", func() bool { _, err := os.Stat(filepath.Join(p.Path("host/path"), "f")); return err == nil })
	if seed, err := os.ReadFile(filepath.Join(p.Path("host/path"), "seed")); err != nil || string(seed) != "seed\n" {
		t.Errorf("the image's files were not copied into the volume: %q %v", seed, err)
	}
	for range 2 {
		r.reopen(r.reopenVolumes)
		if diff := cmp.Diff([]string{id}, p.Mounted("host/path")); diff != "" {
			t.Error(diff)
		}
	}
	r.must(r.Restart(t.Context(), id, StopOptions{Signal: "KILL"}))
	if diff := cmp.Diff([]string{id}, p.Mounted("host/path")); diff != "" {
		t.Error(diff)
	}
	r.must(r.Kill(t.Context(), id, ""))
	eventually(t, "the plugin has unmounted the volumes", func() bool { return len(p.Mounted("host/path"))+len(p.Mounted("asked")) == 0 })
	p.Stop()
	if err := r.Start(t.Context(), id); err == nil || !strings.Contains(err.Error(), "error looking up volume plugin comb") {
		t.Errorf("start without the volume plugin: %v, want a lookup error", err)
	}
	p.Start(t)
	r.must(r.Remove(t.Context(), id, RemoveOptions{Volumes: true}))
	if left, err := os.ReadDir(p.Path("")); err != nil || len(left) != 2 { // "asked" and "host"
		t.Errorf("the plugin's volumes = %v, %v; want asked and host", left, err)
	}
}

// TestSlowPluginHoldsNoStartSlot checks that a container that waits for a plugin does not delay the start of
// others, even with a single start slot.
func TestSlowPluginHoldsNoStartSlot(t *testing.T) {
	r := newRig(t)
	p := plugintest.New(t, r.pluginDir(), "comb")
	var ids []string
	for _, driver := range []string{"comb", "local"} {
		id := r.run([]string{"sleep", "1000"}, func(q *CreateRequest) {
			h := q.Request.HostConfig
			h.VolumeDriver, h.Binds, h.RestartPolicy.Name = driver, []string{driver + ":/d"}, container.RestartPolicyAlways
		})
		r.must(r.Kill(t.Context(), id, ""))
		ids = append(ids, id)
	}
	asked, hold := make(chan struct{}, 10), make(chan struct{})
	p.Answer(func(method string) (string, bool) {
		if method == "VolumeDriver.Mount" {
			asked <- struct{}{}
			<-hold
		}
		return "", false
	})
	r.cfg.Starts = make(chan struct{}, 1)
	r.reopen(nil)
	<-asked
	runs := func(id string) func() bool {
		return func() bool { return r.inspect(id).State.Status == container.StateRunning }
	}
	eventually(t, "the other container runs", runs(ids[1]))
	close(hold)
	eventually(t, "it runs", runs(ids[0]))
}

func imageMount(source, subpath, target string) mount.Mount {
	m := mount.Mount{Type: mount.TypeImage, Source: source, Target: target}
	if subpath != "" {
		m.ImageOptions = &mount.ImageOptions{Subpath: subpath}
	}
	return m
}

// TestImageMounts checks that an image, or a subpath of it, is mounted read-only, counts as in use, and is
// mounted again after a restart even if its name has changed.
func TestImageMounts(t *testing.T) {
	r := newRig(t)
	maker := r.run([]string{"sh", "-c", "echo made > /data/more"}, nil)
	r.end(maker)
	two, err := r.Commit(t.Context(), maker, CommitOptions{Ref: "two:1"}) // it has two layers
	r.must(err)
	id := r.run([]string{"sh", "-c", "cat /one/data/seed /two/data/more /part/seed /file; touch /one/x /two/x /part/x; exec sleep 1000"}, withMounts(
		imageMount("busybox:1", "", "/one"), imageMount("two:1", "", "/two"), imageMount("two:1", "data", "/part"), imageMount("busybox:1", "data/seed", "/file"),
	))
	eventually(t, "its output", func() bool { return strings.Count(r.logs(id), "Read-only file system") == 3 })
	if got := r.logs(id); !strings.HasPrefix(got, "seed\nmade\nseed\nseed\n") {
		t.Errorf("container output = %s, want the files of the mounted images", got)
	}
	if left := r.pinned(); len(left) > 0 {
		t.Errorf("mounted while it runs: %q", left)
	}
	if m := r.inspect(id).Mounts[3]; m.Type != mount.TypeImage || m.Name != "two:1" || m.Source != two || m.RW || m.Destination != "/two" {
		t.Errorf("%+v", m)
	}
	if user, running := r.cfg.Records.UserOfImage(two); user != id || !running {
		t.Errorf("the image is in use by %q", user)
	}
	for _, running := range []bool{true, false} {
		for path, want := range map[string]string{"/two/data/more": "made\n", "/part/more": "made\n", "/file": "seed\n"} {
			var buf bytes.Buffer
			if err := r.CopyFrom(t.Context(), id, path, &buf, func(container.PathStat) {}); err != nil || !strings.Contains(buf.String(), want) {
				t.Errorf("%s while it runs (%t): %v", path, running, err)
			}
		}
		if running {
			r.must(r.Stop(t.Context(), id, StopOptions{Signal: "KILL"}))
		}
	}
	_, err = r.cfg.Images.(*image.Store).Remove(t.Context(), "two:1", true, true)
	r.must(err)
	r.must(r.store.Collect(r.deps.namespaced(t.Context())))
	r.reopen(nil)
	r.must(r.Start(t.Context(), id))
	eventually(t, "its output again", func() bool { return strings.Count(r.logs(id), "made\n") == 2 })
	r.must(r.Remove(t.Context(), id, RemoveOptions{Force: true}))
	err = r.store.Client.SnapshotService(r.store.Snapshotter).Walk(r.deps.namespaced(t.Context()), func(_ context.Context, info snapshots.Info) error {
		if strings.HasPrefix(info.Name, id) {
			t.Errorf("%s was not removed with the container", info.Name)
		}
		return nil
	})
	r.must(err)
	for want, m := range map[string]mount.Mount{
		"mount /x: No such image: none:latest":                                                     imageMount("none", "", "/x"),
		`invalid mount config for type "image": field Source must not be empty`:                    imageMount("", "", "/x"),
		`invalid mount config for type "image": subpath must be a relative path within the volume`: imageMount("busybox:1", "../x", "/x"),
	} {
		if _, err := r.tryCreate(nil, withMounts(m)); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// TestPlatform checks that an image for another platform is used on request, and with a warning if it is the
// only one.
func TestPlatform(t *testing.T) {
	r := newRig(t)
	foreign, own := &ocispec.Platform{OS: "linux", Architecture: "s390x"}, &ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}
	_, err := r.cfg.Images.(*image.Store).Import(t.Context(), busyboxRoot(t), "far:1", "", []string{`CMD ["sh"]`}, foreign)
	r.must(err)
	req := CreateRequest{Request: container.CreateRequest{Config: &container.Config{Image: "far:1"}, HostConfig: &container.HostConfig{NetworkMode: "none"}}}
	for _, c := range []struct {
		platform *ocispec.Platform
		warnings int
		err      string
	}{
		{foreign, 0, ""},
		{nil, 1, ""},
		{own, 0, "image with reference far:1 was found but does not provide the specified platform (linux/" + runtime.GOARCH + ")"},
	} {
		req.Platform = c.platform
		resp, err := r.Create(t.Context(), req)
		switch {
		case c.err != "":
			if !errdefs.IsNotFound(err) || err.Error() != c.err {
				t.Errorf("%v", err)
			}
		case err != nil || len(resp.Warnings) != c.warnings || c.warnings > 0 && !strings.HasPrefix(resp.Warnings[0], "The requested image's platform (linux/s390x) does not match the detected host platform (linux/"):
			t.Errorf("%+v: %+v %v", c.platform, resp, err)
		}
	}
}

// TestPropagation checks that mounts below a bind propagate into and out of the container according to the
// bind's propagation mode.
func TestPropagation(t *testing.T) {
	r := newRig(t)
	root := t.TempDir()
	tmpfs := func(path string) {
		t.Helper()
		r.must(os.MkdirAll(path, 0o755))
		r.must(unix.Mount("tmpfs", path, "tmpfs", 0, "size=64k"))
		t.Cleanup(func() { _ = unix.Unmount(path, unix.MNT_DETACH) })
	}
	tmpfs(root)
	r.must(unix.Mount("", root, "", unix.MS_PRIVATE, ""))
	binds := func(modes ...string) func(*CreateRequest) {
		return func(q *CreateRequest) {
			q.Request.HostConfig.Privileged = true
			for _, mode := range modes {
				q.Request.HostConfig.Binds = append(q.Request.HostConfig.Binds, root+":/"+mode+":"+mode)
			}
		}
	}
	for mode, want := range map[string]string{"rshared": "a shared mount", "slave": "a shared or slave mount"} {
		err := r.Start(t.Context(), r.create(nil, binds(mode)))
		if text := "path " + root + " is mounted on " + root + " but it is not " + want; err == nil || err.Error() != text {
			t.Errorf("%s: %v", mode, err)
		}
	}
	r.must(unix.Mount("", root, "", unix.MS_SHARED, ""))
	for n, modes := range [][]string{{"rw", "rprivate", "rslave", "slave"}, {"private", "slave", "shared", "rshared"}} {
		id := r.run([]string{"sleep", "1000"}, binds(modes...))
		in := fmt.Sprint("in", n)
		tmpfs(filepath.Join(root, in))
		r.must(os.WriteFile(filepath.Join(root, in, "f"), nil, 0o644))
		for _, mode := range modes {
			comes, goes := strings.Contains(mode, "slave") || strings.Contains(mode, "shared"), strings.Contains(mode, "shared")
			if _, code := r.exec(id, "cat", "/"+mode+"/"+in+"/f"); (code == 0) != comes {
				t.Errorf("%s among %s: host mount visible in the container = %t, want the opposite", mode, modes, code == 0)
			}
			out := filepath.Join(root, "out-"+mode)
			r.must(os.MkdirAll(out, 0o755))
			if said, code := r.exec(id, "mount", "-t", "tmpfs", "tmpfs", "/"+mode+"/out-"+mode); code != 0 {
				t.Errorf("%s: %s", mode, said)
			}
			if gone := mounted(t, out); gone != goes {
				t.Errorf("%s among %s: container mount visible on the host = %t, want the opposite", mode, modes, gone)
			} else if gone {
				r.must(unix.Unmount(out, 0))
			}
		}
		r.must(r.Remove(t.Context(), id, RemoveOptions{Force: true}))
	}
}

// TestVolumesAreFilledOnce checks that a container gets all files if it is created while its volume is being
// filled for another one. An existing subpath of a volume is filled too.
func TestVolumesAreFilledOnce(t *testing.T) {
	r := newRig(t)
	const count = 500
	var seeds []tar.Header
	for i := range count {
		seeds = append(seeds, tar.Header{Name: fmt.Sprintf("seed/%d", i)})
	}
	_, err := r.cfg.Images.(*image.Store).Import(t.Context(), archiveOf(t, seeds...), "seeds:1", "", []string{"CMD none"}, nil)
	r.must(err)
	create := func(m mount.Mount) {
		if _, err := r.tryCreate(nil, func(q *CreateRequest) { q.Request.Config.Image = "seeds:1"; withMounts(m)(q) }); err != nil {
			t.Error(err)
		}
	}
	files := func(dir string) int {
		all, _ := os.ReadDir(dir)
		return len(all)
	}
	vol := plainVolume(t, r, "vol")
	first := make(chan struct{})
	go func() {
		defer close(first)
		create(mount.Mount{Type: mount.TypeVolume, Source: "vol", Target: "/seed"})
	}()
	eventually(t, "its first file", func() bool { return files(vol) > 0 })
	create(mount.Mount{Type: mount.TypeVolume, Source: "vol", Target: "/seed"})
	if got := files(vol); got != count {
		t.Errorf("the second container begins with %d files of %d", got, count)
	}
	<-first

	part := filepath.Join(plainVolume(t, r, "parts"), "part")
	r.must(os.Mkdir(part, 0o755))
	create(withSubpath("parts", "part", "/seed"))
	if got := files(part); got != count {
		t.Errorf("a part of a volume has %d files of %d", got, count)
	}
}
