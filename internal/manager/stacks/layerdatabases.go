package stacks

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	// searchTimeout is how long a submission waits for nodes to search its containers. One that takes longer still keeps a
	// container whose database it finds at the end.
	searchTimeout = 3 * time.Second
	// maxEnded is how many ended containers of a service a node keeps for their databases: those that have run longest.
	maxEnded = 3
)

var (
	validContainer = regexp.MustCompile(`^[0-9a-f]{64}$`)
	validKind      = regexp.MustCompile(`^[\w ]{1,32}$`)
)

// layerDatabases keeps cluster.Node.Databases.
type layerDatabases struct {
	calls   *calls.Table
	askNode func(ctx context.Context, nodeID, kind string, req any) ([]byte, error)
}

// refresh has the nodes search the containers and volumes of a stack, so that the store has a database that is only
// seconds old. It returns a warning for each node that has not done that.
func (k layerDatabases) refresh(ctx context.Context, stack string, rights *cluster.ClientRights) (warnings []string) {
	if k.askNode == nil {
		return nil
	}

	v, tasks := k.calls.Store.View(), map[*cluster.Node][]string{}
	for _, s := range store.OwnServices(v, stack, rights) {
		for _, t := range v.TasksOf(s.ID) {
			n := v.Node(t.NodeID)
			matters := n.Up() || n != nil && t.Active()
			if t.Status.ContainerID != "" && matters {
				tasks[n] = append(tasks[n], t.ID)
			}
		}
	}

	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	var mu sync.Mutex // guards warnings
	var asking sync.WaitGroup
	for n, ids := range tasks {
		asking.Go(func() {
			if _, err := k.askNode(ctx, n.ID, nodeapi.KindDatabases, nodeapi.DatabaseQuery{Tasks: ids}); err == nil {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			warnings = append(warnings, "node "+n.Hostname()+" has not said whether the stack has a new database "+
				"outside of its volumes. If it finds one, it keeps that container: see 'skep status'")
		})
	}
	asking.Wait()
	slices.Sort(warnings)

	return warnings
}

// report stores the databases of a node, and returns its orders. Package dispatch calls it on the leader.
func (k layerDatabases) report(ctx context.Context, r nodeapi.DatabaseReport) (orders []nodeapi.DatabaseOrder, _ error) {
	err := k.calls.Upsert(ctx, func(v store.View) ([]store.Change, error) {
		n := v.Node(r.NodeID)
		if n == nil {
			return nil, errs.NotFoundf("node %s not found", r.NodeID)
		}

		var changes []store.Change
		changes, orders = recordDatabases(v, n, r.Databases)
		return changes, nil
	})

	return orders, err
}

// recordDatabases returns the writes that store the report of a node, and the orders for the databases of its ended containers.
func recordDatabases(v store.View, n *cluster.Node, report []nodeapi.ReportedDatabase) (changes []store.Change, orders []nodeapi.DatabaseOrder) {
	var all []cluster.LayerDatabase

	for _, r := range report {
		isListed := slices.ContainsFunc(all, func(d cluster.LayerDatabase) bool { return d.Container == r.Container && d.Path == r.Path })
		if isListed || !validContainer.MatchString(r.Container) || !validKind.MatchString(r.Kind) || sanitize.Line(r.Path) != r.Path {
			continue
		}

		d, matters := identify(v, n, r.LayerDatabase)
		if !matters {
			// The container of a stack's task that is no longer known stays for cluster.LayerRetention.
			if !r.Runs() && (v.Task(r.Task) != nil || !guardsDatabases(v, r.Stack) || store.GivenUp(v, r.LayerDatabase)) {
				orders = append(orders, nodeapi.DatabaseOrder{Container: r.Container, Path: r.Path})
			}
			continue
		}

		// Tasks go to the node only once it has reported the volume too.
		switch o := v.LocalVolume(d.Volume); {
		case d.Volume == "":
		case o == nil || !o.Awaited || o.Home != n.ID: // a user has chosen other data
			d.Volume, d.Err = "", ""
		case r.Copied && o.CopyOn(n.ID) != nil:
			filled := v.EditVolume(d.Volume)
			filled.Awaited, d.Volume, d.Released = false, "", true
			changes = append(changes, store.PutVolume(filled))
		}
		all = append(all, d)
	}

	for i := range all {
		d := &all[i]
		if d.Runs() {
			continue
		}

		order := nodeapi.DatabaseOrder{Container: d.Container, Path: d.Path, Volume: d.Volume}
		if d.Volume != "" {
			order.Labels = volumeLabels(v, d.Service)
		} else if d.Released = d.Released || !needed(v, *d, all); !d.Released {
			continue
		}
		orders = append(orders, order)
	}

	if !store.Equal(all, n.Databases) {
		next := *n
		next.Databases = all
		changes = append(changes, store.Nodes.Update(&next))
	}

	return changes, orders
}

// identify returns a reported database as it is stored, and whether it is. A node speaks only for its own tasks.
func identify(v store.View, n *cluster.Node, d cluster.LayerDatabase) (_ cluster.LayerDatabase, matters bool) {
	d.Err = sanitize.Shorten(sanitize.Line(d.Err), maxError)

	at := slices.IndexFunc(n.Databases, func(old cluster.LayerDatabase) bool { return old.Container == d.Container && old.Path == d.Path })
	if at >= 0 {
		old := n.Databases[at]
		d.Task, d.Service, d.Stack, d.Volume, d.Released = old.Task, old.Service, old.Stack, old.Volume, old.Released
	} else {
		d.Service, d.Stack, d.Volume, d.Released = "", "", "", false
	}

	t := v.Task(d.Task)
	if t == nil || t.NodeID != n.ID || v.Service(t.ServiceID) == nil {
		return d, at >= 0
	}

	s := v.Service(t.ServiceID)
	d.Service = s.Spec.Name
	if s.HookOf != nil || readiness.Scheduled(s.Spec) {
		return d, false
	}
	if cluster.Job(s.Spec) {
		return d, !d.Runs() && len(usersOfJobsImage(v, s)) > 0
	}

	if stack := s.Spec.Labels[cluster.LabelStack]; guardsDatabases(v, stack) {
		d.Stack = stack
	}

	return d, true
}

// guardsDatabases reports whether the databases in the containers of a stack outlast their tasks.
func guardsDatabases(v store.View, stack string) bool {
	record := store.Stacks.Get(v, stack)
	return record != nil && record.Revision > 0 && !record.IsDisposable()
}

// usersOfJobsImage returns the services of a job's stack that keep running with its image. If there is one, a database of the
// job is likely to be meant for that, as after a migration.
func usersOfJobsImage(v store.View, job *cluster.Service) []*cluster.Service {
	stack := job.Spec.Labels[cluster.LabelStack]
	if stack == "" {
		return nil
	}

	return slices.DeleteFunc(store.OwnServices(v, stack, nil), func(s *cluster.Service) bool {
		return cluster.Job(s.Spec) || readiness.Scheduled(s.Spec) || !cluster.SameImage(s.Spec, job.Spec)
	})
}

// needed reports whether the container of a database should stay although it has ended. all are those of its node.
func needed(v store.View, d cluster.LayerDatabase, all []cluster.LayerDatabase) bool {
	if store.GivenUp(v, d) {
		return false
	}

	if d.Stack == "" { // the last run of a job shows what is wrong
		s, t := v.ServiceByName(d.Service), v.Task(d.Task)
		isLastRun := s != nil && t != nil && cluster.Job(s.Spec) && t.Iteration == s.JobIteration

		return isLastRun && t.Status.State <= cluster.StateComplete && !cluster.KeepsPath(s.Spec, d.Path)
	}

	longer := map[string]bool{}
	for _, other := range all {
		order := cmp.Or(cmp.Compare(other.Ended.Sub(other.Started), d.Ended.Sub(d.Started)), d.Started.Compare(other.Started),
			cmp.Compare(d.Container, other.Container))
		if other.Service == d.Service && !other.Runs() && !other.Released && order > 0 {
			longer[other.Container] = true
		}
	}

	return len(longer) < maxEnded
}

// volumeLabels returns the labels by which the clients of a service own its new volume.
func volumeLabels(v store.View, service string) map[string]string {
	s := v.ServiceByName(service)
	if s == nil {
		return nil
	}

	all := map[string]string{cluster.LabelStack: s.Spec.Labels[cluster.LabelStack]}
	if author := cluster.AuthorOf(s.Spec.Labels); author.Scoped() {
		maps.Copy(all, author.Selected(s.Spec.Labels))
	}

	return all
}

// databaseWarnings says what the removal of a stack does to the databases in its containers.
func databaseWarnings(v store.View, stack string) (warnings []string) {
	for _, d := range store.LayerDatabases(v) {
		if d.Stack == stack && d.Runs() {
			warnings = append(warnings, fmt.Sprintf("service %s: %s is in no volume. Its container %s stays for %d days: "+
				"to use the data again, deploy the stack and run 'skep stack keep %s'",
				d.Service, d.LayerDatabase, d.ShortID(), cluster.LayerRetention/(24*time.Hour), stack))
		}
	}

	return warnings
}
