package csi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// Mounts manages the cluster volumes of this host's tasks. Each volume has a directory with its record, its
// staging path and one target path for each task. The state is on disk, because tasks outlive the daemon.
type Mounts struct {
	dir     string
	plugins *Plugins
	busy    keylock.Keyed // by volume
	mounted func(path string) (isMounted, readOnly bool)

	mu sync.Mutex
	// inheritable has the ended tasks whose target paths are still published, and that the plugin is
	// certainly not unpublishing right now. It is keyed by volume, then task, and guarded by mu.
	inheritable map[string]map[string]bool
}

// NewMounts returns a Mounts that keeps volumes below dir. The plugins must see the same mounts there as the
// daemon.
func NewMounts(dir string, plugins *Plugins) *Mounts {
	return &Mounts{dir: dir, plugins: plugins, mounted: mounted, inheritable: map[string]map[string]bool{}}
}

// record is the stored state of a volume. It is written before a plugin mounts and after it has unmounted, so
// that it covers every mount that may exist.
type record struct {
	Driver   string
	PluginID string
	Tasks    []string
	// At has the name of the target directory of each task that inherited it from an earlier task.
	At map[string]string `json:",omitempty"`
}

// targetName returns the name of a task's target directory.
func (rec *record) targetName(task string) string { return cmp.Or(rec.At[task], task) }

func (rec *record) forget(task string) {
	rec.Tasks = slices.DeleteFunc(rec.Tasks, func(t string) bool { return t == task })
	delete(rec.At, task)
}

// inherit gives a task the target path of an ended task, and reports whether there was a usable one. The
// volume is still mounted there, so the plugin is not needed.
func (m *Mounts) inherit(id string, rec *record, task string, readOnly bool) bool {
	m.mu.Lock()
	inheritable := slices.Sorted(maps.Keys(m.inheritable[id]))
	m.mu.Unlock()
	for _, ended := range inheritable {
		target := rec.targetName(ended)
		// Skip a target that is no longer mounted, is read-only although the task writes, or is no longer on record.
		if isMounted, isRO := m.mounted(filepath.Join(m.dir, id, target)); !isMounted || isRO && !readOnly || !slices.Contains(rec.Tasks, ended) {
			continue
		}
		if removeEmpty(filepath.Join(m.dir, id, rec.targetName(task))) != nil {
			return false // an earlier attempt has left something at the task's own target path
		}
		rec.forget(task)
		rec.forget(ended)
		rec.Tasks = append(rec.Tasks, task)
		if rec.At == nil {
			rec.At = map[string]string{}
		}
		rec.At[task] = target
		m.setInheritable(id, ended, false)
		return true
	}
	return false
}

// setInheritable records whether another task may inherit the target path of an ended task.
func (m *Mounts) setInheritable(id, task string, inheritable bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !inheritable {
		if delete(m.inheritable[id], task); len(m.inheritable[id]) == 0 {
			delete(m.inheritable, id)
		}
		return
	}
	if m.inheritable[id] == nil {
		m.inheritable[id] = map[string]bool{}
	}
	m.inheritable[id][task] = true
}

// mounted reports whether path is the mount point of a working file system, and whether that is read-only.
func mounted(path string) (isMounted, readOnly bool) {
	var stx unix.Statx_t
	var fs unix.Statfs_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_TYPE, &stx) != nil || unix.Statfs(path, &fs) != nil {
		return false, false
	}
	return stx.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, fs.Flags&unix.ST_RDONLY != 0
}

const (
	recordFile = "volume.json"
	stagedDir  = "staged"
)

// validID reports whether an id can be used as the name of a directory.
func validID(id string) bool {
	return id != "" && id != stagedDir && filepath.Base(id) == id && id[0] != '.'
}

func (m *Mounts) read(id string) (rec record, err error) {
	raw, _, err := atomicfile.Load(filepath.Join(m.dir, id, recordFile), func(b []byte) error { return json.Unmarshal(b, &record{}) })
	if err == nil {
		err = json.Unmarshal(raw, &rec)
	}
	return rec, err
}

func (m *Mounts) write(id string, rec record) error {
	raw, err := json.Marshal(rec)
	if err != nil {
		return err
	}
	return atomicfile.Save(filepath.Join(m.dir, id, recordFile), raw)
}

// Mount mounts a volume at a task's own target path and returns that path. It is idempotent.
func (m *Mounts) Mount(ctx context.Context, v *nodeapi.WantedVolume, task string, readOnly bool) (string, error) {
	if !validID(v.ID) || !validID(task) || task == recordFile {
		return "", errs.Invalidf("volume %q of task %q: invalid id", v.ID, task)
	}
	unlock, err := m.busy.Lock(ctx, v.ID)
	if err != nil {
		return "", err
	}
	defer unlock()
	rec, err := m.read(v.ID)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	dir := filepath.Join(m.dir, v.ID)
	if isMounted, _ := m.mounted(filepath.Join(dir, rec.targetName(task))); isMounted && rec.At[task] != "" {
		return filepath.Join(dir, rec.targetName(task)), nil // inherited by an earlier attempt
	} else if !isMounted && m.inherit(v.ID, &rec, task, readOnly) {
		return filepath.Join(dir, rec.targetName(task)), m.write(v.ID, rec)
	}
	w, err := m.workspace(ctx, v.Driver, v.ID)
	if err != nil {
		return "", err
	}
	if err := w.create(); err != nil {
		return "", err
	}
	staged, target := w.inPlugin(stagedDir), w.inPlugin(rec.targetName(task))
	if rec.Driver, rec.PluginID = v.Driver, v.PluginID; !slices.Contains(rec.Tasks, task) {
		rec.Tasks = append(rec.Tasks, task)
		if err := m.write(v.ID, rec); err != nil {
			return "", err
		}
	}
	err = m.plugins.node(ctx, v.Driver, func(ctx context.Context, c csi.NodeClient, can nodeCapabilities) error {
		stagingPath := ""
		if can.stages {
			stagingPath = staged
			if _, err := c.NodeStageVolume(ctx, &csi.NodeStageVolumeRequest{
				VolumeId: v.PluginID, PublishContext: v.Published, StagingTargetPath: staged, VolumeCapability: capability(v, can.multiWriter), Secrets: v.Secrets, VolumeContext: v.Context,
			}); err != nil {
				return err
			}
		}
		_, err := c.NodePublishVolume(ctx, &csi.NodePublishVolumeRequest{
			VolumeId: v.PluginID, PublishContext: v.Published, StagingTargetPath: stagingPath, TargetPath: target, VolumeCapability: capability(v, can.multiWriter),
			Readonly: readOnly, Secrets: v.Secrets, VolumeContext: v.Context,
		})
		return err
	})
	if err != nil {
		return "", err
	}
	if err := w.bind(rec.targetName(task)); err != nil {
		return "", errs.Invalidf("CSI plugin %q: nothing is mounted at %s: check that the plugin shares this path with the host: %v",
			v.Driver, target, err)
	}
	return filepath.Join(dir, rec.targetName(task)), nil
}

// Tasks returns the tasks for which a plugin may have mounted a volume.
func (m *Mounts) Tasks(plugin string) (tasks []string) {
	entries, _ := os.ReadDir(m.dir) // most hosts have none
	for _, e := range entries {
		if rec, err := m.read(e.Name()); err == nil && cluster.SamePlugin(rec.Driver, plugin) {
			tasks = append(tasks, rec.Tasks...)
		}
	}
	return tasks
}

// Unmount unpublishes all volumes of a task, and unstages those that no other task uses. It is idempotent.
func (m *Mounts) Unmount(ctx context.Context, task string) error {
	entries, err := os.ReadDir(m.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var all error
	for _, e := range entries {
		all = errors.Join(all, m.release(ctx, e.Name(), task))
	}
	return all
}

// release unpublishes one volume of a task. If that fails and the plugin is not still working on it, another task may
// inherit the mount.
func (m *Mounts) release(ctx context.Context, id, task string) error {
	unlock, err := m.busy.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	rec, err := m.read(id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it was unstaged meanwhile
	}
	if err != nil || !slices.Contains(rec.Tasks, task) {
		return err // the task never had the volume, or another task inherited its mount
	}
	err = m.unpublish(ctx, id, rec, task)
	_, pending := errors.AsType[pendingError](err)
	m.setInheritable(id, task, err != nil && !pending)
	return err
}

// unpublish unpublishes a task's target path, and unstages the volume if that was its last task.
func (m *Mounts) unpublish(ctx context.Context, id string, rec record, task string) error {
	w, err := m.workspace(ctx, rec.Driver, id)
	if err != nil {
		return err
	}
	name, last := rec.targetName(task), len(rec.Tasks) == 1
	staged, target := w.inPlugin(stagedDir), w.inPlugin(name)
	err = m.plugins.node(ctx, rec.Driver, func(ctx context.Context, c csi.NodeClient, can nodeCapabilities) error {
		// Unbind only here, after the plugin has answered: while the plugin is down, the next task inherits the mount.
		if err := w.unbind(name); err != nil {
			return err
		}
		if _, err := c.NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: rec.PluginID, TargetPath: target}); ignoreNotFound(err) != nil {
			return err
		}
		if !last || !can.stages {
			return nil
		}
		_, err := c.NodeUnstageVolume(ctx, &csi.NodeUnstageVolumeRequest{VolumeId: rec.PluginID, StagingTargetPath: staged})
		return ignoreNotFound(err)
	})
	if err != nil {
		return err
	}
	if err := w.remove(name); err != nil {
		return err
	}
	if !last {
		rec.forget(task)
		return m.write(id, rec)
	}
	if err := w.remove(stagedDir); err != nil {
		return err
	}
	return errors.Join(atomicfile.Remove(filepath.Join(w.dir, recordFile)), w.remove("."))
}

// removeEmpty removes an empty directory, or a file.
func removeEmpty(path string) error {
	err := os.Remove(path)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errs.Unavailablef("cannot remove %s, which the plugin should have unmounted: %v", path, err)
}

// nodeCapabilities are the capabilities of a plugin's node service.
type nodeCapabilities struct {
	stages      bool // the plugin needs a staging path besides the target paths
	multiWriter bool // the plugin distinguishes one writer on a node from several
}

// node calls do with a client of a plugin's node service and its capabilities.
func (p *Plugins) node(ctx context.Context, name string, do func(ctx context.Context, c csi.NodeClient, can nodeCapabilities) error) error {
	return p.invoke(ctx, name, operationTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		c := csi.NewNodeClient(conn)
		resp, err := c.NodeGetCapabilities(ctx, &csi.NodeGetCapabilitiesRequest{})
		if err != nil {
			return err
		}
		has := func(t csi.NodeServiceCapability_RPC_Type) bool {
			return slices.ContainsFunc(resp.GetCapabilities(), func(c *csi.NodeServiceCapability) bool { return c.GetRpc().GetType() == t })
		}
		return do(ctx, c, nodeCapabilities{
			stages: has(csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME), multiWriter: has(csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER),
		})
	})
}
