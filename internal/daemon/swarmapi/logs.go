package swarmapi

import (
	"context"
	"strings"

	"github.com/skep-dev/skep/internal/apiserver/servicelogs"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// taskLogs reads logs of tasks while node is a manager.
type taskLogs struct{ node *membership.Node }

func (t taskLogs) reader(c *control.API) *servicelogs.Reader {
	return &servicelogs.Reader{Nodes: opener(t), Control: servicelogs.Control{
		Service: c.Services.Get, Task: c.Tasks.Get, Tasks: c.Tasks.List, Steps: c.Tasks.Steps, Nodes: c.Nodes.List,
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
	var lines []string
	opts := servicelogs.Options{LogsOptions: engine.LogsOptions{Stdout: true, Stderr: true, Tail: 10}}
	_ = taskLogs{node}.Logs(ctx, "", task, opts, func(bool) {}, func(e servicelogs.Entry) error { // the lines that have arrived are better than none
		line := sanitize.Line(string(e.Line[:min(len(e.Line), 300)]))
		if len(lines) < opts.Tail {
			lines = append(lines, "  | "+strings.TrimRight(line, " "))
		}
		return nil
	})
	return strings.Join(lines, "\n")
}

func (t taskLogs) Trace(ctx context.Context, task string) ([]cluster.Step, error, error) {
	c, err := awaitManager(t.node)
	if err != nil {
		return nil, nil, err
	}
	r := t.reader(c)
	return r.Trace(ctx, task)
}
