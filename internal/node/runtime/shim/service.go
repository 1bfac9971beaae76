package shim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	eventtypes "github.com/containerd/containerd/api/events"
	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/core/events"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/log"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// service wraps containerd's task service. It serves the output of containers whose stdout is a stdio URI.
type service struct {
	taskapi.TTRPCTaskService
	exits   *exitWriter
	loggers loggers

	mu      sync.Mutex
	outputs map[string]*stdio.Output // by container; nil if the output is not served here
	busy    bool                     // a container was created or deleted since takeBusy
}

func newService(inner taskapi.TTRPCTaskService, exits *exitWriter) *service {
	return &service{TTRPCTaskService: inner, exits: exits, outputs: map[string]*stdio.Output{}}
}

// count returns the number of containers that are created and not deleted.
func (s *service) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.outputs)
}

// running counts the containers whose init process has not exited.
func (s *service) running() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for id := range s.outputs {
		if !s.exits.ended(id) {
			n++
		}
	}
	return n
}

// takeBusy returns busy and clears it.
func (s *service) takeBusy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.busy
	s.busy = false
	return b
}

// Create calls containerd's Create, with the task's stdout and stderr redirected through two FIFOs to the
// Output that r.Stdout describes.
func (s *service) Create(ctx context.Context, r *taskapi.CreateTaskRequest) (*taskapi.CreateTaskResponse, error) {
	spec, ours, err := stdio.ParseURI(r.Stdout)
	if err != nil {
		return nil, errgrpc.ToGRPC(err)
	}
	if !ours {
		resp, err := s.TTRPCTaskService.Create(ctx, r)
		if err == nil {
			s.addContainer(r.ID, nil)
		}
		return resp, err
	}
	out, err := stdio.OpenOutput(spec, s.loggers.open)
	if err != nil {
		return nil, errgrpc.ToGRPC(err)
	}
	stdout, stderr, err := openFIFOs(r)
	if err != nil {
		out.Close()
		return nil, errgrpc.ToGRPC(err)
	}
	s.exits.watch(r.ID, watched{spec.Exit, out})
	resp, err := s.TTRPCTaskService.Create(ctx, r)
	if err != nil {
		s.exits.forget(r.ID)
		out.Close()
		closeAll(stdout, stderr)
		return nil, err
	}
	// Only now do the FIFOs have writers. An earlier read would return EOF.
	if stderr == nil { // a nil *os.File would not be a nil io.ReadCloser
		out.Run(stdout, nil)
	} else {
		out.Run(stdout, stderr)
	}
	s.addContainer(r.ID, out)
	return resp, nil
}

// addContainer registers a created container. out is nil if its output is not served here.
func (s *service) addContainer(id string, out *stdio.Output) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outputs[id] = out
	s.busy = true
}

// drainTimeout is how long the output may take to drain after a container's exit.
const drainTimeout = 2 * time.Second

// Delete calls containerd's Delete, and waits until the output is in the log.
func (s *service) Delete(ctx context.Context, r *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	resp, err := s.TTRPCTaskService.Delete(ctx, r)
	if err != nil || r.ExecID != "" {
		return resp, err
	}
	s.mu.Lock()
	out := s.outputs[r.ID]
	delete(s.outputs, r.ID)
	s.busy = true
	s.mu.Unlock()
	if out != nil {
		out.Ended(drainTimeout) // in case Publish has not called Ended
		out.Wait(drainTimeout)
	}
	s.exits.forget(r.ID)
	return resp, nil
}

// openFIFOs creates the FIFOs in the bundle, opens them for reading and stores their paths in r.
func openFIFOs(r *taskapi.CreateTaskRequest) (stdout, stderr *os.File, err error) {
	r.Stdout = filepath.Join(r.Bundle, "stdout")
	if stdout, err = openFIFO(r.Stdout); err != nil {
		return nil, nil, err
	}
	r.Stderr = ""
	if r.Terminal {
		return stdout, nil, nil
	}
	r.Stderr = filepath.Join(r.Bundle, "stderr")
	if stderr, err = openFIFO(r.Stderr); err != nil {
		return nil, nil, errors.Join(err, stdout.Close())
	}
	return stdout, stderr, nil
}

func openFIFO(path string) (*os.File, error) {
	if err := unix.Mkfifo(path, 0o600); err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, fmt.Errorf("fifo %s: %w", path, err)
	}
	return os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
}

func closeAll(files ...*os.File) {
	for _, f := range files {
		if f != nil {
			_ = f.Close()
		}
	}
}

// exitWriter receives the task service's events and writes the exit status of init processes to files. A
// daemon that was not running can read it later, even if the shim is gone too.
type exitWriter struct {
	mu   sync.Mutex
	runs map[string]watched // by container
	done map[string]bool    // containers that have exited and are not deleted yet
}

// watched is a container whose exit is awaited.
type watched struct {
	path   string // the file for the exit status; "" for none
	output *stdio.Output
}

func (w *exitWriter) ended(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.done[id]
}

func (w *exitWriter) watch(id string, run watched) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.done, id) // the exit of its previous run may have been published after forget
	w.runs[id] = run
}

func (w *exitWriter) forget(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.runs, id)
	delete(w.done, id)
}

// Publish implements shim.Publisher.
func (w *exitWriter) Publish(_ context.Context, _ string, event events.Event) error {
	e, ok := event.(*eventtypes.TaskExit)
	if !ok || e.ID != e.ContainerID { // another event, or the exit of an exec
		return nil
	}
	w.mu.Lock()
	run, ok := w.runs[e.ContainerID]
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.done[e.ContainerID] = true
	}()
	if ok {
		run.output.Ended(drainTimeout)
	}
	if run.path == "" {
		return nil
	}
	data, err := json.Marshal(stdio.Exit{Code: int(e.ExitStatus), At: e.ExitedAt.AsTime()})
	if err != nil {
		return err
	}
	if err := os.WriteFile(run.path, data, 0o600); err != nil {
		log.L.WithError(err).Error("exit code was not written")
	}
	return nil
}

// Close implements shim.Publisher.
func (w *exitWriter) Close() error { return nil }

var _ io.Closer = (*exitWriter)(nil)
