package top

import (
	"context"
	"encoding/json"
	"io"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/skepapi"
)

// source reads data from the daemon.
type source struct {
	api  client.APIClient
	call func(ctx context.Context, path string) (io.ReadCloser, error)
}

// data is what the daemon has answered.
type data struct {
	info       system.Info
	problems   overview.Problems
	services   []swarm.Service
	nodes      []swarm.Node
	tasks      []swarm.Task // of the service or node that is shown
	containers []container.Summary
	explaining map[string][]swarm.Task // the tasks that explain the status of a service, by its id
	used       map[string]amount       // by the id of a service, node, task or container
}

// amount is a use of CPU in cores and of memory in bytes.
type amount struct{ cpu, memory float64 }

// scope selects the tasks that are shown, by service or by node.
type scope struct{ service, node string }

// load reads everything that the page shows.
func (s *source) load(ctx context.Context, of scope) (*data, error) {
	d := &data{used: map[string]amount{}}
	info, err := s.api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil, err
	}
	d.info = info.Info
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		list, err := s.api.ContainerList(ctx, client.ContainerListOptions{All: true})
		d.containers = list.Items
		return err
	})
	g.Go(func() error { return s.usage(ctx, d.used) })
	if d.info.Swarm.ControlAvailable {
		g.Go(func() (err error) {
			if d.problems, err = overview.ReadProblems(ctx, s.get); errdefs.IsNotImplemented(err) { // Docker's daemon
				return nil
			}
			return err
		})
		g.Go(func() error {
			list, err := s.api.NodeList(ctx, client.NodeListOptions{})
			d.nodes = list.Items
			return err
		})
		g.Go(func() error {
			list, err := s.api.ServiceList(ctx, client.ServiceListOptions{Status: true})
			if d.services = list.Items; err != nil {
				return err
			}
			return s.explain(ctx, d)
		})
		if of != (scope{}) {
			g.Go(func() error {
				filter := make(client.Filters)
				if of.service != "" {
					filter.Add("service", of.service)
				}
				if of.node != "" {
					filter.Add("node", of.node)
				}
				list, err := s.api.TaskList(ctx, client.TaskListOptions{Filters: filter})
				if errdefs.IsNotFound(err) { // the service was removed
					return nil
				}
				d.tasks = list.Items
				return err
			})
		}
	}
	return d, g.Wait()
}

// explain reads the tasks that explain the status of services.
func (s *source) explain(ctx context.Context, d *data) error {
	filter := overview.TaskFilter(d.services)
	if filter == nil {
		return nil
	}
	list, err := s.api.TaskList(ctx, client.TaskListOptions{Filters: filter})
	if errdefs.IsNotFound(err) { // a service was removed
		return nil
	}
	d.explaining = overview.ByService(list.Items)
	return err
}

// usage adds the use of resources to used. Docker's daemon lacks the route, and only has the stats of single containers.
func (s *source) usage(ctx context.Context, used map[string]amount) error {
	var u skepapi.Usage
	err := s.get(ctx, "/skep/usage", &u)
	if errdefs.IsNotImplemented(err) {
		return s.stats(ctx, used)
	}
	if err != nil {
		return nil // for example, the swarm has no leader; the page is shown without usage
	}
	add := func(m skepapi.Measured, ids ...string) {
		cpu, _ := m.CPU.Last()
		memory, known := m.Memory.Last()
		for _, id := range ids {
			if a := used[id]; known {
				used[id] = amount{a.cpu + cpu, a.memory + memory}
			}
		}
	}
	for _, n := range u.Nodes {
		add(n.Measured, n.ID)
	}
	for _, t := range u.Tasks {
		add(t.Measured, t.ID, t.ServiceID)
	}
	for _, c := range u.Containers {
		add(c.Measured, c.ID)
	}
	return nil
}

// maxStats is the number of containers whose use is read one by one.
const maxStats = 32

// stats reads the use of resources container by container, for a daemon without /skep/usage.
func (s *source) stats(ctx context.Context, used map[string]amount) error {
	list, err := s.api.ContainerList(ctx, client.ContainerListOptions{Limit: maxStats})
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, c := range list.Items {
		group.Go(func() {
			answer, err := s.api.ContainerStats(ctx, c.ID, client.ContainerStatsOptions{IncludePreviousSample: true})
			if err != nil {
				return // the container has just ended
			}
			defer answer.Body.Close()
			var sample container.StatsResponse
			if json.NewDecoder(answer.Body).Decode(&sample) != nil {
				return
			}
			a := amount{memory: float64(sample.MemoryStats.Usage)}
			if systemDelta := float64(sample.CPUStats.SystemUsage) - float64(sample.PreCPUStats.SystemUsage); systemDelta > 0 {
				a.cpu = (float64(sample.CPUStats.CPUUsage.TotalUsage) - float64(sample.PreCPUStats.CPUUsage.TotalUsage)) / systemDelta * float64(sample.CPUStats.OnlineCPUs)
			}
			mu.Lock()
			defer mu.Unlock()
			used[c.ID] = a
		})
	}
	group.Wait()
	return nil
}

// examine returns what the checks of `skep doctor` find. Docker's daemon has none.
func (s *source) examine(ctx context.Context) (found []skepapi.Finding) {
	if s.get(ctx, "/doctor", &found) != nil {
		return nil
	}
	return found
}

// maxAnswer limits the bytes that get reads.
const maxAnswer = 32 << 20

// get decodes the answer of one of skep's own routes.
func (s *source) get(ctx context.Context, path string, answer any) error {
	body, err := s.call(ctx, path)
	if err != nil {
		return err
	}
	defer body.Close()
	return json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(answer)
}
