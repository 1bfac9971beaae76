package build

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/containerd/platforms"
	"github.com/moby/buildkit/cache"
	"github.com/moby/buildkit/executor"
	resourcestypes "github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/frontend"
	gatewayapi "github.com/moby/buildkit/frontend/gateway/pb"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/llbsolver/linuxresources"
	"github.com/moby/buildkit/solver/llbsolver/ops"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/worker"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// stepRun is one execution of a RUN instruction.
type stepRun struct {
	meta              *pb.Meta
	platform          ocispec.Platform
	before, after     cache.ImmutableRef // the root file system
	exitCode          int
	started, finished time.Time
}

func (r *stepRun) clone() *stepRun {
	c := *r
	c.before, c.after = r.before.Clone(), r.after.Clone()
	return &c
}

func (r *stepRun) release() {
	_ = r.before.Release(context.Background())
	_ = r.after.Release(context.Background())
}

// stepRuns passes the executions of RUN instructions to the builds that want them.
type stepRuns struct {
	mu       sync.Mutex
	watchers map[*stepWatcher]struct{}
}

// stepWatcher collects executions, of all builds that run at the same time, until it is closed.
type stepWatcher struct {
	from       *stepRuns
	successful bool                       // also collects those with exit code 0
	runs       map[digest.Digest]*stepRun // by vertex; from.mu guards it
}

// watch returns a watcher of failed executions and, if successful is set, of all others too. The caller closes it.
func (s *stepRuns) watch(successful bool) *stepWatcher {
	w := &stepWatcher{from: s, successful: successful, runs: map[digest.Digest]*stepRun{}}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watchers == nil {
		s.watchers = map[*stepWatcher]struct{}{}
	}
	s.watchers[w] = struct{}{}
	return w
}

func (s *stepRuns) add(vertex digest.Digest, r *stepRun) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.watchers {
		if r.exitCode == 0 && !w.successful {
			continue
		}
		if old := w.runs[vertex]; old != nil {
			old.release()
		}
		w.runs[vertex] = r.clone()
	}
}

// run returns the last execution of a vertex, or nil. It is valid until the watcher is closed.
func (w *stepWatcher) run(vertex digest.Digest) *stepRun {
	w.from.mu.Lock()
	defer w.from.mu.Unlock()
	return w.runs[vertex]
}

func (w *stepWatcher) close() {
	w.from.mu.Lock()
	defer w.from.mu.Unlock()
	delete(w.from.watchers, w)
	for _, r := range w.runs {
		r.release()
	}
}

// ResolveOp returns the operation that executes a step: recordedExec for RUN, unless it uses BuildKit's proxy network
// (o.Network), and otherwise BuildKit's own.
func (w *builtWorker) ResolveOp(v solver.Vertex, s frontend.FrontendLLBBridge, sessions *session.Manager, o worker.ProxyOpt) (solver.Op, error) {
	if def, ok := v.Sys().(*pb.Op); ok && !o.Network {
		if exec, ok := def.Op.(*pb.Op_Exec); ok {
			return w.recordedExec(v, exec, def.Platform, sessions)
		}
	}
	return w.Worker.ResolveOp(v, s, sessions, o)
}

// recordedExec returns the operation of a RUN instruction. It is BuildKit's, and reports its
// executions to w.runs.
func (w *builtWorker) recordedExec(v solver.Vertex, exec *pb.Op_Exec, platform *pb.Platform, sm *session.Manager) (solver.Op, error) {
	var limits *pb.LinuxResources
	if m, ok := v.Options().Metadata.(*linuxresources.Metadata); ok && m != nil {
		limits = m.LinuxResources
	}
	r := &stepRecorder{runs: &w.runs, vertex: v.Digest(), run: stepRun{meta: exec.Exec.Meta, platform: platforms.DefaultSpec()}}
	if platform != nil {
		r.run.platform = platform.Spec()
	}
	if stack := stackOf(exec.Exec); stack != "" {
		b, err := w.sealed.of(stack)
		if err != nil {
			return nil, err
		}
		return ops.NewExecOp(v, exec, platform, w.CacheMgr, b.steps, sm, sealedExecutor{w.WorkerOpt.Executor, b}, w.Worker, nil, false)
	}
	return ops.NewExecOp(v, exec, platform, recordingCache{w.CacheMgr, r}, w.ParallelismSem, sm, recordingExecutor{w.WorkerOpt.Executor, r}, w.Worker, limits, false)
}

// stepRecorder records the executions of one vertex. The solver executes a vertex once at a time:
// it takes a new layer from the cache manager, runs the process, and commits the layer.
type stepRecorder struct {
	runs   *stepRuns
	vertex digest.Digest
	run    stepRun
	exited bool // the process has ended with an exit code, and was not cancelled
}

func (r *stepRecorder) reset() {
	r.run, r.exited = stepRun{meta: r.run.meta, platform: r.run.platform}, false
}

// recordingCache records the root file system from which an execution starts.
type recordingCache struct {
	cache.Manager
	to *stepRecorder
}

// New returns a new layer. The first one of an execution is that of the root file system.
func (c recordingCache) New(ctx context.Context, parent cache.ImmutableRef, g session.Group, opts ...cache.RefOption) (cache.MutableRef, error) {
	layer, err := c.Manager.New(ctx, parent, g, opts...)
	// Only the first layer of an execution that has a parent is recorded.
	if err != nil || parent == nil || c.to.run.before != nil {
		return layer, err
	}
	c.to.run.before = parent
	return recordingLayer{layer, c.to}, nil
}

// recordingExecutor records the times and the exit code of an execution. It also selects the step's network.
type recordingExecutor struct {
	executor.Executor
	to *stepRecorder
}

func (e recordingExecutor) Run(ctx context.Context, id string, root executor.Mount, mounts []executor.Mount, process executor.ProcessInfo, started chan<- struct{}) (resourcestypes.Recorder, error) {
	ctx, process.Meta.ExtraHosts = withNetwork(ctx, process.Meta.ExtraHosts)
	run := &e.to.run
	run.started = time.Now()
	rec, err := e.Executor.Run(ctx, id, root, mounts, process, started)
	run.finished = time.Now()
	var exit *gatewayapi.ExitError
	switch {
	case ctx.Err() != nil: // cancelled
	case err == nil:
		e.to.exited = true
	case errors.As(err, &exit) && exit.ExitCode <= 255:
		e.to.exited, run.exitCode = true, int(exit.ExitCode)
	}
	return rec, err
}

// recordingLayer is the new layer of the root file system. Its Commit passes the execution to the watchers.
type recordingLayer struct {
	cache.MutableRef
	to *stepRecorder
}

func (l recordingLayer) Commit(ctx context.Context) (cache.ImmutableRef, error) {
	after, err := l.MutableRef.Commit(ctx)
	if l.to.exited && err == nil {
		l.to.run.after = after
		l.to.runs.add(l.to.vertex, &l.to.run)
	}
	l.to.reset()
	return after, err
}

func (l recordingLayer) Release(ctx context.Context) error {
	l.to.reset()
	return l.MutableRef.Release(ctx)
}
