package swarmapi

import (
	"context"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/alerts/timeline"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// taskLogs reads logs of tasks while node is a manager.
type taskLogs struct{ node *membership.Node }

func (t taskLogs) reader(c *control.API) *servicelogs.Reader {
	return &servicelogs.Reader{Nodes: opener(t), Control: servicelogs.Control{
		Service: c.Services.Get, Task: c.Tasks.Get, Tasks: c.Tasks.List, Steps: c.Tasks.Steps, Nodes: c.Nodes.List,
		Removals: func() []cluster.Happening { return timeline.Removals(c.Store.View()) },
	}}
}

func (t taskLogs) Logs(ctx context.Context, service, task string, opts servicelogs.Options, head func(tty bool), yield func(servicelogs.Entry) error) error {
	c, err := awaitManager(t.node)
	if err != nil {
		return err
	}
	r := t.reader(c)
	return r.Logs(ctx, service, task, opts, head, yield)
}

// Tail returns the last lines of a task's log, for hooks.Tail. Each line begins with "  | ".
func Tail(ctx context.Context, node *membership.Node, task string) string {
	lines := sanitize.EndOfLog(Lines(ctx, node, task, sanitize.CrashLines, time.Time{}))
	for i := range lines {
		lines[i] = "  | " + lines[i]
	}
	return strings.Join(lines, "\n")
}

// Lines returns those of the last n lines of a task's log that are not older than since. It cuts long ones.
func Lines(ctx context.Context, node *membership.Node, task string, n int, since time.Time) (lines []string) {
	opts := servicelogs.Options{LogsOptions: engine.LogsOptions{Stdout: true, Stderr: true, Tail: n, Since: since}}
	const noService, maxLineBytes = "", 300
	ignoreTTY := func(bool) {}
	// After an error, the lines that have arrived are better than none.
	_ = taskLogs{node}.Logs(ctx, noService, task, opts, ignoreTTY, func(e servicelogs.Entry) error {
		if len(lines) < n {
			lines = append(lines, strings.TrimRight(sanitize.Line(string(e.Line[:min(len(e.Line), maxLineBytes)])), " "))
		}
		return nil
	})
	return lines
}

// Trace returns the history of a task. If the steps of the task's node are unavailable, missing says why.
func (t taskLogs) Trace(ctx context.Context, task string) (steps []skepapi.Step, missing, err error) {
	c, err := awaitManager(t.node)
	if err != nil {
		return nil, nil, err
	}
	r := t.reader(c)
	return r.Trace(ctx, task)
}
