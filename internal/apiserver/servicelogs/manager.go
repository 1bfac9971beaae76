package servicelogs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Frames is a stream from a node; see dispatch.Frames.
type Frames interface {
	Next() ([]byte, error)
	Close()
}

// Nodes opens streams to nodes. If a node is unreachable, Open returns errdefs.ErrUnavailable.
type Nodes interface {
	Open(ctx context.Context, nodeID, kind string, req any) (Frames, error)
}

// Control has the calls of a manager that a Reader uses.
type Control struct {
	Service func(ctx context.Context, ref string, insertDefaults bool) (swarm.Service, error)
	Task    func(ctx context.Context, ref string) (swarm.Task, error)
	Tasks   func(ctx context.Context, filters map[string]map[string]bool) ([]swarm.Task, error)
	Nodes   func(ctx context.Context, filters map[string]map[string]bool) ([]swarm.Node, error)
	Steps   func(ctx context.Context, ref string) ([]skepapi.Step, error)
	// Removals returns the entries of the timeline about removed nodes.
	Removals func() []cluster.Happening
}

// Entry is a log entry with the IDs of its node, service and task.
type Entry struct {
	engine.LogEntry
	NodeID, ServiceID, TaskID string
	// Former means that the managers no longer have the task. Slot is set then.
	Former bool
	Slot   int
}

// Options select the entries of logs.
type Options struct {
	engine.LogsOptions
	// Grep is a regular expression that lines must match. Tail then counts the matches.
	Grep string
}

// Intervals and limits of a Reader.
const (
	pollInterval = time.Second     // with Follow, between checks for new tasks
	retryNode    = 3 * time.Second // with Follow, after a node became unreachable
	retryLeader  = 250 * time.Millisecond
	leaderTries  = 20 // consecutive attempts without an entry, after the leader was lost
)

// Reader reads the logs of tasks on whichever nodes they run.
type Reader struct {
	Control Control
	Nodes   Nodes
}

// Logs yields the entries of a service's tasks, or of one task: either service or task is set. It calls head
// first, and never calls yield concurrently. Existing entries are ordered by time, and Tail applies to the
// merged log. With Follow, new entries are yielded as they arrive, new tasks are included, and the stream of
// an unreachable node is resumed where it stopped. Without Follow, the error names the nodes whose logs
// are missing.
func (r *Reader) Logs(ctx context.Context, service, task string, opts Options, head func(tty bool), yield func(Entry) error) error {
	if _, err := compile(opts.Grep); err != nil {
		return err
	}
	sel, tty, err := r.find(ctx, service, task)
	if err != nil {
		return err
	}
	head(tty)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	read := &reading{Reader: r, opts: opts, entries: make(chan Entry), begun: map[string]bool{}, until: map[string]time.Time{}}
	for id := range sel["service"] { // one id for a service, none for a task
		if err := read.history(ctx, id, yield); err != nil || !opts.Follow {
			return err
		}
	}
	ended := make(chan error, 1)
	go func() {
		ended <- read.readAll(ctx, sel)
		close(read.entries)
	}()
	for e := range read.entries {
		if err == nil {
			if err = yield(e); err != nil {
				cancel() // keep draining, so that no goroutine leaks
			}
		}
	}
	if err != nil {
		return err
	}
	return <-ended
}

// find resolves the service or task to a task filter.
func (r *Reader) find(ctx context.Context, service, task string) (sel map[string]map[string]bool, tty bool, err error) {
	if task != "" {
		t, err := r.Control.Task(ctx, task)
		if err != nil {
			return nil, false, err
		}
		c := t.Spec.ContainerSpec
		return map[string]map[string]bool{"id": {t.ID: true}}, c != nil && c.TTY, nil
	}
	s, err := r.Control.Service(ctx, service, false)
	if err != nil {
		return nil, false, err
	}
	c := s.Spec.TaskTemplate.ContainerSpec
	return map[string]map[string]bool{"service": {s.ID: true}}, c != nil && c.TTY, nil
}

// reading is one call of Logs. readAll owns begun; the goroutines it starts only
// send entries and their results.
type reading struct {
	*Reader
	opts    Options
	entries chan Entry
	begun   map[string]bool      // the tasks whose logs are being read or were read to their end
	until   map[string]time.Time // by task, the time of the last entry that history has read
}

// result is the result of reading one task's log.
type result struct {
	node string
	err  error
}

// readAll reads the log of every task and, with Follow, of tasks that start later.
func (r *reading) readAll(ctx context.Context, sel map[string]map[string]bool) error {
	results := make(chan result)
	running, listed := 0, false
	missing := map[string]bool{}
	poll := time.NewTimer(0)
	defer poll.Stop()
	for {
		select {
		case <-poll.C:
			tasks, err := r.Control.Tasks(ctx, sel)
			if err != nil && !r.opts.Follow {
				return err
			}
			for _, t := range tasks {
				if r.begun[t.ID] || !hasLog(t) {
					continue
				}
				r.begun[t.ID] = true
				running++
				go func(isNew bool) { results <- result{t.NodeID, r.task(ctx, t, isNew)} }(listed)
			}
			listed = listed || err == nil
			if r.opts.Follow {
				poll.Reset(pollInterval)
			}
		case res := <-results:
			running--
			if res.err != nil {
				missing[res.node] = true
			}
		case <-ctx.Done():
			for ; running > 0; running-- {
				<-results
			}
			return nil
		}
		singleTask := len(sel["id"]) > 0 && len(r.begun) > 0 // the log of a single task ends with the task
		if running == 0 && (singleTask || !r.opts.Follow) {
			return r.incomplete(ctx, missing)
		}
	}
}

// hasLog reports whether a task got far enough to have a container.
func hasLog(t swarm.Task) bool {
	if t.NodeID == "" {
		return false
	}
	switch t.Status.State {
	case swarm.TaskStateNew, swarm.TaskStatePending, swarm.TaskStateAssigned, swarm.TaskStateAccepted,
		swarm.TaskStatePreparing, swarm.TaskStateReady:
		return false
	case swarm.TaskStateRejected: // also a task that managers stopped, as at a time limit
		return t.Status.ContainerStatus != nil && t.Status.ContainerStatus.ContainerID != ""
	}
	return true
}

// hasEnded reports whether a task that has a log has stopped writing to it.
func hasEnded(t swarm.Task) bool {
	return t.Status.State != swarm.TaskStateRunning && t.Status.State != swarm.TaskStateStarting
}

// task reads one task's log to its end. With Follow, it reconnects to the node if necessary, and returns when
// the task ends. isNew means that the task has started since the reading began: Tail then does not apply.
func (r *reading) task(ctx context.Context, t swarm.Task, isNew bool) error {
	req := r.request(t)
	if req.Follow = r.opts.Follow; isNew {
		req.Tail, req.GrepTail = -1, 0 // all lines
	}
	if last := r.until[t.ID]; !last.IsZero() { // continue after the entries that history has yielded
		req.Since, req.Tail, req.GrepTail = last.Add(time.Nanosecond), -1, 0
	}
	_, err := r.read(ctx, t, req, func(e Entry) bool {
		select {
		case r.entries <- e:
			return true
		case <-ctx.Done():
			return false
		}
	})
	return err
}

// read reads until the log ends or send returns false, and returns the time of the last entry. A broken stream
// is resumed from there: always with Follow, and otherwise only after the loss of the leader, through which
// other managers read.
func (r *reading) read(ctx context.Context, t swarm.Task, req Request, send func(Entry) bool) (last time.Time, err error) {
	for tries := 0; ; tries++ {
		at, err := r.readStream(ctx, t, req, send)
		if !at.IsZero() {
			last, tries = at, 0
			req.Since, req.Tail, req.GrepTail = at.Add(time.Nanosecond), -1, 0
		}
		wait := retryNode
		if !req.Follow {
			wait = retryLeader
		}
		if err == nil || ctx.Err() != nil || !req.Follow && (!errors.Is(err, errs.ErrNotLeader) || tries == leaderTries) {
			return last, err
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return last, nil
		}
	}
}

// request returns the request for a task's existing entries. A task without an ID stands for the logs that its node has
// kept of its service.
func (r *reading) request(t swarm.Task) Request {
	o := r.opts
	req := Request{Task: t.ID, Service: t.ServiceID, Stdout: o.Stdout, Stderr: o.Stderr, Tail: o.Tail, Since: o.Since, Until: o.Until, Grep: o.Grep}
	if o.Grep != "" && o.Tail > 0 {
		req.Tail, req.GrepTail = -1, o.Tail
	}
	return req
}

// readStream reads one stream until it ends or send returns false, and returns the time of the last entry.
func (r *reading) readStream(ctx context.Context, t swarm.Task, req Request, send func(Entry) bool) (last time.Time, err error) {
	kind := Kind
	if t.ID == "" { // a task without an ID stands for the node's kept logs
		kind = KindKept
	}
	frames, err := r.Nodes.Open(ctx, t.NodeID, kind, req)
	if err != nil {
		return last, err
	}
	defer frames.Close()
	for {
		data, err := frames.Next()
		switch {
		case errors.Is(err, io.EOF), errdefs.IsNotFound(err):
			return last, nil
		case err != nil:
			return last, err
		}
		e, err := decode(data)
		if err != nil {
			return last, err
		}
		last, e.NodeID, e.ServiceID, e.TaskID = e.Time, t.NodeID, t.ServiceID, cmp.Or(t.ID, e.TaskID)
		if !send(e) {
			return last, nil
		}
	}
}
