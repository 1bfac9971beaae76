package engine

import (
	"context"
	"fmt"
	"strings"
	"syscall"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/typeurl/v2"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/node/engine/shims"
)

// process is a process in a shim: the first one of a container, or that of an exec. The errors
// of its methods have errdefs' kinds: not found if the process has exited.
type process struct {
	shim      *shims.Shim
	container string // its id
	exec      string // its id; "" for the container's first process
}

// kill sends a signal to the process or, if all is set, to all processes of the container.
func (p process) kill(ctx context.Context, sig syscall.Signal, all bool) error {
	_, err := p.shim.Tasks.Kill(ctx, &taskapi.KillRequest{ID: p.container, ExecID: p.exec, Signal: uint32(sig), All: all})
	return nativeError(err)
}

// wait returns the exit of the process.
func (p process) wait(ctx context.Context) (*taskapi.WaitResponse, error) {
	resp, err := p.shim.Tasks.Wait(ctx, &taskapi.WaitRequest{ID: p.container, ExecID: p.exec})
	return resp, nativeError(err)
}

// delete makes the shim forget an exited process and release what it held.
func (p process) delete(ctx context.Context) error {
	_, err := p.shim.Tasks.Delete(ctx, &taskapi.DeleteRequest{ID: p.container, ExecID: p.exec})
	return nativeError(err)
}

// resize sets the size of the process's terminal.
func (p process) resize(ctx context.Context, height, width uint32) error {
	_, err := p.shim.Tasks.ResizePty(ctx, &taskapi.ResizePtyRequest{ID: p.container, ExecID: p.exec, Height: height, Width: width})
	return nativeError(err)
}

// closeStdin ends the process's input.
func (p process) closeStdin(ctx context.Context) error {
	_, err := p.shim.Tasks.CloseIO(ctx, &taskapi.CloseIORequest{ID: p.container, ExecID: p.exec, Stdin: true})
	return nativeError(err)
}

// pause freezes all processes of the container.
func (p process) pause(ctx context.Context) error {
	if _, err := p.shim.Tasks.Pause(ctx, &taskapi.PauseRequest{ID: p.container}); err != nil {
		return fmt.Errorf("cannot pause container %s: %w", p.container, nativeError(err))
	}
	return nil
}

// resume thaws the processes that pause froze. A container that has exited is no error.
func (p process) resume(ctx context.Context) error {
	_, err := p.shim.Tasks.Resume(ctx, &taskapi.ResumeRequest{ID: p.container})
	if err = nativeError(err); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("cannot unpause container %s: %w", p.container, err)
	}
	return nil
}

// setLimits changes the limits of the container's cgroup.
func (p process) setLimits(ctx context.Context, limits *specs.LinuxResources) error {
	packed, err := typeurl.MarshalAnyToProto(limits)
	if err != nil {
		return err
	}
	_, err = p.shim.Tasks.Update(ctx, &taskapi.UpdateTaskRequest{ID: p.container, Resources: packed})
	return nativeError(err)
}

// hasExited asks the shim whether the container's first process has exited.
func (p process) hasExited(ctx context.Context) bool {
	st, err := p.shim.Tasks.State(ctx, &taskapi.StateRequest{ID: p.container})
	return errdefs.IsNotFound(nativeError(err)) || err == nil && st.Status == task.Status_STOPPED
}

// nativeError converts a shim's error to one of errdefs' kinds. It must not be called twice on an error: the second
// call would lose the kind.
func nativeError(err error) error {
	if err == nil || shims.Unanswered(err) || errdefs.IsNotFound(err) {
		return err
	}
	err = errgrpc.ToNative(err)
	if strings.Contains(err.Error(), "process already finished") || strings.Contains(err.Error(), "not running") {
		return fmt.Errorf("%w: %w", err, errdefs.ErrNotFound)
	}
	return err
}
