package engine

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

var errNoReading = errs.NotImplementedf("configured logging driver does not support reading")

// keepsLog reports whether a container's output is kept in files on this host.
func keepsLog(rec record.Record) bool {
	_, keeps := spec.KeepsLog(rec.HostConfig.LogConfig)
	return keeps
}

// Logs calls yield for each entry of a container's log until there is no more, yield returns an
// error, or ctx ends. Before the first entry it calls head with whether the container has a
// terminal. With Follow, it returns when the container's exit is on record.
func (e *Engine) Logs(ctx context.Context, ref string, opts LogsOptions, head func(tty bool), yield func(LogEntry) error) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return c.readLog(ctx, opts, head, yield)
}

func (c *Container) readLog(ctx context.Context, opts LogsOptions, head func(tty bool), yield func(LogEntry) error) error {
	c.Mu.Lock()
	rec, exits := c.Rec, c.exits
	c.Mu.Unlock()
	if !keepsLog(rec) {
		return errNoReading
	}
	if head != nil {
		head(rec.Config.Tty)
	}
	follow := opts.Follow && rec.State.Running()
	var wakes *stdio.Conn
	if follow {
		// It connects before the first read, so that no line is missed. If that fails, the
		// container is about to exit and its log is complete.
		var err error
		if wakes, err = stdio.Watch(ctx, c.deps.bundles.Output(rec).Socket); err == nil {
			defer wakes.Close()
			stop := context.AfterFunc(ctx, func() { _ = wakes.Close() })
			defer stop()
		}
	}
	err := readFiles(ctx, c.deps.records.LogPath(c.ID), wakes, opts, yield)
	if errors.Is(err, errPastUntil) {
		return nil
	}
	if err == nil && follow {
		<-c.exitAfter(ctx, exits) // the client may then ask for the exit code
	}
	return err
}

// ReadLogFiles calls yield for each entry of a log whose container is gone.
func ReadLogFiles(ctx context.Context, path string, opts LogsOptions, yield func(LogEntry) error) error {
	if err := readFiles(ctx, path, nil, opts, yield); !errors.Is(err, errPastUntil) {
		return err
	}
	return nil
}

// readFiles yields the entries of the log at path. If wakes is not nil, it follows the log: wakes tells it of new
// entries.
func readFiles(ctx context.Context, path string, wakes *stdio.Conn, opts LogsOptions, yield func(LogEntry) error) error {
	log, err := stdio.OpenReader(path, opts.Tail)
	if err != nil {
		return err
	}
	defer log.Close()
	return followLog(ctx, log, wakes, opts, yield)
}

// replayLog writes the log up to a time to an attached client.
func (c *Container) replayLog(ctx context.Context, s Streams, until time.Time) error {
	opts := LogsOptions{Stdout: s.Stdout != nil, Stderr: s.Stderr != nil || s.Stdout != nil, Tail: -1, Until: until}
	return c.readLog(ctx, opts, nil, func(entry LogEntry) error {
		w := s.Stdout
		if entry.Stream == "stderr" {
			w = s.Stderr
		}
		if w == nil {
			return nil
		}
		_, err := w.Write(entry.Line)
		return err
	})
}

// followLog yields the entries of the log, and after each wake those that were added.
func followLog(ctx context.Context, log *stdio.Reader, wakes *stdio.Conn, opts LogsOptions, yield func(LogEntry) error) error {
	for {
		err := yieldEntries(ctx, log, opts, yield)
		if err != nil || wakes == nil || ctx.Err() != nil {
			return err
		}
		if wakes.Wake() != nil {
			wakes = nil // the output has ended: read the rest
		}
	}
}

// errPastUntil ends the reading of a log at the first entry after LogsOptions.Until.
var errPastUntil = errors.New("past until")

// yieldEntries yields the entries that the log has now.
func yieldEntries(ctx context.Context, log *stdio.Reader, opts LogsOptions, yield func(LogEntry) error) error {
	for ctx.Err() == nil {
		entry, err := log.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if !opts.Until.IsZero() && entry.Time.After(opts.Until) {
			return errPastUntil
		}
		if entry.Time.Before(opts.Since) || entry.Stream == "stdout" && !opts.Stdout || entry.Stream == "stderr" && !opts.Stderr {
			continue
		}
		out := LogEntry{Time: entry.Time, Stream: entry.Stream, Line: []byte(entry.Text), Partial: !strings.HasSuffix(entry.Text, "\n"), Attrs: entry.Attrs}
		if err := yield(out); err != nil {
			return err
		}
	}
	return nil
}
