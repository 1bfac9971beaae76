package dashboard

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// maxRows is the number of tasks, containers or images that a page lists.
const maxRows = 500

func showTasks(ctx context.Context, v *visit) (*view, error) {
	all, err := v.tasksOf(ctx, "desired-state", "running")
	if err != nil {
		return nil, err
	}
	query := v.FormValue("q")
	rows := slices.DeleteFunc(slices.Clone(all), func(t taskRow) bool { return !matches(query, t.Name, t.Node, t.Word, t.Why, t.Image, t.ID) })
	found := len(rows)
	return &view{
		Title: "Tasks", Section: "tasks", Template: "tasks",
		Data:   map[string]any{"Rows": rows[:min(found, maxRows)], "Total": len(all), "Found": found, "Query": query},
		Search: search{Action: Path + "tasks", Label: "Filter tasks", Value: query, Live: true},
	}, nil
}

// taskView is the page of a task. Its tabs share it.
type taskView struct {
	taskRow
	Tab       string
	Addresses []netip.Prefix
	Created   time.Time
	ExitCode  int
	Ended     bool
	Steps     []traceStep
	Missing   string // why the steps on the node are not known
}

// traceStep is a step in the history of a task.
type traceStep struct {
	At   time.Time
	Took time.Duration
	What string
	Node bool
}

// Length returns how long the step took.
func (s traceStep) Length() string {
	if s.Took < time.Millisecond {
		return ""
	}
	return s.Took.Round(time.Millisecond).String()
}

func taskTab(tab string) page {
	return func(ctx context.Context, v *visit) (*view, error) {
		t, err := cached(ctx, v.source, "task "+v.PathValue("id"), func(ctx context.Context) (swarm.Task, error) {
			r, err := v.API.TaskInspect(ctx, v.PathValue("id"), client.TaskInspectOptions{})
			return r.Task, err
		})
		if err != nil {
			return nil, err
		}
		n, err := v.names(ctx)
		if err != nil {
			return nil, err
		}
		shown := &taskView{taskRow: n.task(t), Tab: tab, Created: t.CreatedAt}
		shown.Usage = v.usageNow(ctx).task(t.ID)
		if c := t.Status.ContainerStatus; c != nil {
			shown.ExitCode, shown.Ended = c.ExitCode, t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateComplete
		}
		for _, a := range t.NetworksAttachments {
			shown.Addresses = append(shown.Addresses, a.Addresses...)
		}
		if tab == "" {
			shown.trace(ctx, v)
		}
		return &view{Title: shown.Name, Section: "tasks", Template: "task", Data: shown, Search: everything}, nil
	}
}

// trace fills in the steps of the task. It ignores errors, since other engines than skep lack the route.
func (t *taskView) trace(ctx context.Context, v *visit) {
	type answer struct {
		Steps   []traceStep
		Missing string
	}
	// The key has the task's state (Word), so that a new state reads the steps again.
	got, err := cached(ctx, v.source, "trace "+t.ID+t.Word, func(ctx context.Context) (a answer, err error) {
		return a, v.get(ctx, "/tasks/"+url.PathEscape(t.ID)+"/trace", nil, &a)
	})
	if err == nil {
		t.Steps, t.Missing = got.Steps, strings.TrimSpace(got.Missing)
	}
}
