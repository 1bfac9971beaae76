package daemon

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/client/stackjob"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/feedserver"
	"github.com/skep-dev/skep/internal/node/image/whoami"
	"github.com/skep-dev/skep/internal/node/runtime"
)

const jobMemory = 1 << 30

// stackJobs runs this program in containers that reach the API with the rights of one stack.
type stackJobs struct {
	*components
	dir string // for their sockets
}

// run implements gitdeploy.RunJob. The job loses its socket when ctx ends, and when the daemon dies.
func (j stackJobs) run(ctx context.Context, job cluster.StackJob, log io.Writer, report func(cluster.JobReport)) error {
	name := "skep-deploy-" + job.Stack
	if err := cmp.Or(j.removeLeftover(ctx, name), whoami.Ensure(ctx, j.images)); err != nil && !errdefs.IsNotImplemented(err) {
		return err
	}
	socket, closeSocket, err := j.listen(job)
	if err != nil {
		return err
	}
	defer closeSocket()
	req, err := jobContainer(socket)
	if err != nil {
		return err
	}
	c, err := j.engine.Create(ctx, engine.CreateRequest{Name: name, Request: req})
	if err != nil {
		return err
	}
	defer j.engine.Remove(context.WithoutCancel(ctx), c.ID, engine.RemoveOptions{Force: true}) // usually it has removed itself
	exit, err := j.engine.Wait(ctx, c.ID, container.WaitConditionRemoved)
	if err != nil {
		return err
	} else if err := j.converse(ctx, c.ID, job, log, report); err != nil {
		return err
	}
	const killed = 137
	if (<-exit).ExitCode == killed {
		return fmt.Errorf("its container was killed, perhaps because it needed more than %d MiB of memory", jobMemory>>20)
	}
	return nil
}

// removeLeftover removes the container of a job that an earlier daemon has started.
func (j stackJobs) removeLeftover(ctx context.Context, name string) error {
	if c, err := j.engine.Inspect(ctx, name, false); err != nil || c.Path != "/"+stackjob.Program {
		return nil
	}
	if err := j.engine.Remove(ctx, name, engine.RemoveOptions{Force: true}); !errdefs.IsNotFound(err) { // it may remove itself
		return err
	}
	return nil
}

// listen serves the API at a new socket, with the rights of a job.
func (j stackJobs) listen(job cluster.StackJob) (path string, closeSocket func(), err error) {
	dir, err := os.MkdirTemp(j.dir, "job")
	if err != nil {
		return "", nil, err
	}
	path = filepath.Join(dir, "api")
	l, err := net.Listen("unix", path)
	if err != nil {
		return "", nil, errors.Join(err, os.Remove(dir))
	}
	member := j.apiListeners.Add(l, swarmapi.JobPeer(job), nil)
	return path, func() { member.Close(); os.RemoveAll(dir) }, nil
}

// jobContainer returns the container of a job. It is in the host's network, so that it reaches what the polls reach. Only
// skep's own code runs in it, and any image will do.
func jobContainer(socket string) (container.CreateRequest, error) {
	program, err := os.Executable()
	bind := func(source, target string) mount.Mount {
		return mount.Mount{Type: mount.TypeBind, Source: source, Target: target, ReadOnly: true}
	}
	mounts := []mount.Mount{bind(program, "/"+stackjob.Program), bind(socket, stackjob.Socket)}
	shared := feedserver.CABundles()
	if runtime.Self() == "" { // it needs shared libraries
		shared = append(shared, "/lib", "/lib64", "/usr/lib", "/usr/lib64")
	}
	for _, path := range shared {
		if _, err := os.Stat(path); err == nil {
			mounts = append(mounts, bind(path, path))
		}
	}
	var env []string
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasSuffix(strings.ToLower(name), "_proxy") {
			env = append(env, v)
		}
	}
	return container.CreateRequest{
		Config: &container.Config{
			Image: whoami.Image, Entrypoint: []string{"/" + stackjob.Program}, User: "0", Env: env, OpenStdin: true, StdinOnce: true,
			Healthcheck: &container.HealthConfig{Test: []string{"NONE"}},
		},
		HostConfig: &container.HostConfig{
			Mounts: mounts, NetworkMode: "host", UsernsMode: "host", AutoRemove: true, LogConfig: container.LogConfig{Type: "none"},
			CapDrop: []string{"ALL"}, CapAdd: []string{"SYS_CHROOT", "DAC_OVERRIDE"}, SecurityOpt: []string{"no-new-privileges", "label=disable"},
			Resources: container.Resources{Memory: jobMemory, CPUShares: 512}, OomScoreAdj: cluster.OOMScoreExpendable,
		},
	}, err
}

// converse starts a container, and passes its input and output until it ends. The job goes to its standard input, so that
// no credential is stored with the container.
func (j stackJobs) converse(ctx context.Context, id string, job cluster.StackJob, log io.Writer, report func(cluster.JobReport)) error {
	input, err := json.Marshal(job)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	reports, stdout := io.Pipe()
	defer reports.Close()
	ready := make(chan struct{})
	go func() { // ends with ctx
		err := j.engine.Attach(ctx, id, engine.AttachOptions{
			Stream: true, Ready: func() { close(ready) },
			Streams: engine.Streams{Stdin: io.NopCloser(bytes.NewReader(input)), Stdout: stdout, Stderr: log},
		})
		if stdout.CloseWithError(err); err != nil {
			cancel(err)
		}
	}()
	select {
	case <-ready:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := j.engine.Start(ctx, id); err != nil {
		return err
	}
	for d := json.NewDecoder(io.LimitReader(reports, 1<<20)); ; {
		var r cluster.JobReport
		if err := d.Decode(&r); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		report(r)
	}
}
