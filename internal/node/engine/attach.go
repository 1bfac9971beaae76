package engine

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/backlog"
	"github.com/skep-dev/skep/internal/node/engine/bundle"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/streams"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

// Attach connects a client to a container's streams. It returns when the exit of the container is
// on record and its resources are released, or when the client types the detach keys. If the
// container does not run, Attach waits for its start.
func (e *Engine) Attach(ctx context.Context, ref string, opts AttachOptions) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	keys, err := streams.DetachKeys(opts.DetachKeys)
	if err != nil {
		return err
	}
	rec := c.View()
	if err := checkAttachable(rec); err != nil {
		return err
	}
	if opts.Logs && !keepsLog(rec) {
		return errNoReading
	}
	var pending *pendingAttach
	if opts.Stream {
		if pending, err = c.attaches.add(ctx); err != nil {
			return err
		}
		defer c.attaches.remove(pending)
	}
	connected := time.Now() // later output comes over the connection
	e.deps.publish(rec, events.ActionAttach, nil)
	if opts.Ready != nil {
		opts.Ready()
	}
	if opts.Logs {
		if err := c.replayLog(ctx, opts.Streams, connected); err != nil {
			return err
		}
	}
	if !opts.Stream {
		return nil
	}
	a, err := pending.wait()
	if err != nil {
		return err
	}
	return a.serve(ctx, opts.Streams, keys)
}

// checkAttachable returns a conflict if the container is paused or restarting.
func checkAttachable(rec record.Record) error {
	switch rec.State.Status {
	case container.StatePaused:
		return errs.Conflictf("container %s is paused, unpause the container before attach", rec.ID)
	case container.StateRestarting:
		return errs.Conflictf("container %s is restarting, wait until the container is running", rec.ID)
	}
	return nil
}

// attachQueue has the clients that attached to a container before its start. They are connected
// after its process is created and before it runs, so that they miss no output. The record's Mu
// guards the list.
type attachQueue struct {
	c    *Container
	list []*pendingAttach
}

// pendingAttach is a client that is, or is going to be, connected to a container's output.
type pendingAttach struct {
	ctx       context.Context
	connected chan *attachment // capacity 1
	failed    chan error       // capacity 1
}

// add connects a client to the container until ctx ends: now if the container runs, otherwise at its
// start.
func (q *attachQueue) add(ctx context.Context) (*pendingAttach, error) {
	c := q.c
	p := &pendingAttach{ctx: ctx, connected: make(chan *attachment, 1), failed: make(chan error, 1)}
	c.Mu.Lock()
	if !c.Rec.State.Running() || c.run == nil {
		q.list = append(q.list, p)
		c.Mu.Unlock()
		return p, nil
	}
	process, exits := c.run.process(), c.exits
	c.Mu.Unlock()
	a, err := newAttachment(ctx, c, process, exits)
	if err != nil {
		return nil, err
	}
	p.connected <- a
	return p, nil
}

// remove removes a client that has gone.
func (q *attachQueue) remove(p *pendingAttach) {
	q.c.Mu.Lock()
	defer q.c.Mu.Unlock()
	q.list = slices.DeleteFunc(q.list, func(other *pendingAttach) bool { return other == p })
}

// take empties the queue. It also returns how often the container has exited.
func (q *attachQueue) take() ([]*pendingAttach, uint64) {
	q.c.Mu.Lock()
	defer q.c.Mu.Unlock()
	list := q.list
	q.list = nil
	return list, q.c.exits
}

// connect connects all clients to the container's new process.
func (q *attachQueue) connect(process process) {
	list, exits := q.take()
	for _, p := range list {
		a, err := newAttachment(p.ctx, q.c, process, exits)
		if err != nil {
			p.failed <- err
			continue
		}
		p.connected <- a
	}
}

// fail returns an error to all clients, because the container does not start.
func (q *attachQueue) fail(err error) {
	list, _ := q.take()
	for _, p := range list {
		p.failed <- err
	}
}

// wait returns the client's attachment once it is connected, or the reason why it will not be.
func (p *pendingAttach) wait() (*attachment, error) {
	select {
	case a := <-p.connected: // also if ctx has ended
		return a, nil
	default:
	}
	select {
	case a := <-p.connected:
		return a, nil
	case err := <-p.failed:
		return nil, err
	case <-p.ctx.Done():
		return nil, context.Cause(p.ctx)
	}
}

// attachment is a client's connection to one run of a container.
type attachment struct {
	c       *Container
	process process
	exits   uint64        // how often the container had exited before this run
	output  io.ReadCloser // what the client has not read yet
}

// How much output a slow client may have waiting, in memory and then on disk. The container then
// waits for the client, but not for one that reads nothing for maxStall.
const (
	maxInMemory = 256 << 10
	maxOnDisk   = 128 << 20
	maxStall    = 10 * time.Second
)

// ErrSlow is returned by Attach if the client was disconnected because it did not read.
var ErrSlow = backlog.ErrSlow

// newAttachment connects to a container's output until ctx ends. If the container is about to exit,
// or has closed its output, the attachment's output is empty.
func newAttachment(ctx context.Context, c *Container, process process, exits uint64) (*attachment, error) {
	a := &attachment{c: c, process: process, exits: exits}
	conn, err := stdio.Attach(ctx, c.deps.bundles.Output(c.View()).Socket)
	if stdio.IsClosed(err) {
		a.output = io.NopCloser(strings.NewReader(""))
		return a, nil
	}
	if err != nil {
		return nil, errs.Unavailablef("attach: %s", err)
	}
	// The output is buffered from now on, since replaying the log to the client may take long.
	b := backlog.New(backlog.Config{
		Memory: maxInMemory, Disk: maxOnDisk, Dir: c.deps.records.Dir(c.ID), StallTimeout: maxStall,
		SourceExited: func() <-chan struct{} { return c.processExit(exits) },
	})
	context.AfterFunc(ctx, func() { _ = conn.Close(); _ = b.Close() })
	go func() {
		_, _ = io.Copy(b, conn) // until the output ends, or b is closed
		b.End(io.EOF)
	}()
	a.output = b
	return a, nil
}

// serve copies the streams until the container has exited, the client has gone or types the detach
// keys.
func (a *attachment) serve(ctx context.Context, s Streams, keys []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	c, rec := a.c, a.c.View()
	var err error
	delivered := make(chan struct{})
	go func() { defer close(delivered); err = a.copyOutput(ctx, s) }()
	defer func() {
		cancel()
		select { // the caller may end the stream now: nothing must be written after that
		case <-delivered:
		case <-time.After(time.Second): // a blocked write ends with the client's connection
		}
	}()
	inputDone := make(chan error, 1)
	if s.Stdin != nil {
		defer s.Stdin.Close() // ends the goroutine that reads it
		if rec.Config.OpenStdin {
			go func() { inputDone <- a.copyInput(ctx, rec, s.Stdin, keys) }()
		}
	}
	// The exit is awaited only after the client has all output.
	outputDone, exited := delivered, (<-chan struct{})(nil)
	for {
		select {
		case <-outputDone:
			if err != nil {
				return err
			}
			outputDone, exited = nil, c.exitAfter(ctx, a.exits)
		case <-exited:
			return nil
		case inErr := <-inputDone: // after the end of the input, the output goes on
			if errors.Is(inErr, streams.ErrDetached) {
				c.deps.publish(rec, events.ActionDetach, nil)
				return nil
			}
		case <-ctx.Done():
			return nil
		case <-c.deps.ctx.Done():
			return nil
		}
	}
}

// copyOutput copies the output to the client until either ends, or ctx does.
func (a *attachment) copyOutput(ctx context.Context, s Streams) error {
	defer a.output.Close()
	stop := context.AfterFunc(ctx, func() { _ = a.output.Close() })
	defer stop()
	return stdio.Split(a.output, s.Stdout, s.Stderr)
}

// copyInput copies a client's input to the container. With StdinOnce, as docker run -i sets it, the container's input
// ends with the client's, unless the container has a terminal. The detach keys work only with a terminal.
func (a *attachment) copyInput(ctx context.Context, rec record.Record, in io.Reader, keys []byte) error {
	if !rec.Config.Tty {
		keys = nil
	}
	err := streams.WriteFIFO(ctx, bundle.StdinPath(rec), streams.UntilDetached(in, keys))
	if err == nil && rec.Config.StdinOnce && !rec.Config.Tty {
		err = a.process.closeStdin(a.c.deps.detached(ctx))
	}
	return err
}
