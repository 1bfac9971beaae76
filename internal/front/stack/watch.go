package stack

import (
	"bytes"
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
	lookEvery = 250 * time.Millisecond
	steady    = 2 * time.Second // how long changed services must run before the deployment succeeds
	lastLines = 10              // of a failed container's log
)

// ExitNotServing is the exit code of a deployment that was applied, but whose services do not run.
const ExitNotServing = 2

// notReadyError is returned if a service does not start, or a job does not complete.
type notReadyError struct {
	service string
	serviceStatus
	log string
}

func (e notReadyError) Error() string {
	if cluster.HookFailed(e.Why) {
		return fmt.Sprintf("the update of service %s has stopped: %s", e.service, e.Why)
	}
	var b strings.Builder
	if e.Job {
		fmt.Fprintf(&b, "job %s is not done: %d of %d tasks completed", e.service, e.Serving, e.Wanted)
	} else {
		fmt.Fprintf(&b, "service %s does not serve: %d of %d tasks run", e.service, e.Serving, e.Wanted)
	}
	if e.FailedTask != nil {
		who := e.service
		if e.FailedTask.Slot != 0 {
			who += fmt.Sprintf(".%d", e.FailedTask.Slot)
		}
		fmt.Fprintf(&b, "\n%s %s", who, e.Why)
	} else if e.Why != "" {
		fmt.Fprintf(&b, "\n%s %s", e.service, e.Why)
	}
	for line := range strings.Lines(e.log) {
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
	changed  time.Time            // when any status has last changed
	was      *State               // before the deployment
	now      *State               // the services at the last refresh
}

func newWatcher(api client.APIClient, stack string, was *State) *watcher {
	return &watcher{api: api, stack: stack, was: was, failed: map[string]bool{}, failures: map[string]map[place]int{}, state: map[string]serviceStatus{}, since: map[string]time.Time{}}
}

// withoutOldRollback removes the status of a rollback that was completed before the deployment.
func (w *watcher) withoutOldRollback(s swarm.Service) swarm.Service {
	if old := serviceNamed(w.was, s.Spec.Name); s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStateRollbackCompleted &&
		old != nil && old.UpdateStatus != nil && old.UpdateStatus.State == s.UpdateStatus.State && old.Version == s.Version {
		s.UpdateStatus = nil
	}
	return s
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
	for _, s := range services.Items {
		w.count(s, byService[s.ID])
	}
	w.now = &State{Services: services.Items}
	now := time.Now()
	for _, s := range services.Items {
		st, old := statusOf(w.withoutOldRollback(s), byService[s.ID], w.failures[s.ID]), w.state[s.Spec.Name]
		if w.since[s.Spec.Name].IsZero() || st.Serving != old.Serving || st.Wanted != old.Wanted || st.Started != old.Started || st.Why != old.Why || st.Failures != old.Failures {
			w.since[s.Spec.Name], w.changed = now, now
		}
		w.state[s.Spec.Name] = st
	}
	return nil
}

// count updates the number of failures, because the swarm deletes old tasks. Tasks that had failed
// before the deployment do not count: the deployment may have fixed the cause.
func (w *watcher) count(s swarm.Service, tasks []swarm.Task) {
	counts := w.failures[s.ID]
	before := counts == nil && serviceNamed(w.was, s.Spec.Name) != nil
	if counts == nil {
		counts = map[place]int{}
		w.failures[s.ID] = counts
	}
	for _, t := range tasks {
		if !broke(s, t) || w.failed[t.ID] {
			continue
		}
		w.failed[t.ID] = true
		if !before {
			counts[placeOf(t)]++
		}
	}
}

// failure returns an error if a service will not run.
func (w *watcher) failure(ctx context.Context, name string) error {
	st := w.state[name]
	if st.serves() || st.GiveUpAfter == 0 || time.Since(w.since[name]) < st.GiveUpAfter {
		return nil
	}
	return w.notReady(ctx, name)
}

func (w *watcher) notReady(ctx context.Context, name string) error {
	e := notReadyError{service: name, serviceStatus: w.state[name]}
	if t := e.FailedTask; t != nil && t.Status.ContainerStatus != nil && t.Status.ContainerStatus.ContainerID != "" {
		e.log = w.tail(ctx, *t)
	}
	return e
}

// tail returns the last lines of a task's log, or "" if it cannot be read.
func (w *watcher) tail(ctx context.Context, t swarm.Task) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	r, err := w.api.TaskLogs(ctx, t.ID, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: fmt.Sprint(lastLines)})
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
		err := poll(ctx, lookEvery, func() (bool, error) {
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
			if st.serves() && (checked(serviceNamed(w.now, name)) || time.Since(w.since[name]) >= steady) {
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

func checked(s *swarm.Service) bool {
	if s == nil || s.Spec.TaskTemplate.ContainerSpec == nil {
		return false
	}
	h := s.Spec.TaskTemplate.ContainerSpec.Healthcheck
	return h != nil && len(h.Test) > 0 && h.Test[0] != "NONE"
}

// awaitServing waits until all services run. After a change they must keep running for a while,
// because some programs exit as soon as they have read their settings.
func (w *watcher) awaitServing(ctx context.Context, names []string, changed bool, progress *progress) error {
	err := poll(ctx, lookEvery, func() (bool, error) {
		if err := w.refresh(ctx); err != nil {
			return false, err
		}
		progress.show(w, names)
		all := true
		for _, name := range names {
			if err := w.failure(ctx, name); err != nil {
				return false, err
			}
			all = all && w.state[name].serves() && !w.since[name].IsZero()
		}
		return all && (!changed || time.Since(w.changed) >= steady), nil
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
	if errors.As(err, new(notReadyError)) || errors.Is(err, errTimeout) {
		return dockercli.StatusError{StatusCode: ExitNotServing, Status: err.Error()}
	}
	return err
}
