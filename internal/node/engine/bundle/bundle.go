// Package bundle writes what runc reads of a container: the OCI configuration, the files and
// the mounts of its bundle, and the processes that are run in it. It removes them when the
// container has ended. It never starts a process itself: shims do. engine calls it.
package bundle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/internal/node/engine/cgroup"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/rootfs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/engine/storage"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// Builder builds the bundles of one daemon's containers. Its fields are set before use.
// Contexts have containerd's namespace.
type Builder struct {
	ExecRoot  string
	Namespace string // containerd's
	Spec      *spec.Daemon
	Records   *record.Store
	Storage   *storage.Store
	Log       *slog.Logger
}

// Root returns the directory that holds all bundles.
func (b *Builder) Root() string { return filepath.Join(b.ExecRoot, "c") }

// MakeRoot creates the root directory. Only root, and the root user of remapped containers, may enter it, because it
// has the file systems of running containers with the set-uid programs that they have created.
func (b *Builder) MakeRoot() error {
	_, gid := b.Spec.Host.Users.RootPair()
	if err := os.MkdirAll(b.Root(), 0o711); err != nil {
		return err
	}
	return errors.Join(os.Chown(b.Root(), 0, gid), os.Chmod(b.Root(), 0o710))
}

// Dir returns a container's bundle directory, which also has its sockets. Its name is only a prefix of the id, because
// the paths of sockets are limited in length.
func (b *Builder) Dir(id string) string { return filepath.Join(b.Root(), id[:min(len(id), 16)]) }

// Build writes a container's bundle and returns the request with which a shim creates its
// process. netns is the network namespace that it joins, and binds are its mounts, with their
// sources resolved. The caller closes users after the shim has answered: until then runc
// may open that user namespace.
func (b *Builder) Build(ctx context.Context, rec record.Record, netns string, binds []specs.Mount) (req *taskapi.CreateTaskRequest, users *rootfs.Users, err error) {
	root, err := b.Storage.Layer(ctx, rec)
	if err != nil {
		return nil, nil, fmt.Errorf("file system: %w", err)
	}
	root = withLabel(root, rec.MountLabel)
	if users, err = b.users(rec, netns); err != nil {
		return nil, nil, err
	}
	defer func() {
		if err != nil {
			users.Close()
			users = nil
		}
	}()
	oci, err := b.buildSpec(rec, root, netns, users, binds)
	if err != nil {
		return nil, users, err
	}
	if users != nil { // a shim could not mount the root directory with mapped ids
		if err := users.Mount(root, filepath.Join(rec.RunDir, "rootfs")); err != nil {
			return nil, users, fmt.Errorf("file system: %w", err)
		}
		root = nil
	}
	req, err = b.write(ctx, rec, oci, root)
	return req, users, err
}

// buildSpec returns a container's OCI configuration. It prepares what the container shares
// with others: namespaces, shared memory and the files in /etc.
func (b *Builder) buildSpec(rec record.Record, root []mount.Mount, netns string, users *rootfs.Users, binds []specs.Mount) (*specs.Spec, error) {
	hc := rec.HostConfig
	start := spec.Start{UserNS: users.Path(), NetNS: netns, Etc: b.Storage.EtcFiles(rec), Binds: binds}
	if err := b.relabel(rec, start.Etc); err != nil {
		return nil, err
	}
	if hc.PidMode.IsContainer() {
		other, err := b.Records.FindRunning(hc.PidMode.Container())
		if err != nil {
			return nil, fmt.Errorf("failed to join PID namespace: %w", err)
		}
		start.PIDNS = fmt.Sprintf("/proc/%d/ns/pid", other.State.Pid)
	}
	if hc.IpcMode.IsContainer() {
		donor, err := b.ipcDonor(hc.IpcMode)
		if err != nil {
			return nil, err
		}
		if _, err := b.donorShm(donor); err != nil { // only checks that the donor's IPC namespace is shareable
			return nil, err
		}
		start.IPCNS = fmt.Sprintf("/proc/%d/ns/ipc", donor.State.Pid)
	}
	var err error
	if start.User, start.Home, err = rootfs.User(root, rec.Config.User, hc.GroupAdd); err != nil {
		return nil, err
	}
	if !spec.Mounted(binds, spec.ShmDir) {
		if start.Shm, err = b.sharedMemory(rec); err != nil {
			return nil, err
		}
	}
	if rec, err = withEnvFile(rec); err != nil {
		return nil, err
	}
	oci, notices, err := b.Spec.New(rec, start)
	for _, notice := range notices {
		b.Log.Warn("container starts with less than it asks for", "container", rec.ID[:12], "notice", notice)
	}
	return oci, err
}

// write writes the files of a bundle and returns the request for the shim. root is what the
// shim mounts as the container's root directory.
func (b *Builder) write(ctx context.Context, rec record.Record, oci *specs.Spec, root []mount.Mount) (*taskapi.CreateTaskRequest, error) {
	data, err := json.Marshal(oci)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(rec.RunDir, "config.json"), data, 0o600); err != nil {
		return nil, err
	}
	opts, err := b.runcOptions(rec.HostConfig)
	if err != nil {
		return nil, err
	}
	output := b.Output(rec)
	if output.Attrs, err = spec.LogAttrs(rec); err != nil {
		return nil, err
	}
	plugin, err := b.Spec.LogPlugin(ctx, rec)
	if err != nil {
		return nil, err
	}
	if output.Target, err = spec.LogTarget(rec, plugin); err != nil {
		return nil, err
	}
	req := &taskapi.CreateTaskRequest{
		ID: rec.ID, Bundle: rec.RunDir, Terminal: rec.Config.Tty, Options: opts, Stdout: output.URI(),
	}
	for _, m := range root {
		req.Rootfs = append(req.Rootfs, &types.Mount{Type: m.Type, Source: m.Source, Target: m.Target, Options: m.Options})
	}
	if rec.Config.OpenStdin {
		req.Stdin = StdinPath(rec)
		if err := unix.Mkfifo(req.Stdin, 0o600); err != nil && !errors.Is(err, unix.EEXIST) {
			return nil, err
		}
	}
	if err := os.Remove(output.Exit); err != nil && !errors.Is(err, os.ErrNotExist) { // the previous run's exit status
		return nil, err
	}
	return req, nil
}

func (b *Builder) runcOptions(hc *container.HostConfig) (*anypb.Any, error) {
	program, err := b.Spec.Runtime(hc)
	if err != nil {
		return nil, err
	}
	opts := &options.Options{BinaryName: program, Root: filepath.Join(b.ExecRoot, "runc"), NoNewKeyring: false}
	if b.Spec.HasUserNamespace(hc) { // the owner of the pipes, so that the container can open /dev/stdout
		uid, gid := b.Spec.Host.Users.RootPair()
		opts.IoUid, opts.IoGid = uint32(uid), uint32(gid)
	}
	return typeurl.MarshalAnyToProto(opts)
}

// StdinPath returns the FIFO that a container's first process reads as its standard input.
func StdinPath(rec record.Record) string { return filepath.Join(rec.RunDir, "stdin") }

// Output returns what the shim does with the output of a container's first process. The fields Attrs and Target are
// left empty; write fills them in.
func (b *Builder) Output(rec record.Record) stdio.Spec {
	s := stdio.Spec{Socket: filepath.Join(rec.RunDir, "o"), Exit: b.Records.File(rec.ID, "exit.json"), MaxFiles: 1}
	if files, ok := b.Spec.LogFiles(rec.HostConfig.LogConfig); ok {
		s.Log = b.Records.LogPath(rec.ID)
		s.MaxSize, s.MaxFiles, s.Compress = files.MaxSize, files.MaxFiles, files.Compress
	}
	return s
}

// Cgroup returns a container's cgroup.
func (b *Builder) Cgroup(rec record.Record) cgroup.Cgroup {
	return cgroup.New(&b.Spec.Host, b.Spec.Cgroup(rec))
}
