package containers

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"io"
	"os"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// logWriter appends to one stream of a container's log.
type logWriter struct {
	box    *box
	stream string
}

func (w logWriter) Write(p []byte) (int, error) {
	w.box.change(func() {
		for line := range bytes.Lines(bytes.Clone(p)) {
			entry := engine.LogEntry{Time: time.Now(), Stream: w.stream, Line: line, Partial: line[len(line)-1] != '\n'}
			w.box.log = append(w.box.log, entry)
		}
	})
	return len(p), nil
}

// Logs yields the output of a container.
func (e *Engine) Logs(ctx context.Context, ref string, opts engine.LogsOptions, head func(tty bool),
	yield func(engine.LogEntry) error) error {
	b, err := e.find(ref)
	if err != nil {
		return err
	}
	next := 0
	if opts.Tail >= 0 {
		b.Mu.Lock()
		next = max(0, len(b.log)-opts.Tail)
		b.Mu.Unlock()
	}
	head(b.View().Config.Tty)
	wanted := map[string]bool{"stdout": opts.Stdout, "stderr": opts.Stderr}
	for last := false; !last && ctx.Err() == nil; {
		var entries []engine.LogEntry
		b.await(ctx, func() bool {
			entries, last = b.log[next:], !opts.Follow || b.removed || b.Rec.State.Status == container.StateExited
			return last || len(entries) > 0
		})
		next += len(entries)
		for _, l := range entries {
			if !wanted[l.Stream] || l.Time.Before(opts.Since) || !opts.Until.IsZero() && l.Time.After(opts.Until) {
				continue
			}
			if err := yield(l); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// Attach copies the output of a container until it exits.
func (e *Engine) Attach(ctx context.Context, ref string, opts engine.AttachOptions) error {
	to := map[string]io.Writer{"stdout": opts.Streams.Stdout, "stderr": opts.Streams.Stderr}
	logs := engine.LogsOptions{Stdout: to["stdout"] != nil, Stderr: to["stderr"] != nil, Follow: true}
	return e.Logs(ctx, ref, logs, func(bool) { opts.Ready() }, func(l engine.LogEntry) error {
		_, err := to[l.Stream].Write(l.Line)
		return err
	})
}

// ExecCreate prepares a command in a running container.
func (e *Engine) ExecCreate(_ context.Context, ref string, req container.ExecCreateRequest) (string, error) {
	rec, err := e.Records.FindRunning(ref)
	if err != nil {
		return "", err
	}
	id := newID()
	e.execs.Store(id, container.ExecInspectResponse{
		ID: id, ContainerID: rec.ID, OpenStdin: req.AttachStdin, OpenStdout: req.AttachStdout, OpenStderr: req.AttachStderr,
		ProcessConfig: &container.ExecProcessConfig{Tty: req.Tty, Entrypoint: req.Cmd[0], Arguments: req.Cmd[1:]},
	})
	return id, nil
}

// inputFile has the standard input of the last exec that had one. A real pipe would stop the fake clock.
const inputFile = "/tmp/stdin"

// ExecStart runs a prepared command to its end.
func (e *Engine) ExecStart(ctx context.Context, id string, _ bool, _ *[2]uint, streams engine.Streams, ready func()) error {
	x, err := e.ExecInspect(ctx, id)
	if err != nil {
		return err
	}
	b, err := e.find(x.ContainerID)
	if err != nil {
		return err
	}
	if ready != nil {
		ready()
	}
	if x.ProcessConfig.Tty && streams.Stdin != nil {
		x.ExitCode = new(b.runLines(ctx, streams))
		e.execs.Store(id, x)
		return nil
	}
	args := append([]string{x.ProcessConfig.Entrypoint}, x.ProcessConfig.Arguments...)
	if streams.Stdin != nil {
		input, err := io.ReadAll(streams.Stdin)
		if err := cmp.Or(err, os.WriteFile(b.path(inputFile, true), input, 0o600)); err != nil {
			return err
		}
	}
	x.ExitCode = new(b.run(ctx, args, cmp.Or(streams.Stdout, io.Discard), cmp.Or(streams.Stderr, io.Discard)))
	e.execs.Store(id, x)
	return nil
}

// runLines runs each line of the input as a script, and returns the last exit code. It stands for any command with a
// terminal.
func (b *box) runLines(ctx context.Context, streams engine.Streams) (code int) {
	for lines := bufio.NewScanner(streams.Stdin); lines.Scan(); {
		code = b.run(ctx, []string{"sh", "-c", lines.Text()}, streams.Stdout, streams.Stdout)
	}
	return code
}

// ExecInspect describes a command in a container.
func (e *Engine) ExecInspect(_ context.Context, id string) (container.ExecInspectResponse, error) {
	x, found := e.execs.Load(id)
	if !found {
		return container.ExecInspectResponse{}, errs.NotFoundf("No such exec instance: %s", id)
	}
	return x.(container.ExecInspectResponse), nil
}

// Freeze freezes nothing, since the fake clock stands still during a copy.
func (e *Engine) Freeze(ctx context.Context, volumes []string, limit time.Duration, do func(context.Context) error) (time.Duration, error) {
	return 0, do(ctx)
}
