// Package servicelogs streams the logs of tasks from their nodes to the manager that serves the user's
// request. It depends neither on HTTP nor on the transport between nodes: daemon provides both. It keeps no
// state.
package servicelogs

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/keptlog"
)

// Kind is the kind of stream that carries logs.
const Kind = "logs"

// Request asks a node for the log of one of its tasks, or for the kept logs of a service.
type Request struct {
	Task, Service          string
	Stdout, Stderr, Follow bool
	Tail                   int
	Since, Until           time.Time
	// Grep selects lines. If GrepTail is positive, it is the number of last matches, and Tail asks for all lines.
	Grep     string
	GrepTail int
}

func (r Request) options() engine.LogsOptions {
	return engine.LogsOptions{Stdout: r.Stdout, Stderr: r.Stderr, Follow: r.Follow, Tail: r.Tail, Since: r.Since, Until: r.Until}
}

// decodeRequest returns a request with its compiled pattern.
func decodeRequest(decode func(any) error) (req Request, pattern *regexp.Regexp, err error) {
	if err := decode(&req); err != nil {
		return req, nil, errs.Invalidf("logs: %v", err)
	}
	pattern, err = compile(req.Grep)
	return req, pattern, err
}

// entry is the wire format of an engine.LogEntry.
type entry struct {
	Time    int64 `json:"t"` // in nanoseconds since 1970
	Stderr  bool  `json:"e,omitempty"`
	Partial bool  `json:"p,omitempty"`
	// Line is the text. JSON encodes it in base64, so it may contain any bytes.
	Line  []byte            `json:"l"`
	Attrs map[string]string `json:"a,omitempty"`
	// Task and Slot are set in kept logs.
	Task string `json:"k,omitempty"`
	Slot int    `json:"s,omitempty"`
}

// Engine is the part of the engine that Serve uses.
type Engine interface {
	List(ctx context.Context, opts engine.ListOptions) ([]container.Summary, error)
	Logs(ctx context.Context, ref string, opts engine.LogsOptions, head func(tty bool), yield func(engine.LogEntry) error) error
}

// Serve returns a node's dispatch.StreamHandler for streams of Kind. If a task's container is gone and its log was not
// kept, the log is empty, which is not an error.
func Serve(e Engine, archive *keptlog.Store) func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
	return func(ctx context.Context, decode func(any) error, send func([]byte) error) error {
		req, pattern, err := decodeRequest(decode)
		if err != nil {
			return err
		}
		id, err := containerOf(ctx, e, req.Task)
		if err != nil {
			return err
		}
		read := readFunc(func(ctx context.Context, opts engine.LogsOptions, yield func(Entry) error) error {
			return e.Logs(ctx, id, opts, func(bool) {}, func(l engine.LogEntry) error { return yield(Entry{LogEntry: l}) })
		})
		if id == "" {
			l, found := archive.Find(req.Task)
			if !found {
				return nil
			}
			read = readKept(archive, l)
		}
		if req.GrepTail > 0 {
			err = search(ctx, read, pattern, req.options(), req.GrepTail, sender(send))
		} else {
			err = read.matching(pattern)(ctx, req.options(), sender(send))
		}
		if errdefs.IsNotFound(err) || ctx.Err() != nil {
			return nil
		}
		return err
	}
}

// sender returns a function that sends entries in the wire format.
func sender(send func([]byte) error) func(Entry) error {
	return func(e Entry) error {
		data, err := json.Marshal(entry{
			Time: e.Time.UnixNano(), Stderr: e.Stream == "stderr", Partial: e.Partial, Line: e.Line, Attrs: e.Attrs, Task: e.TaskID, Slot: e.Slot,
		})
		if err != nil {
			return err
		}
		return send(data)
	}
}

// containerOf returns the id of a task's container, or "".
func containerOf(ctx context.Context, e Engine, task string) (string, error) {
	if task == "" {
		return "", errs.Invalidf("logs: no task is named")
	}
	list, err := e.List(ctx, engine.ListOptions{All: true, Filters: map[string]map[string]bool{"label": {cluster.LabelTaskID + "=" + task: true}}})
	if err != nil || len(list) == 0 {
		return "", err
	}
	return list[0].ID, nil
}

// decode reads what Serve sent.
func decode(data []byte) (Entry, error) {
	var e entry
	if err := json.Unmarshal(data, &e); err != nil {
		return Entry{}, fmt.Errorf("logs: a node's answer: %w", err)
	}
	stream := "stdout"
	if e.Stderr {
		stream = "stderr"
	}
	l := engine.LogEntry{Time: time.Unix(0, e.Time).UTC(), Stream: stream, Line: e.Line, Partial: e.Partial, Attrs: e.Attrs}
	return Entry{LogEntry: l, TaskID: e.Task, Slot: e.Slot}, nil
}
