package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/english"
	"github.com/skep-dev/skep/internal/client/hosts"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// steadyTime is how long tasks and containers must run to count as serving. Without a health check, one that is about
// to crash is also shown as running.
const steadyTime = 5 * time.Second

// restartDelay is how long a container must be down before its first restart. A unit may be about to replace it.
const restartDelay = 2 * time.Second

// explainAfter is how long a watch waits before it says for what.
const explainAfter = 30 * time.Second

// watch finds out whether an engine serves all that Docker has served. It restarts containers that fail, since they
// may have started before something that they need.
type watch struct {
	*inventory
	nodes   []*node // whose containers count
	engine  func(*node) *client.Client
	manager *client.Client // nil if services do not count
	say     func(format string, args ...any)

	firstSeen map[string]time.Time // by task, by start of a unit, and by start or exit of a container
	newest    time.Time            // the latest firstSeen among those that the last check has found steady
	restarts  map[string]int       // by container
}

// await waits until everything serves, and returns since when it does.
func (w *watch) await(ctx context.Context, timeout time.Duration) (time.Time, error) {
	w.firstSeen, w.restarts = map[string]time.Time{}, map[string]int{}
	began, explained := time.Now(), false
	err := hosts.Await(ctx, timeout, func(ctx context.Context) error {
		w.newest = time.Time{}
		err := w.checkServices(ctx)
		for _, n := range w.nodes {
			err = errors.Join(err, about("node", n.Name, errors.Join(w.checkContainers(ctx, n), w.checkUnits(ctx, n))))
		}
		if err != nil && !explained && time.Since(began) >= explainAfter {
			explained = true
			w.say("Still waiting, for up to %v in all:\n%v", timeout, err)
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("not everything serves after %v:\n%w", timeout, errors.Join(err, w.causes(ctx)))
	}
	return cmp.Or(w.newest, time.Now()), err
}

// causes returns the problems of the swarm that no other problem explains.
func (w *watch) causes(ctx context.Context) (all error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var problems []skepapi.ProblemStatus
	if w.manager == nil || rawapi.GetJSON(ctx, w.manager, "/skep/problems", &problems) != nil {
		return nil
	}
	for _, p := range problems {
		if p.Cause == "" && p.Severity != skepapi.SeverityNote {
			all = errors.Join(all, errors.New(sanitize.Line(p.Warning)))
		}
	}
	return all
}

// isSteady records that something runs, and reports whether it has for long enough.
func (w *watch) isSteady(id string) bool {
	seen := cmp.Or(w.firstSeen[id], time.Now())
	w.firstSeen[id] = seen
	steady := time.Since(seen) >= steadyTime
	if steady && seen.After(w.newest) {
		w.newest = seen
	}
	return steady
}

func (w *watch) checkServices(ctx context.Context) error {
	if w.manager == nil {
		return nil
	}
	services, errServices := w.manager.ServiceList(ctx, client.ServiceListOptions{})
	tasks, err := w.manager.TaskList(ctx, client.TaskListOptions{})
	if err = cmp.Or(errServices, err); err != nil {
		return err
	}
	slices.SortFunc(tasks.Items, func(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) })
	alive, err := w.runningTasks(ctx)
	if err != nil {
		return err
	}
	ids := map[string]string{}
	for _, s := range services.Items {
		ids[s.Spec.Name] = s.ID
	}
	for _, s := range w.Services {
		// Only replicas that served in Docker count, and only those on nodes that are present.
		wanted := len(only(s.Replicas, func(p replica) bool { n := w.node(p.Node); return p.Serves && n != nil && n.host != nil }))
		running, reason := 0, "they are starting"
		for _, t := range only(tasks.Items, func(t swarm.Task) bool { return t.ServiceID == ids[s.Spec.Name] }) {
			if t.DesiredState == swarm.TaskStateRunning && t.Status.State == swarm.TaskStateRunning && alive[t.ID] && w.isSteady(t.ID) {
				running++
			}
			reason = cmp.Or(t.Status.Err, reason)
		}
		if running < wanted {
			err = errors.Join(err, fmt.Errorf("service %s: %d of %d tasks run: %s", s.Spec.Name, running, wanted, reason))
		}
	}
	return err
}

// runningTasks returns the tasks whose containers run. It asks the nodes, because a restarted manager shows earlier
// tasks as running until their nodes report.
func (w *watch) runningTasks(ctx context.Context) (map[string]bool, error) {
	alive := map[string]bool{}
	for _, n := range only(w.Nodes, func(n *node) bool { return n.host != nil }) {
		list, err := w.engine(n).ContainerList(ctx, client.ContainerListOptions{})
		if err != nil {
			return nil, about("node", n.Name, err)
		}
		for _, c := range list.Items {
			alive[c.Labels[cluster.LabelTaskID]] = true
		}
	}
	return alive, nil
}

func (w *watch) checkContainers(ctx context.Context, n *node) (failed error) {
	for _, before := range n.runningContainers() {
		if before.State.Restarting || slices.Contains(n.unstarted, before.ID) {
			continue
		}
		got, err := w.engine(n).ContainerInspect(ctx, nameOf(before), client.ContainerInspectOptions{})
		switch state := got.Container.State; {
		case err != nil:
		case state == nil:
			err = errors.New("it has no state")
		case !state.Running || state.Restarting:
			err = fmt.Errorf("it is %s, with exit code %d %s", state.Status, state.ExitCode, state.Error)
			err = errors.Join(err, w.restart(ctx, n, got.Container))
		case isHealthy(before.State) && state.Health != nil && !isHealthy(state):
			err = fmt.Errorf("it is %s", state.Health.Status)
		case !w.isSteady(got.Container.ID + state.StartedAt):
			err = fmt.Errorf("it has just started, after %s", english.Count(got.Container.RestartCount+w.restarts[got.Container.ID], "restart"))
		}
		failed = errors.Join(failed, about("container", nameOf(before), err))
	}
	return failed
}

// restart starts a container that failed, after a delay that doubles each time.
func (w *watch) restart(ctx context.Context, n *node, c container.InspectResponse) error {
	exit := c.ID + " exit " + c.State.FinishedAt
	w.firstSeen[exit] = cmp.Or(w.firstSeen[exit], time.Now())
	if c.State.Status != container.StateExited || c.State.ExitCode == 0 || time.Since(w.firstSeen[exit]) < restartDelay<<w.restarts[c.ID] {
		return nil
	}
	w.restarts[c.ID]++
	_, err := w.engine(n).ContainerStart(ctx, c.ID, client.ContainerStartOptions{})
	return err
}

func (w *watch) checkUnits(ctx context.Context, n *node) error {
	if len(n.systemd.started) == 0 {
		return nil
	}
	output, err := n.step(ctx, append([]string{"units"}, n.systemd.started...)...)
	for _, u := range parseUnits(output["unit"]) {
		state := u["ActiveState"]
		if state == "inactive" && u["TriggeredBy"] != "" { // a timer or socket starts it when it is needed
			continue
		}
		if state == "active" {
			if w.isSteady(n.Name + u.name() + u["InvocationID"]) {
				continue
			}
			state = "starting"
		}
		err = errors.Join(err, fmt.Errorf("unit %s is %s: see `journalctl -u %[1]s`", u.name(), state))
	}
	return err
}
