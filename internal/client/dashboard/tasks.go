package dashboard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/overview"
)

// taskRow is a task in a list.
type taskRow struct {
	overview.Task
	ID          string
	ServiceID   string
	Node        string
	NodeID      string
	ContainerID string
	Image       string
	Since       time.Time
	Running     bool
	Usage       *usage
}

// names of the objects that a task refers to, by ID.
type names struct {
	services map[string]swarm.ServiceSpec
	nodes    map[string]string
}

func (s *source) names(ctx context.Context) (n names, err error) {
	services, err := s.services(ctx)
	if err != nil {
		return n, err
	}
	nodes, err := s.nodes(ctx)
	if err != nil {
		return n, err
	}
	n = names{map[string]swarm.ServiceSpec{}, map[string]string{}}
	for _, s := range services {
		n.services[s.ID] = s.Spec
	}
	for _, node := range nodes {
		n.nodes[node.ID] = node.Description.Hostname
	}
	return n, nil
}

// tasksOf returns the tasks that match a filter of the API, such as "service" with an ID, or all tasks if filter is
// empty. Those that are meant to run come first.
func (s *source) tasksOf(ctx context.Context, filter, value string) ([]taskRow, error) {
	tasks, err := s.listTasks(ctx, filter, value)
	if err != nil {
		return nil, err
	}
	n, err := s.names(ctx)
	if err != nil {
		return nil, err
	}
	use := s.usageNow(ctx)
	rows := make([]taskRow, len(tasks))
	for i, t := range tasks {
		rows[i] = n.task(t)
		rows[i].Usage = use.task(t.ID)
	}
	slices.SortFunc(rows, func(a, b taskRow) int {
		if a.Current != b.Current {
			if a.Current {
				return -1
			}
			return 1
		}
		if !a.Current {
			return b.Since.Compare(a.Since)
		}
		return cmp.Or(compareNatural(a.Name, b.Name), b.Since.Compare(a.Since))
	})
	return rows, nil
}

// task describes a task.
func (n names) task(t swarm.Task) taskRow {
	row := taskRow{
		ID: t.ID, ServiceID: t.ServiceID, NodeID: t.NodeID, Node: cmp.Or(n.nodes[t.NodeID], t.NodeID),
		Task:  overview.TaskOf(t, n.services[t.ServiceID], n.nodes[t.NodeID]),
		Since: t.Status.Timestamp, Running: t.Status.State == swarm.TaskStateRunning,
	}
	if c := t.Status.ContainerStatus; c != nil {
		row.ContainerID = c.ContainerID
	}
	if c := t.Spec.ContainerSpec; c != nil {
		row.Image = overview.ShortImage(c.Image)
	}
	return row
}

// listTasks returns the tasks that match a filter, or all tasks if filter is empty.
func (s *source) listTasks(ctx context.Context, filter, value string) ([]swarm.Task, error) {
	return cached(ctx, s, "tasks "+filter+value, func(ctx context.Context) ([]swarm.Task, error) {
		filters := make(client.Filters)
		if filter != "" {
			filters.Add(filter, value)
		}
		all, err := s.api.TaskList(ctx, client.TaskListOptions{Filters: filters})
		return all.Items, err
	})
}
