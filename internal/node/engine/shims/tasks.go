package shims

import (
	"context"
	"errors"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/ttrpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

// defaultTimeout is the timeout of all calls but Wait. A shim runs runc, which takes long if the disk is
// busy, but not minutes.
const defaultTimeout = 2 * time.Minute

// tasks is a shim's task service, with reconnects and timeouts.
type tasks struct {
	s       *Shim
	timeout time.Duration
}

// call calls a method of the shim. If the connection breaks, it repeats the call only if readOnly is set; otherwise it
// is unknown whether the call had an effect.
func call[Q, R any](ctx context.Context, t tasks, readOnly bool, method func(taskapi.TTRPCTaskService, context.Context, Q) (R, error), req Q) (resp R, err error) {
	for {
		l, err := t.s.connect(ctx)
		if err != nil {
			return resp, err
		}
		resp, err = method(l, ctx, req)
		if !errors.Is(err, ttrpc.ErrClosed) {
			return resp, t.noteResult(ctx, err)
		}
		t.s.conn.CompareAndSwap(l, nil)
		if !readOnly {
			if _, err := t.s.connect(ctx); err != nil {
				return resp, err
			}
			return resp, errUnresponsive
		}
		select { // not at once, in case the shim closes each connection
		case <-time.After(retryInterval):
		case <-ctx.Done():
			return resp, ctx.Err()
		}
	}
}

// callWithTimeout is call with the timeout, so that a shim that hangs does not block the daemon.
func callWithTimeout[Q, R any](ctx context.Context, t tasks, readOnly bool, method func(taskapi.TTRPCTaskService, context.Context, Q) (R, error), req Q) (R, error) {
	limited, cancel := context.WithTimeoutCause(ctx, t.timeout, errUnresponsive)
	defer cancel()
	return call(limited, t, readOnly, method, req)
}

// noteResult records whether the shim has answered. It returns errUnresponsive if the call has timed out,
// otherwise err.
func (t tasks) noteResult(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		t.s.unresponsive.Store(false)
		return err
	}
	if err == nil || context.Cause(ctx) != errUnresponsive {
		return err
	}
	if !t.s.unresponsive.Swap(true) {
		go t.s.poll()
	}
	return errUnresponsive
}

func (t tasks) Wait(ctx context.Context, r *taskapi.WaitRequest) (*taskapi.WaitResponse, error) {
	return call(ctx, t, true, taskapi.TTRPCTaskService.Wait, r)
}

func (t tasks) State(ctx context.Context, r *taskapi.StateRequest) (*taskapi.StateResponse, error) {
	return callWithTimeout(ctx, t, true, taskapi.TTRPCTaskService.State, r)
}

func (t tasks) Pids(ctx context.Context, r *taskapi.PidsRequest) (*taskapi.PidsResponse, error) {
	return callWithTimeout(ctx, t, true, taskapi.TTRPCTaskService.Pids, r)
}

func (t tasks) Stats(ctx context.Context, r *taskapi.StatsRequest) (*taskapi.StatsResponse, error) {
	return callWithTimeout(ctx, t, true, taskapi.TTRPCTaskService.Stats, r)
}

func (t tasks) Connect(ctx context.Context, r *taskapi.ConnectRequest) (*taskapi.ConnectResponse, error) {
	return callWithTimeout(ctx, t, true, taskapi.TTRPCTaskService.Connect, r)
}

func (t tasks) Create(ctx context.Context, r *taskapi.CreateTaskRequest) (*taskapi.CreateTaskResponse, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Create, r)
}

func (t tasks) Start(ctx context.Context, r *taskapi.StartRequest) (*taskapi.StartResponse, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Start, r)
}

func (t tasks) Delete(ctx context.Context, r *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Delete, r)
}

func (t tasks) Pause(ctx context.Context, r *taskapi.PauseRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Pause, r)
}

func (t tasks) Resume(ctx context.Context, r *taskapi.ResumeRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Resume, r)
}

func (t tasks) Checkpoint(ctx context.Context, r *taskapi.CheckpointTaskRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Checkpoint, r)
}

func (t tasks) Kill(ctx context.Context, r *taskapi.KillRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Kill, r)
}

func (t tasks) Exec(ctx context.Context, r *taskapi.ExecProcessRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Exec, r)
}

func (t tasks) ResizePty(ctx context.Context, r *taskapi.ResizePtyRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.ResizePty, r)
}

func (t tasks) CloseIO(ctx context.Context, r *taskapi.CloseIORequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.CloseIO, r)
}

func (t tasks) Update(ctx context.Context, r *taskapi.UpdateTaskRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Update, r)
}

func (t tasks) Shutdown(ctx context.Context, r *taskapi.ShutdownRequest) (*emptypb.Empty, error) {
	return callWithTimeout(ctx, t, false, taskapi.TTRPCTaskService.Shutdown, r)
}
