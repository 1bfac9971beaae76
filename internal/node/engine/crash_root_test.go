//go:build root

package engine

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/sys/mountinfo"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/storage"
	"github.com/skep-dev/skep/internal/node/image"
	storedvolume "github.com/skep-dev/skep/internal/node/volume"
)

const recordFile = "container.json"

// TestUnreadableRecord checks that a container's files are kept if its record cannot be read. A directory
// without a record is not a container.
func TestUnreadableRecord(t *testing.T) {
	r := newRig(t)
	mended, spoiled, bare := r.create(nil, nil), r.create(nil, nil), r.create(nil, nil)
	r.reopen(func() {
		r.must(os.WriteFile(r.deps.records.File(mended, recordFile), []byte("{"), 0o600))
		r.must(os.WriteFile(r.deps.records.File(spoiled, recordFile), []byte("{"), 0o600))
		r.must(os.WriteFile(r.deps.records.File(spoiled, recordFile+".copy"), []byte("{"), 0o600))
		r.must(atomicfile.Remove(r.deps.records.File(bare, recordFile)))
	})
	if _, err := r.Inspect(t.Context(), mended, false); err != nil {
		t.Errorf("a container whose record has a copy: %v", err)
	}
	sn := r.store.Client.SnapshotService(r.store.Snapshotter)
	ctx := r.deps.namespaced(t.Context())
	if _, err := sn.Stat(ctx, spoiled); err != nil {
		t.Errorf("the snapshot of a container whose record cannot be read: %v", err)
	}
	if _, err := os.Stat(r.deps.records.Dir(spoiled)); err != nil {
		t.Errorf("its directory: %v", err)
	}
	if _, err := sn.Stat(ctx, bare); err == nil {
		t.Error("a snapshot without a record is still there")
	}
	if _, err := os.Stat(r.deps.records.Dir(bare)); err == nil {
		t.Error("a directory without a record is still there")
	}
	r.must(sn.Remove(ctx, spoiled))
	r.must(os.RemoveAll(r.deps.records.Dir(spoiled)))
}

// TestInterruptedRemovalIsFinished checks that the next daemon finishes a removal, and removes only the
// volumes that were requested.
func TestInterruptedRemovalIsFinished(t *testing.T) {
	r := newRig(t)
	for _, purge := range []bool{false, true} {
		id := r.create(nil, func(q *CreateRequest) { q.Request.Config.Volumes = map[string]struct{}{"/kept": {}} })
		c := mustFind(t, r, id)
		name := c.View().Mounts[0].Name
		// As remove does, up to its first irrevocable step.
		r.must(c.Update(func(rec *record.Record) { rec.State.Status, rec.State.Purge = container.StateRemoving, purge }))
		r.must(r.store.Client.SnapshotService(r.store.Snapshotter).Remove(r.deps.namespaced(t.Context()), id))
		r.reopen(nil)
		eventually(t, "the removal", func() bool { _, err := r.find(id); return err != nil })
		_, err := r.cfg.Volumes.(*storedvolume.Store).Inspect(t.Context(), name)
		if (err == nil) == purge {
			t.Errorf("purge = %t, but looking up the volume gives %v", purge, err)
		}
	}
}

// TestRemovalIsRecordedFirst checks that the start of a removal is on disk before anything is deleted.
func TestRemovalIsRecordedFirst(t *testing.T) {
	r := newRig(t)
	id := r.create(nil, func(q *CreateRequest) { q.Request.Config.Volumes = map[string]struct{}{"/v": {}} })
	c := mustFind(t, r, id)
	vols := &failingVolumes{Volumes: r.cfg.Volumes}
	r.deps.storage.Volumes = vols
	if err := r.Remove(t.Context(), id, RemoveOptions{Volumes: true}); err == nil {
		t.Fatal("Remove succeeded, want the injected error")
	}
	if vols.seen.State.Status != container.StateRemoving || !vols.seen.State.Purge {
		t.Errorf("on disk while it was removed: %+v", vols.seen.State)
	}
	r.deps.storage.Volumes = r.cfg.Volumes
	r.must(c.remove(r.deps.namespaced(t.Context()), RemoveOptions{Volumes: true}))
}

// failingVolumes is a volume store whose RemoveAnonymous fails. Unmount reads the container's record from disk.
type failingVolumes struct {
	storage.Volumes
	seen record.Record
}

func (f *failingVolumes) Unmount(ctx context.Context, name, holder string) error {
	_, _, err := atomicfile.Load(filepath.Join(filepath.Dir(filepath.Dir(f.path())), "containers", holder, recordFile), func(data []byte) error { return json.Unmarshal(data, &f.seen) })
	return errors.Join(err, f.Volumes.Unmount(ctx, name, holder))
}

func (f *failingVolumes) path() string {
	v, err := f.Create(context.Background(), volume.CreateRequest{Name: "any"})
	if err != nil {
		panic(err)
	}
	return filepath.Dir(filepath.Dir(v.Mountpoint)) + "/x"
}

func (f *failingVolumes) RemoveAnonymous(context.Context, string) error {
	return errors.New("it is stuck")
}

// tmpfsVolume makes a volume that has to be mounted.
func tmpfsVolume(t *testing.T, r *rig, name string) (mountpoint string) {
	t.Helper()
	v, err := r.cfg.Volumes.Create(t.Context(), volume.CreateRequest{Name: name, DriverOpts: map[string]string{"type": "tmpfs", "device": "tmpfs"}})
	r.must(err)
	return v.Mountpoint
}

func withVolume(name string) func(*CreateRequest) {
	return func(q *CreateRequest) {
		q.Request.HostConfig.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: "/v"}}
	}
}

func mounted(t *testing.T, path string) bool {
	t.Helper()
	is, err := mountinfo.Mounted(path)
	if err != nil {
		t.Fatal(err)
	}
	return is
}

// reopenVolumes reopens the rig's volume store, as a restart of the daemon does.
func (r *rig) reopenVolumes() {
	var err error
	r.cfg.Volumes, err = r.openVolumes()
	r.must(err)
}

// TestAdoptedVolumes checks that a volume of two containers stays mounted when one exits, even if an earlier
// daemon started both.
func TestAdoptedVolumes(t *testing.T) {
	r := newRig(t)
	path := tmpfsVolume(t, r, "shared")
	one, two := r.run([]string{"sleep", "1000"}, withVolume("shared")), r.run([]string{"sleep", "1000"}, withVolume("shared"))
	r.reopen(r.reopenVolumes)
	r.must(r.Kill(t.Context(), one, ""))
	if !mounted(t, path) {
		t.Error("it was unmounted while a container had it")
	}
	r.must(r.Kill(t.Context(), two, ""))
	eventually(t, "the volume is unmounted", func() bool { return !mounted(t, path) })
}

// TestInterruptedStart simulates a daemon that crashed during a start, before there was a process. The
// container's resources are released.
func TestInterruptedStart(t *testing.T) {
	r := newRig(t)
	path := tmpfsVolume(t, r, "held")
	id := r.create([]string{"sleep", "1000"}, withVolume("held"))
	rec := mustFind(t, r, id).View()
	vols := &unmountableVolumes{Volumes: r.cfg.Volumes, rundir: rec.RunDir}
	r.deps.storage.Volumes = vols
	if err := r.Start(t.Context(), id); err == nil || !vols.begun {
		t.Fatalf("start recorded before resources were acquired = %t, error %v; want true and an error", vols.begun, err)
	}
	if _, err := os.Stat(rec.RunDir); err == nil {
		t.Error("a failed start is still recorded as interrupted")
	}
	r.deps.storage.Volumes = r.cfg.Volumes
	r.must(os.MkdirAll(filepath.Join(rec.RunDir, "rootfs"), 0o711))
	_, err := r.deps.storage.Mount(r.deps.namespaced(t.Context()), &rec)
	r.must(err)
	r.reopen(r.reopenVolumes)
	eventually(t, "its end", func() bool { return r.inspect(id).State.Status == container.StateExited })
	if mounted(t, path) {
		t.Error("its volume is still mounted")
	}
	if _, err := os.Stat(rec.RunDir); err == nil {
		t.Error("its bundle is still there")
	}
	r.must(r.Start(t.Context(), id))
}

// unmountableVolumes is a volume store whose Mount fails. It notes whether the start that calls it is on
// record.
type unmountableVolumes struct {
	storage.Volumes
	rundir string
	begun  bool
}

func (w *unmountableVolumes) Mount(context.Context, string, string) (string, error) {
	_, err := os.Stat(w.rundir)
	w.begun = err == nil
	return "", errors.New("it is stuck")
}

// TestKilledDaemonLeaksNothing repeatedly kills a daemon while it creates, starts and removes containers.
// After the next daemon has removed the containers, no process, mount, cgroup, snapshot, bundle or record is
// left.
func TestKilledDaemonLeaksNothing(t *testing.T) {
	r := newRig(t)
	tmpfsVolume(t, r, "shared")
	r.must(os.Mkdir(filepath.Join(plainVolume(t, r, "kept"), "sub"), 0o755))
	root := filepath.Dir(r.cfg.DataRoot)
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	dice := rand.New(rand.NewPCG(seed, 0))
	r.must(r.Close())
	r.must(r.store.Close())
	for round := range 6 {
		killChurn(t, root, time.Duration(dice.IntN(400))*time.Millisecond)
		r.rebuild(t, root)
		for _, c := range r.all() {
			// A container whose removal was interrupted may be gone by now.
			if err := r.Remove(t.Context(), c.ID, RemoveOptions{Force: true}); err != nil && !errdefs.IsNotFound(err) {
				t.Errorf("round %d: remove: %v", round, err)
			}
		}
		if left := r.leftovers(t, root); len(left) > 0 {
			t.Fatalf("round %d: left: %s", round, strings.Join(left, "\n"))
		}
		if round < 5 {
			r.must(r.Close())
			r.must(r.store.Close())
		}
	}
}

// killChurn runs the child and kills it some time after it began its work.
func killChurn(t *testing.T, root string, after time.Duration) {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), churnRoot+"="+root)
	cmd.Stderr = testWriter{t}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Errorf("child output = %q: %v", line, err)
	}
	<-time.After(after)
	if err := cmd.Process.Kill(); err != nil {
		t.Error(err)
	}
	if err := cmd.Wait(); cmd.ProcessState == nil || cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Errorf("the child ended by itself: %v", err)
	}
}

// rebuild opens the rig's engine on what a killed daemon left.
func (r *rig) rebuild(t *testing.T, root string) {
	t.Helper()
	cfg := churnConfig(root)
	cfg.Log = r.cfg.Log
	var err error
	r.store, err = OpenLayers(t.Context(), cfg)
	r.must(err)
	cfg.Layers = r.store
	cfg.Images = image.New(image.Config{Client: r.store.Client, Namespace: r.store.Namespace, Snapshotter: r.store.Snapshotter, Log: cfg.Log})
	r.cfg = cfg
	r.reopenVolumes()
	r.must(r.open(t.Context()))
}

// leftovers lists the remaining resources of containers.
func (r *rig) leftovers(t *testing.T, root string) (left []string) {
	t.Helper()
	for _, pattern := range []string{
		filepath.Join(r.cfg.DataRoot, "containers", "*"), filepath.Join(r.cfg.ExecRoot, "c", "*"),
		filepath.Join(r.cfg.ExecRoot, "runc", "*", "*"),
		"/sys/fs/cgroup" + r.cfg.CgroupParent + "/*/", "/sys/fs/cgroup/*" + r.cfg.CgroupParent + "/*/",
	} {
		found, err := filepath.Glob(pattern)
		r.must(err)
		left = append(left, found...)
	}
	mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		return !strings.Contains(m.Mountpoint+m.VFSOptions, root), false
	})
	r.must(err)
	for _, m := range mounts {
		left = append(left, m.Mountpoint+" "+m.VFSOptions)
	}
	sn := r.store.Client.SnapshotService(r.store.Snapshotter)
	r.must(sn.Walk(r.deps.namespaced(t.Context()), func(_ context.Context, info snapshots.Info) error {
		if info.Kind == snapshots.KindActive {
			left = append(left, "snapshot "+info.Name)
		}
		return nil
	}))
	procs, err := filepath.Glob("/proc/[0-9]*/cgroup")
	r.must(err)
	for _, p := range procs {
		if data, err := os.ReadFile(p); err == nil && strings.Contains(string(data), r.cfg.CgroupParent+"/") {
			status, _ := os.ReadFile(filepath.Join(filepath.Dir(p), "status"))
			left = append(left, fmt.Sprintf("%s: %s: %.200s", p, data, status))
		}
	}
	return left
}
