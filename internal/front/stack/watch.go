package stack

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/front/stack/compose"
)

const (
	pollInterval = 250 * time.Millisecond
	steadyTime   = 2 * time.Second // how long changed services must run before the deployment succeeds
	lastLines    = 10              // of a failed container's log
)

// ExitNotServing is the exit code of a deployment that was applied, but whose services do not run.
const ExitNotServing = 2

// notReadyError is returned if a service does not start, or a job does not complete.
type notReadyError struct {
	service string
	serviceStatus
	log string
	old int // tasks of earlier specs that still run
}

func (e notReadyError) Error() string {
	var head string
	switch {
	case e.RolledBack:
		head = fmt.Sprintf("the update of service %s %s", e.service, e.Why)
		if e.FailedTask == nil {
			return head
		}
		e.Why = "has ended: " + reason(*e.FailedTask)
	case cluster.HookFailed(e.Why):
		return fmt.Sprintf("the update of service %s has stopped: %s", e.service, e.Why)
	case e.Job:
		head = fmt.Sprintf("job %s is not done: %d of %d tasks completed", e.service, e.Serving, e.Wanted)
	case e.Serving >= e.Wanted || cluster.HookWaits(strings.TrimPrefix(e.Why, "is ")): // the old tasks run
		head = fmt.Sprintf("the update of service %s is not complete", e.service)
	case e.old > 0:
		head = fmt.Sprintf("the update of service %s is not complete: %d of %d new tasks run, and %d of the previous version",
			e.service, e.Serving, e.Wanted, e.old)
	default:
		head = fmt.Sprintf("service %s does not serve: %d of %d tasks run", e.service, e.Serving, e.Wanted)
	}
	if e.Why == "" {
		return head
	}
	return head + "\n" + taskLine(e.service, *cmp.Or(e.FailedTask, &swarm.Task{}), e.Why) + indented(e.log)
}

// Failed reports whether an error says that a service will not serve.
func Failed(err error) bool { return errors.As(err, new(notReadyError)) }

func taskLine(service string, t swarm.Task, text string) string {
	if t.Slot == 0 {
		return service + " " + text
	}
	return fmt.Sprintf("%s.%d %s", service, t.Slot, text)
}

// indented returns the lines of a log as the end of an error.
func indented(log string) string {
	var b strings.Builder
	for line := range strings.Lines(log) {
		fmt.Fprintf(&b, "\n  | %s", strings.TrimRight(line, "\r\n"))
	}
	return b.String()
}

// watcher follows the status of a stack's services.
type watcher struct {
	api   client.APIClient
	stack string

	failed   map[string]bool          // failed tasks, by id
	failures map[string]map[place]int // number of failed tasks, by service
	state    map[string]serviceStatus
	since    map[string]time.Time // when a service's status has last changed
	was      *State               // before the deployment
	current  *State               // the services at the last refresh

	leaderChecked time.Time
	leaderless    bool
}

func newWatcher(api client.APIClient, stack string, was *State) *watcher {
	return &watcher{api: api, stack: stack, was: was, failed: map[string]bool{}, failures: map[string]map[place]int{}, state: map[string]serviceStatus{}, since: map[string]time.Time{}}
}

// withoutOldRollback removes the status of a rollback that began before the deployment. If that rollback has paused,
// it counts as a paused update.
func (w *watcher) withoutOldRollback(s swarm.Service) swarm.Service {
	u, old := s.UpdateStatus, serviceNamed(w.was, s.Spec.Name)
	if !isRollback(u) || old == nil {
		return s
	}
	was := old.UpdateStatus
	same := isRollback(was) && was.StartedAt != nil && u.StartedAt != nil && was.StartedAt.Equal(*u.StartedAt)
	// The status of a hook may have hidden an earlier rollback when the deployment began.
	hidden := u.CompletedAt != nil && u.CompletedAt.Before(old.UpdatedAt)
	switch {
	case same && u.State == swarm.UpdateStateRollbackPaused:
		s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, Message: u.Message}
	case same || hidden:
		s.UpdateStatus = nil
	}
	return s
}

func isRollback(u *swarm.UpdateStatus) bool {
	return u != nil && strings.HasPrefix(string(u.State), "rollback")
}

// refresh reads the status of all services of the stack.
func (w *watcher) refresh(ctx context.Context) error {
	services, err := w.api.ServiceList(ctx, client.ServiceListOptions{Filters: ofStack(w.stack)})
	if err != nil {
		return err
	}
	tasks, err := w.api.TaskList(ctx, client.TaskListOptions{Filters: ofStack(w.stack).Add("_up-to-date", "true")})
	if err != nil {
		return err
	}
	byService := map[string][]swarm.Task{}
	for _, t := range tasks.Items {
		byService[t.ServiceID] = append(byService[t.ServiceID], t)
	}
	w.current = &State{Services: services.Items}
	w.checkLeader(ctx)
	for _, s := range services.Items {
		st := w.status(s, byService[s.ID])
		if w.leaderless && !st.serves() && st.GiveUpAfter != immediately {
			st.Why, st.GiveUpAfter, st.FailedTask = "waits: "+ErrNoLeader.Error(), maxOutage, nil
		}
		w.record(s.Spec.Name, st)
	}
	return nil
}

// status returns the status of a service. tasks are those of its present spec.
func (w *watcher) status(s swarm.Service, tasks []swarm.Task) serviceStatus {
	w.count(s, tasks)
	return statusOf(w.withoutOldRollback(s), tasks, w.failures[s.ID])
}

// record stores the status of a service, and the time if it has changed.
func (w *watcher) record(name string, st serviceStatus) {
	old := w.state[name]
	if w.since[name].IsZero() || st.Serving != old.Serving || st.Wanted != old.Wanted || st.Started != old.Started ||
		st.Why != old.Why || st.Failures != old.Failures {
		w.since[name] = time.Now()
	}
	w.state[name] = st
}

// onProbation reports whether the tasks of a service have yet to show that they keep running.
func (w *watcher) onProbation(name string) bool {
	return time.Since(w.since[name]) < w.state[name].Probation
}

// count adds new failures to w.failures, which outlasts the tasks that the swarm deletes. Tasks that had failed
// before the deployment do not count: the deployment may have fixed the cause.
func (w *watcher) count(s swarm.Service, tasks []swarm.Task) {
	counts := w.failures[s.ID]
	predateDeploy := counts == nil && serviceNamed(w.was, s.Spec.Name) != nil
	if counts == nil {
		counts = map[place]int{}
		w.failures[s.ID] = counts
	}
	for _, t := range tasks {
		if !endedUnexpectedly(s, t) || w.failed[t.ID] {
			continue
		}
		w.failed[t.ID] = true
		if !predateDeploy {
			counts[placeOf(t)]++
		}
	}
}

// failure returns an error if a service will not run: its status has not changed for GiveUpAfter. For a task that
// waits for a node, the limit grows by the stop grace period of tasks that are still stopping.
func (w *watcher) failure(ctx context.Context, name string) error {
	st := w.state[name]
	if st.serves() || st.GiveUpAfter == 0 || st.GiveUpAfter != immediately && time.Since(w.since[name]) < st.GiveUpAfter {
		return nil
	}
	if s := serviceNamed(w.current, name); s != nil && st.GiveUpAfter == pendingTimeout {
		for _, t := range w.allTasks(ctx, *s) { // a task that stops may have the room that the new one needs
			if c := t.Spec.ContainerSpec; !wanted(t) && !ended(t) && c != nil && c.StopGracePeriod != nil &&
				time.Since(w.since[name])-pendingTimeout < *c.StopGracePeriod {
				return nil
			}
		}
	}
	return w.notReady(ctx, name)
}

func (w *watcher) notReady(ctx context.Context, name string) error {
	e := notReadyError{service: name, serviceStatus: w.state[name]}
	if s := serviceNamed(w.current, name); e.RolledBack && s != nil {
		e.FailedTask = w.lastFailed(ctx, *s)
	} else if s != nil {
		e.old = w.oldRunning(ctx, *s)
	}
	if e.FailedTask != nil {
		e.log = Tail(ctx, w.api, *e.FailedTask)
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

// awaitDependencies waits for the services that a service depends on.
func (w *watcher) awaitDependencies(ctx context.Context, s *compose.Service, progress *progress) error {
	for _, a := range s.After {
		name := compose.Scoped(w.stack, a.Service)
		err := poll(ctx, pollInterval, func() (bool, error) {
			if err := w.refresh(ctx); err != nil {
				return false, err
			}
			progress.show(w, []string{name})
			st := w.state[name]
			if a.Completed {
				return st.serves() && st.Wanted > 0, w.failure(ctx, name)
			}
			if !a.Healthy && st.Started >= st.Wanted && st.Wanted > 0 {
				return true, nil
			}
			// Without a health check, a service counts as healthy if it keeps running for a while.
			if st.serves() && !w.onProbation(name) && (hasHealthCheck(serviceNamed(w.current, name)) || time.Since(w.since[name]) >= steadyTime) {
				return true, nil
			}
			return false, w.failure(ctx, name)
		})
		if errors.As(err, new(notReadyError)) {
			if a.Optional {
				continue
			}
			return fmt.Errorf("service %s waits for %s (depends_on): %w", s.Spec.Name, a.Service, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func hasHealthCheck(s *swarm.Service) bool {
	if s == nil || s.Spec.TaskTemplate.ContainerSpec == nil {
		return false
	}
	h := s.Spec.TaskTemplate.ContainerSpec.Healthcheck
	return h != nil && len(h.Test) > 0 && h.Test[0] != "NONE"
}

// awaitServing waits until all services run. After a change they must keep running for a while,
// because some programs exit as soon as they have read their settings.
func (w *watcher) awaitServing(ctx context.Context, names []string, changed bool, progress *progress) error {
	err := poll(ctx, pollInterval, func() (bool, error) {
		if err := w.refresh(ctx); err != nil {
			return false, err
		}
		progress.show(w, names)
		all := true
		for _, name := range names {
			if serviceNamed(w.current, name) == nil {
				return false, supersededError{fmt.Errorf("another client has removed service %s meanwhile", name)}
			}
			if err := w.failure(ctx, name); err != nil {
				return false, err
			}
			all = all && w.state[name].serves() && !w.onProbation(name) && (!changed || time.Since(w.since[name]) >= steadyTime)
		}
		return all, nil
	})
	if errors.Is(err, errTimeout) {
		for _, name := range names {
			if !w.state[name].serves() {
				return w.notReady(context.WithoutCancel(ctx), name)
			}
		}
	}
	return err
}

var errTimeout = errors.New("the stack does not serve in time")

// notServing adds the exit code to an error about services that do not run.
func notServing(err error) error {
	if Failed(err) || errors.As(err, new(supersededError)) || errors.Is(err, errTimeout) {
		return dockercli.StatusError{StatusCode: ExitNotServing, Status: err.Error()}
	}
	return err
}
