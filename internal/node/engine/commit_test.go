//go:build root

package engine

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"
)

func (r *rig) diff(id string) (list []string) {
	r.t.Helper()
	changes, err := r.Changes(r.t.Context(), id)
	r.must(err)
	for _, c := range changes {
		list = append(list, c.Kind.String()+" "+c.Path)
	}
	return list
}

// TestDiff checks that a container's changes are listed, without its mount points.
func TestDiff(t *testing.T) {
	r := newRig(t)
	if got := r.diff(r.create(nil, nil)); len(got) > 0 {
		t.Errorf("never started: %q", got)
	}
	plainVolume(t, r, "vol")
	id := r.run([]string{"sh", "-c", "echo x >/etc/new; mkdir /tmp/d; echo x >/tmp/d/f; unshare -h 2>/dev/null; true"}, withMounts(
		mount.Mount{Type: mount.TypeVolume, Source: "vol", Target: "/vol"}))
	r.end(id)
	want := []string{"C /etc", "A /etc/new", "C /tmp", "A /tmp/d", "A /tmp/d/f", "A /vol"}
	if diff := cmp.Diff(want, r.diff(id)); diff != "" {
		t.Error(diff)
	}
	if got := r.diff(r.run(forever, nil)); len(got) > 0 {
		t.Errorf("diff of an unmodified container = %q, want none", got)
	}
}

// TestCommit checks that the image has the container's files, without deleted ones, and runs. Its
// configuration is the container's with the requested changes.
func TestCommit(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sh", "-c", "echo new >/data/new; trap 'exit 0' TERM; echo ready; while :; do sleep 0.1; done"}, func(q *CreateRequest) {
		q.Request.Config.Env, q.Request.Config.Labels = []string{"A=1", "B=2"}, map[string]string{"l": "v"}
		q.Request.Config.Shell, q.Request.Config.OnBuild = []string{"ash"}, []string{"USER bee"}
	})
	eventually(t, "its file", func() bool { return r.logs(id) == "ready\n" })
	r.must(r.CopyTo(t.Context(), id, "/", archiveOf(t, tarDir("data/")), CopyOptions{}))
	img, err := r.Commit(t.Context(), id, CommitOptions{
		Ref: "made:1", Author: "Bee", Message: "for a test", Pause: true,
		Changes: []string{"ENV B=3", `CMD ["sh","-c","cat /data/* ; echo $A$B"]`},
	})
	r.must(err)
	if st := r.inspect(id).State; st.Paused || !st.Running {
		t.Errorf("state after the commit = %+v, want running and not paused", st)
	}
	twice, err := r.Commit(t.Context(), id, CommitOptions{Ref: "made:2"})
	if err != nil || twice == img {
		t.Errorf("second commit = %s, %v; want a new image", twice, err)
	}
	next := r.create(nil, func(q *CreateRequest) { q.Request.Config.Image = "made:1" })
	in := r.inspect(next)
	if in.Image != img || !slices.Contains(in.Config.Env, "B=3") || in.Config.Labels["l"] != "v" {
		t.Errorf("image %s, environment %q, labels %v", in.Image, in.Config.Env, in.Config.Labels)
	}
	if !slices.Equal(in.Config.Shell, []string{"ash"}) || !slices.Equal(in.Config.OnBuild, []string{"USER bee"}) {
		t.Errorf("shell %q, for builds %q", in.Config.Shell, in.Config.OnBuild)
	}
	r.must(r.Start(t.Context(), next))
	if code := r.end(next); code != 0 || r.logs(next) != "new\nseed\n13\n" {
		t.Errorf("exit code %d and output %q, want 0 and the committed files", code, r.logs(next))
	}
	for ref, want := range map[string]string{"Bad": "invalid reference format", "x:-": "invalid reference format"} {
		if _, err := r.Commit(t.Context(), id, CommitOptions{Ref: ref}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", ref, err)
		}
	}
}

// TestCrashDuringCommit checks that the next daemon resumes a container that was paused for a commit, but not
// one that a user has paused.
func TestCrashDuringCommit(t *testing.T) {
	r := newRig(t)
	borrowed, paused := r.run(forever, nil), r.run(forever, nil)
	r.must(r.Pause(t.Context(), paused))
	c, err := r.find(borrowed)
	r.must(err)
	r.must(c.pauseForCommit(r.deps.namespaced(t.Context())))
	if !r.inspect(borrowed).State.Paused {
		t.Error("it is not paused")
	}
	r.reopen(nil)
	if st := r.inspect(borrowed).State; st.Paused || !st.Running {
		t.Errorf("borrowed: %+v", st)
	}
	if c, err = r.find(borrowed); err == nil {
		st, err := c.lastRun().shim.Tasks.State(r.deps.namespaced(t.Context()), &taskapi.StateRequest{ID: borrowed})
		if err != nil || st.Status.String() != "RUNNING" {
			t.Errorf("shim status = %v, %v; want RUNNING", st, err)
		}
	}
	if !r.inspect(paused).State.Paused {
		t.Error("a container paused by the user was resumed")
	}
	r.must(r.Unpause(t.Context(), paused))
}

// TestCommitDuringExit commits a container whose process has just exited, while its record may still say that
// it runs.
func TestCommitDuringExit(t *testing.T) {
	r := newRig(t)
	for range 5 {
		id := r.run(forever, nil)
		r.must(unix.Kill(r.inspect(id).State.Pid, unix.SIGKILL))
		if _, err := r.Commit(t.Context(), id, CommitOptions{Pause: true}); err != nil {
			t.Error(err)
		}
	}
}

// TestExport checks that the whole file system is exported, without volumes.
func TestExport(t *testing.T) {
	r := newRig(t)
	vol := plainVolume(t, r, "vol")
	r.must(os.WriteFile(filepath.Join(vol, "v"), nil, 0o644))
	id := r.create(nil, withMounts(mount.Mount{Type: mount.TypeVolume, Source: "vol", Target: "/tmp"}))
	var buf bytes.Buffer
	r.must(r.Export(t.Context(), id, &buf))
	got := entriesOf(t, &buf)
	for _, want := range []string{"tmp/", "data/seed=seed", "bin/sh->busybox"} {
		if !slices.Contains(got, want) {
			t.Errorf("%s is missing: %q", want, got)
		}
	}
	if slices.ContainsFunc(got, func(s string) bool { return strings.HasPrefix(s, "tmp/v") || strings.HasPrefix(s, "/") }) {
		t.Errorf("got %q", got)
	}
}

// pausingWriter calls do before it writes the header of one entry of a tar.
type pausingWriter struct {
	bytes.Buffer
	entry string
	do    func()
}

func (w *pausingWriter) Write(p []byte) (int, error) {
	if bytes.HasPrefix(p, []byte(w.entry+"\x00")) {
		var wg sync.WaitGroup
		wg.Go(w.do) // the thread that writes is inside of the container's files
		wg.Wait()
	}
	return w.Buffer.Write(p)
}

// TestExportStaysInTheContainer replaces a directory by a link while it is exported. Its target exists both on the host
// and in the container.
func TestExportStaysInTheContainer(t *testing.T) {
	r := newRig(t)
	target := t.TempDir()
	r.must(os.WriteFile(filepath.Join(target, "f"), []byte("host"), 0o644))
	id := r.run(forever, nil)
	r.exec(id, "sh", "-c", "mkdir -p /d $0 && echo container >$0/f", target)
	w := &pausingWriter{entry: "d/", do: func() { r.exec(id, "sh", "-c", "rmdir /d && ln -s $0 /d", target) }}
	r.must(r.Export(t.Context(), id, w))
	got := slices.DeleteFunc(entriesOf(t, w), func(entry string) bool { return !strings.HasPrefix(entry, "d/f") })
	if !slices.Equal(got, []string{"d/f=container"}) {
		t.Errorf("got %q", got)
	}
}

// TestStalledCopyDoesNotBlock checks that an idle client of a copy delays neither a stop nor a removal, and a
// start only for a limited time.
func TestStalledCopyDoesNotBlock(t *testing.T) {
	r := newRig(t)
	id := r.run(forever, nil)
	in, out := io.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- r.CopyTo(t.Context(), id, "/tmp", in, CopyOptions{}) }()
	_, err := out.Write(archiveOf(t, tarDir("d/")).Bytes()[:512])
	r.must(err)
	c, err := r.find(id)
	r.must(err)
	copied := func() bool { c.copies.mu.Lock(); defer c.copies.mu.Unlock(); return len(c.copies.all) > 0 }
	eventually(t, "a copy", copied)
	r.must(r.Stop(t.Context(), id, StopOptions{}))
	r.must(c.copies.awaitWriters(t.Context(), 1))
	go out.Write(make([]byte, 512)) // data that arrives after the copy was aborted is not accepted
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "no data had arrived") {
		t.Errorf("the copy ends with %v", err)
	}
	in, out = io.Pipe()
	go func() { ended <- r.CopyTo(t.Context(), id, "/tmp", in, CopyOptions{}) }()
	_, err = out.Write(archiveOf(t, tarDir("d/")).Bytes()[:512])
	r.must(err)
	eventually(t, "another copy", copied)
	r.must(r.Remove(t.Context(), id, RemoveOptions{}))
	r.must(out.CloseWithError(errors.New("gone")))
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "No such container") {
		t.Errorf("the copy ends with %v", err)
	}
}

// TestUpdate checks that limits apply at once and after a restart, and that an invalid update is refused and
// changes nothing.
func TestUpdate(t *testing.T) {
	r := newRig(t)
	id := r.run(forever, func(q *CreateRequest) { q.Request.HostConfig.Memory = 32 << 20 })
	limit := func() string { return r.cgroup(id, "memory", "memory.limit_in_bytes", "memory.max") }
	pids := int64(50)
	update := container.UpdateConfig{Resources: container.Resources{Memory: 48 << 20, CPUShares: 512, PidsLimit: &pids}}
	update.RestartPolicy.Name = container.RestartPolicyUnlessStopped
	if _, err := r.Update(t.Context(), id, update); err != nil {
		t.Fatal(err)
	}
	for _, when := range []string{"at once", "after a restart"} {
		if got := limit(); got != "50331648" {
			t.Errorf("%s memory is %s", when, got)
		}
		if got := r.cgroup(id, "pids", "pids.max", "pids.max"); got != "50" {
			t.Errorf("%s pids are %s", when, got)
		}
		r.must(r.Restart(t.Context(), id, StopOptions{}))
	}
	if hc := r.inspect(id).HostConfig; hc.CPUShares != 512 || hc.MemorySwap != 64<<20 || hc.RestartPolicy.Name != "unless-stopped" {
		t.Errorf("%+v", hc.Resources)
	}
	for want, res := range map[string]container.Resources{
		"Minimum memory limit allowed is 6MB": {Memory: 1 << 20},
		"Cannot update container " + id + ": Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time": {Memory: 128 << 20},
		"Ulimits cannot be changed once a container is made": {Ulimits: []*container.Ulimit{{Name: "core"}}},
	} {
		_, err := r.Update(t.Context(), id, container.UpdateConfig{Resources: res})
		if err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
	none := int64(-1)
	if _, err := r.Update(t.Context(), id, container.UpdateConfig{Resources: container.Resources{PidsLimit: &none}}); err != nil {
		t.Error(err)
	}
	if got := r.cgroup(id, "pids", "pids.max", "pids.max"); got != "max" || limit() != "50331648" {
		t.Errorf("in the end pids %s, memory %s", got, limit())
	}
}

// cgroup reads a file of a container's cgroup, of whichever version the host has.
func (r *rig) cgroup(id, controller, v1, v2 string) string {
	r.t.Helper()
	path := filepath.Join("/sys/fs/cgroup", controller, r.cfg.CgroupParent, id, v1)
	if r.deps.spec.Host.Unified {
		path = filepath.Join("/sys/fs/cgroup", r.cfg.CgroupParent, id, v2)
	}
	data, err := os.ReadFile(path)
	r.must(err)
	return strings.TrimSpace(string(data))
}
