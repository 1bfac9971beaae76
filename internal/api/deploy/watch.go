package deploy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/statustext"
)

const (
	PollInterval = 250 * time.Millisecond
	lastLines    = 10 // of a failed container's log
)

// NotReadyError is returned if a service does not start, or a job does not complete.
type NotReadyError struct {
	Text            string
	Service, TaskID string // may be empty
	log             string // further lines, or ""
}

func (e NotReadyError) Error() string { return e.Text + e.log }

// Failed reports whether an error says that a service will not serve.
func Failed(err error) bool { return errors.As(err, new(NotReadyError)) }

// indented returns the lines of a log as the end of an error.
func indented(log string) string {
	var b strings.Builder
	for line := range strings.Lines(log) {
		fmt.Fprintf(&b, "\n  | %s", strings.TrimRight(line, "\r\n"))
	}
	return b.String()
}

// Watcher follows the status of a stack's services.
type Watcher struct {
	API   client.APIClient
	Stack string // empty in a ServiceWatch

	*readiness.Tracker
	current *State   // the services at the last refresh
	skipped []string // jobs that a rollback does not run, so that no service waits for them

	leaderChecked time.Time
	Leaderless    bool
}

// NewWatcher returns a Watcher. was has the services before their change.
func NewWatcher(api client.APIClient, stack string, was *State) *Watcher {
	tasks := func(ctx context.Context, s swarm.Service, presentSpecOnly bool) ([]swarm.Task, error) {
		filters := make(client.Filters).Add("service", s.ID)
		if presentSpecOnly {
			filters.Add("_up-to-date", "true")
		}
		r, err := api.TaskList(ctx, client.TaskListOptions{Filters: filters})
		return r.Items, err
	}
	return &Watcher{API: api, Stack: stack, Tracker: readiness.NewTracker(tasks, was.Services...), current: &State{}}
}

// Refresh reads the status of all services of the stack.
func (w *Watcher) Refresh(ctx context.Context) error {
	services, err := w.API.ServiceList(ctx, client.ServiceListOptions{Filters: OfStack(w.Stack)})
	if err != nil {
		return err
	}
	byService, err := presentTasksByService(ctx, w.API, w.Stack)
	if err != nil {
		return err
	}
	w.current = &State{Services: services.Items}
	w.checkLeader(ctx)
	for _, s := range services.Items {
		st := w.Observe(s, byService[s.ID])
		// Without a leader no task can start, so that replaces any reason other than a definite failure.
		if w.Leaderless && !st.Serves() && st.GiveUpAfter != readiness.Immediately {
			st.Why, st.Reason, st.GiveUpAfter, st.FailedTask = "waits: "+ErrNoLeader.Error(), statustext.ReasonOther, MaxOutage, nil
		}
		w.Record(s.Spec.Name, st)
	}
	return nil
}

// failure returns an error if a service will not run.
func (w *Watcher) failure(ctx context.Context, name string) error {
	s := w.current.Service(name)
	if s == nil || !w.GivesUp(ctx, *s) {
		return nil
	}
	text, task := w.Explain(ctx, *s)
	err := w.WithLog(ctx, text, task)
	err.Service = name
	return err
}

// WithLog returns the error about a service that does not serve, with the end of a task's log. task may be nil.
func (w *Watcher) WithLog(ctx context.Context, text string, task *swarm.Task) NotReadyError {
	e := NotReadyError{Text: text}
	if task != nil {
		log := Tail(ctx, w.API, *task)
		if strings.Count(log, "\n") >= lastLines { // a stack trace may have pushed the cause out
			log += fmt.Sprintf("('skep service logs %.12s' shows all lines)", task.ID)
		}
		e.TaskID, e.log = task.ID, indented(log)
		// A Watcher without a stack follows a single service, which has no Compose file.
		if w.Stack != "" && task.Status.State == swarm.TaskStateComplete {
			e.log += "\nIf it is meant to end, give it the line restart: \"no\" in the Compose file."
		}
	}
	return e
}

// Tail returns the last lines of a task's log, or "" if it cannot be read.
func Tail(ctx context.Context, api client.APIClient, t swarm.Task) string {
	if t.Status.ContainerStatus == nil || t.Status.ContainerStatus.ContainerID == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	r, err := api.TaskLogs(ctx, t.ID, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: fmt.Sprint(lastLines)})
	if err != nil {
		return ""
	}
	defer r.Close()
	var out bytes.Buffer
	limited := io.LimitReader(r, 64<<10)
	if t.Spec.ContainerSpec != nil && t.Spec.ContainerSpec.TTY {
		_, _ = io.Copy(&out, limited)
	} else {
		_, _ = stdcopy.StdCopy(&out, &out, limited)
	}
	return out.String()
}

// AwaitServing waits until all services run. If changed is set, they must also keep running for a while. It calls
// show after each refresh.
func (w *Watcher) AwaitServing(ctx context.Context, names []string, changed bool, show func(*Watcher, []string)) error {
	err := poll.Until(ctx, PollInterval, func() (bool, error) {
		if err := w.Refresh(ctx); err != nil {
			return false, err
		}
		show(w, names)
		all := true
		for _, name := range names {
			if w.current.Service(name) == nil {
				return false, SupersededError(fmt.Sprintf("another client has removed service %s meanwhile", name))
			}
			if err := w.failure(ctx, name); err != nil {
				return false, err
			}
			all = all && w.Ready(name, changed)
		}
		return all, nil
	})
	return w.ExplainTimeout(ctx, names, err)
}

// ExplainTimeout replaces ErrTimeout by the reason why one of the services does not serve.
func (w *Watcher) ExplainTimeout(ctx context.Context, names []string, err error) error {
	ctx = context.WithoutCancel(ctx) // the timeout has cancelled ctx, and the explanation needs further requests
	for _, name := range names {
		if s := w.current.Service(name); errors.Is(err, ErrTimeout) && s != nil && !w.State[name].Serves() {
			text, task := w.Explain(ctx, *s)
			return w.WithLog(ctx, text, task)
		}
	}
	return err
}

// ErrTimeout is the cause with which a client ends its wait.
var ErrTimeout = errors.New("the stack does not serve in time")

// SupersededError is returned if another client has changed or removed what a deployment waits for.
type SupersededError string

func (e SupersededError) Error() string { return string(e) }

// omittedFromRecords matches what WithLog appends to an error, and the prefix that Docker's client adds.
var omittedFromRecords = regexp.MustCompile(`\n  \| .*|\nIf it is meant to end.*|Error response from daemon: `)

// Message returns the text of an error for a record, without the lines of containers' logs, which not every client may read.
func Message(err error) string {
	return sanitize.WithoutRPC(omittedFromRecords.ReplaceAllString(err.Error(), ""))
}
