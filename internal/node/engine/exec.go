package engine

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/shims"
	"github.com/skep-dev/skep/internal/node/engine/streams"
)

// execution is a process that a client runs in a container besides its first one, or a health
// check. mu guards the fields below it.
type execution struct {
	id      string
	c       *Container
	req     container.ExecCreateRequest
	created time.Time

	mu      sync.Mutex
	shim    *shims.Shim // nil until the process runs
	started bool
	running bool
	pid     int
	code    *int // the exit code; nil before the exit
	ended   time.Time
}

func newExecution(c *Container, req container.ExecCreateRequest) *execution {
	var raw [32]byte
	rand.Read(raw[:])
	return &execution{id: hex.EncodeToString(raw[:]), c: c, req: req, created: time.Now()}
}

// ExecCreate creates an exec in a running container and returns its id.
func (e *Engine) ExecCreate(ctx context.Context, ref string, req container.ExecCreateRequest) (string, error) {
	c, err := e.find(ref)
	if err != nil {
		return "", err
	}
	rec := c.View()
	if err := checkExecable(rec); err != nil {
		return "", err
	}
	if len(req.Cmd) == 0 {
		return "", errs.Invalidf("No exec command specified")
	}
	if req.Privileged && rec.Seal != "" { // it could remove the rules in the container's network namespace
		return "", errs.Deniedf("a process in the sealed stack %s cannot be privileged", rec.Seal)
	}
	if _, err := streams.DetachKeys(req.DetachKeys); err != nil {
		return "", err
	}
	if req.WorkingDir != "" && !path.IsAbs(req.WorkingDir) {
		return "", errs.Invalidf("the working directory '%s' is invalid, it needs to be an absolute path", req.WorkingDir)
	}
	if req.User != "" {
		if _, _, err := e.deps.bundles.User(e.deps.detached(ctx), rec, req.User); err != nil {
			return "", cmp.Or(checkExecable(c.View()), err) // its files are gone if it has just ended
		}
	}
	x := newExecution(c, req)
	e.deps.execs.add(x)
	e.deps.publish(rec, events.Action(string(events.ActionExecCreate)+": "+strings.Join(req.Cmd, " ")), map[string]string{"execID": x.id})
	return x.id, nil
}

// checkExecable returns a conflict unless the container is running, and neither paused nor restarting.
func checkExecable(rec record.Record) error {
	switch rec.State.Status {
	case container.StateRunning:
		return nil
	case container.StatePaused:
		return errs.Conflictf("container %s is paused, unpause the container before exec", rec.ID)
	case container.StateRestarting:
		return errs.Conflictf("container %s is restarting, wait until the container is running", rec.ID)
	}
	return record.NotRunning(rec.ID)
}

// ExecStart runs an exec with the given streams until its process has exited, or with detach until it runs. size is the
// terminal's height and width, or nil. ExecStart calls ready before it starts the process, so that the caller can open
// the client's stream: Docker's clients expect runc's errors there.
func (e *Engine) ExecStart(ctx context.Context, id string, detach bool, size *[2]uint, s Streams, ready func()) error {
	x, err := e.deps.execs.get(id)
	if err != nil {
		return err
	}
	rec := x.c.View()
	if err := checkExecable(rec); err != nil {
		return err
	}
	x.mu.Lock()
	if x.started {
		x.mu.Unlock()
		return errs.Conflictf("exec command %s has already run", id)
	}
	x.started = true
	x.mu.Unlock()
	if detach {
		s = Streams{}
	}
	e.deps.publish(rec, events.Action(string(events.ActionExecStart)+": "+strings.Join(x.req.Cmd, " ")), map[string]string{"execID": id})
	if ready != nil {
		ready()
	}
	initProcess, err := x.c.process()
	var pipes *streams.Pipes
	if err == nil {
		err = x.c.betweenFreezes(e.deps.ctx, func() (err error) {
			pipes, err = x.launch(e.deps.detached(ctx), initProcess.shim, rec, size, s)
			return err
		})
	}
	if err != nil {
		x.setExit(execExitCode(err))
		return err
	}
	done := make(chan struct{})
	e.deps.work.Go(func() { x.handleExit(rec, pipes, done) })
	if s.Expendable {
		x.raiseOOMScore(ctx, rec)
	}
	if detach {
		return nil
	}
	err = x.serve(ctx, rec, pipes, s.Stdin, done)
	if s.Kill && !x.hasExited() {
		x.kill(rec)
	}
	return err
}

func (x *execution) process() process { return process{shim: x.shim, container: x.c.ID, exec: x.id} }

// processType is the URL by which containerd knows an OCI process.
const processType = "types.containerd.io/opencontainers/runtime-spec/1/Process"

// launch starts the process in the container's shim, and begins to copy its output.
func (x *execution) launch(ctx context.Context, shim *shims.Shim, rec record.Record, size *[2]uint, s Streams) (*streams.Pipes, error) {
	spec, err := x.c.deps.bundles.Process(ctx, rec, x.req, size)
	if err != nil {
		return nil, err
	}
	data, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	req := &taskapi.ExecProcessRequest{
		ID: rec.ID, ExecID: x.id, Terminal: x.req.Tty,
		Spec: &anypb.Any{TypeUrl: processType, Value: data},
	}
	pipes, err := streams.Open(filepath.Join(rec.RunDir, "x"+x.id[:16]), req, s.Stdin != nil, s.Stdout != nil, s.Stderr != nil)
	if err != nil {
		return nil, err
	}
	if _, err := shim.Tasks.Exec(ctx, req); err != nil {
		pipes.Close()
		return nil, execError(err)
	}
	started, err := shim.Tasks.Start(ctx, &taskapi.StartRequest{ID: rec.ID, ExecID: x.id})
	if err != nil {
		_ = process{shim: shim, container: rec.ID, exec: x.id}.delete(ctx)
		pipes.Close()
		return nil, execError(err)
	}
	x.mu.Lock()
	x.shim, x.pid, x.running = shim, int(started.Pid), true
	x.mu.Unlock()
	pipes.Copy(s.Stdout, s.Stderr)
	return pipes, nil
}

// handleExit waits for the exit of the process, records and publishes it, and closes done. If the
// engine closes first, done stays open.
func (x *execution) handleExit(rec record.Record, pipes *streams.Pipes, done chan<- struct{}) {
	d := x.c.deps
	resp, err := x.process().wait(d.ctx)
	if d.ctx.Err() != nil {
		pipes.Close()
		return
	}
	code := 137 // as after SIGKILL, if the shim cannot tell
	if err == nil {
		code = int(resp.ExitStatus)
	}
	pipes.Drain()
	x.setExit(code)
	d.publish(rec, events.ActionExecDie, map[string]string{"execID": x.id, "exitCode": strconv.Itoa(code)})
	close(done)
	d.execs.trim(x.c.ID)
	_ = x.process().delete(d.ctx) // this takes long if a process that was left behind holds the output open
}

func (x *execution) setExit(code int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.running, x.code, x.ended = false, &code, time.Now()
}

// serve copies the client's input until the process has exited and the client has its output, or
// the client goes or types the detach keys.
func (x *execution) serve(ctx context.Context, rec record.Record, pipes *streams.Pipes, stdin io.ReadCloser, done <-chan struct{}) error {
	d := x.c.deps
	inputDone := make(chan error, 1)
	inCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	if stdin != nil {
		defer stdin.Close() // ends the goroutine that reads it
		go func() { inputDone <- x.copyInput(inCtx, pipes, stdin) }()
	}
	var delivered <-chan struct{}
	for {
		select {
		case <-done:
			done, delivered = nil, pipes.Delivered()
		case <-delivered:
			return nil
		case err := <-inputDone:
			if errors.Is(err, streams.ErrDetached) {
				d.publish(rec, events.ActionExecDetach, map[string]string{"execID": x.id})
				return nil
			}
		case <-ctx.Done():
			return nil
		case <-d.ctx.Done():
			return nil
		}
	}
}

// copyInput copies the client's input to the process, and then ends the process's input. The input of
// a terminal stays open.
func (x *execution) copyInput(ctx context.Context, pipes *streams.Pipes, in io.Reader) error {
	var keys []byte
	if x.req.Tty {
		keys, _ = streams.DetachKeys(x.req.DetachKeys) // validated by ExecCreate
	}
	err := pipes.Write(ctx, streams.UntilDetached(in, keys))
	if errors.Is(err, streams.ErrDetached) {
		return err
	}
	if !x.req.Tty && ctx.Err() == nil {
		err = x.process().closeStdin(x.c.deps.detached(ctx))
	}
	return err
}

// execError puts runc's words into the form that Docker's clients know.
func execError(err error) error {
	text := nativeError(err).Error()
	if i := strings.Index(text, "OCI runtime exec failed"); i > 0 {
		text = text[i:]
	}
	return errs.Invalidf("%s: unknown", strings.TrimSpace(text))
}

// execExitCode returns the exit code that Docker gives an exec which could not be started.
func execExitCode(err error) int {
	text := err.Error()
	switch {
	case strings.Contains(text, "executable file not found"), strings.Contains(text, "no such file or directory"):
		return 127
	case strings.Contains(text, "permission denied"), strings.Contains(text, "is a directory"):
		return 126
	case strings.HasPrefix(text, "OCI runtime"):
		return 128
	}
	return 126 // runc was not called
}

// ExecResize sets the size of an exec's terminal.
func (e *Engine) ExecResize(ctx context.Context, id string, height, width uint32) error {
	x, err := e.deps.execs.get(id)
	if err != nil {
		return err
	}
	if err := checkExecable(x.c.View()); err != nil {
		return err
	}
	x.mu.Lock()
	process, running := x.process(), x.running
	x.mu.Unlock()
	if !running {
		return errs.Conflictf("cannot resize a stopped exec %s", id)
	}
	return process.resize(e.deps.detached(ctx), height, width)
}

// raiseOOMScore makes a launched process and its children expendable. runc gives an exec the score of its container,
// whatever the spec of the process says.
func (x *execution) raiseOOMScore(ctx context.Context, rec record.Record) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	x.c.deps.bundles.Cgroup(rec).SetSessionOOMScore(ctx, x.pid, cluster.OOMScoreExpendable)
}

// kill kills a process that was launched, with its children. They are in the session that runc has created for it.
func (x *execution) kill(rec record.Record) {
	d := x.c.deps
	ctx, cancel := context.WithTimeout(d.detached(d.ctx), killTime)
	defer cancel()
	d.bundles.Cgroup(rec).KillSession(ctx, x.pid)
	if d.ctx.Err() == nil {
		_ = x.process().kill(d.ctx, syscall.SIGKILL, false) // another runtime may create no session
		_, _ = x.process().wait(ctx)
	}
}

// ExecInspect returns the state of an exec.
func (e *Engine) ExecInspect(ctx context.Context, id string) (container.ExecInspectResponse, error) {
	x, err := e.deps.execs.get(id)
	if err != nil {
		return container.ExecInspectResponse{}, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	keys, _ := streams.DetachKeys(x.req.DetachKeys) // validated by ExecCreate
	return container.ExecInspectResponse{
		ID: x.id, Running: x.running, ExitCode: x.code, ContainerID: x.c.ID, Pid: x.pid,
		OpenStdin: x.req.AttachStdin, OpenStdout: x.req.AttachStdout, OpenStderr: x.req.AttachStderr,
		CanRemove: x.code != nil, DetachKeys: keys,
		ProcessConfig: &container.ExecProcessConfig{
			Tty: x.req.Tty, Entrypoint: x.req.Cmd[0], Arguments: x.req.Cmd[1:], Privileged: &x.req.Privileged, User: x.req.User,
		},
	}, nil
}
