package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
)

// update sends continuous requests to a published service while it changes, on all hosts and with a new
// connection each. The peer's routing mesh needs IPVS: see updateIPVS.
func update(ctx context.Context, b *bench) error {
	b.peer = nil
	if err := b.swarms(ctx, 3, 1); err != nil {
		return err
	}
	return b.changes(ctx, workload{replicas: 6, health: time.Second})
}

// workload describes a service and the requests that it receives while it changes.
type workload struct {
	replicas uint64
	health   time.Duration // health check interval; if 0, the service has no health check
	pause    time.Duration // between two requests of a client
}

// changes counts the requests lost while a service is updated, scaled and drained.
func (b *bench) changes(ctx context.Context, a workload) error {
	ids := map[*side]string{}
	for _, s := range b.sides() {
		lead := s.hosts[0]
		spec := service("web", a.replicas)
		onIngress(&spec)
		spec.TaskTemplate.ContainerSpec.Args = []string{"bench", "serve"}
		spec.TaskTemplate.ContainerSpec.StopSignal = "SIGTERM"
		if a.health > 0 {
			spec.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{
				Test: []string{"CMD", "bench", "check"}, Interval: a.health, Timeout: max(5*time.Second, a.health), Retries: 3,
			}
		}
		id, err := lead.create(ctx, spec)
		if err != nil {
			return err
		}
		if err := lead.waitRunning(ctx, id, a.replicas); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		ids[s] = id
	}
	return b.each(ctx, func(run int, s *side) error {
		lead, id := s.hosts[0], ids[s]
		steps := []struct {
			name string
			do   func() error
		}{
			{"update-stop-first", func() error { return lead.roll(ctx, id, fmt.Sprint("stop", run), "stop-first", a.replicas) }},
			{"update-start-first", func() error { return lead.roll(ctx, id, fmt.Sprint("start", run), "start-first", a.replicas) }},
			{"scale-down", func() error { return s.rescale(ctx, id, a.replicas/3) }},
			{"scale-up", func() error { return s.rescale(ctx, id, a.replicas) }},
			{"drain", func() error { return s.drain(ctx, id, a.replicas) }},
		}
		if len(s.hosts) == 1 {
			steps = steps[:4] // no other host could take the tasks
		}
		for _, step := range steps {
			l, at := s.load(ctx, a.pause), time.Now()
			err := step.do()
			b.record(s, "time-of-"+step.name, "s", time.Since(at).Seconds())
			asked, lost, last := l()
			if err != nil {
				return fmt.Errorf("%s: %w", step.name, err)
			}
			if lost > 0 {
				fmt.Fprintf(os.Stderr, "%s: the last error: %v\n", step.name, last)
			}
			b.recordWorst(s, "lost-in-"+step.name, "requests", float64(lost))
			b.record(s, "asked-in-"+step.name, "requests", float64(asked))
		}
		return nil
	})
}

// roll updates the service and waits until the update has completed.
func (h *host) roll(ctx context.Context, id, env, order string, n uint64) error {
	err := h.change(ctx, id, func(spec *swarm.ServiceSpec) {
		spec.TaskTemplate.ContainerSpec.Env = []string{"RUN=" + env}
		spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 2, Order: swarm.UpdateOrder(order), Monitor: time.Second}
	})
	if err != nil {
		return err
	}
	err = await(ctx, "the update", 50*time.Millisecond, func() (bool, error) {
		var s swarm.Service
		err := h.call(ctx, "GET", "/services/"+id, nil, &s)
		return err == nil && s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStateCompleted, err
	})
	if err != nil {
		return err
	}
	return h.waitRunning(ctx, id, n)
}

func (s *side) rescale(ctx context.Context, id string, n uint64) error {
	h := s.hosts[0]
	if err := h.change(ctx, id, func(spec *swarm.ServiceSpec) { *spec.Mode.Replicated.Replicas = n }); err != nil {
		return err
	}
	if err := h.waitRunning(ctx, id, n); err != nil {
		return err
	}
	return pause(ctx, 2*time.Second) // let the old tasks stop
}

// drain drains the second host and then makes it active again.
func (s *side) drain(ctx context.Context, id string, n uint64) error {
	h, node := s.hosts[0], s.hosts[1]
	nodeID, err := node.nodeID(ctx)
	if err != nil {
		return err
	}
	availability := func(a swarm.NodeAvailability) error {
		var n swarm.Node
		if err := h.call(ctx, "GET", "/nodes/"+nodeID, nil, &n); err != nil {
			return err
		}
		n.Spec.Availability = a
		return h.call(ctx, "POST", fmt.Sprintf("/nodes/%s/update?version=%d", nodeID, n.Version.Index), n.Spec, nil)
	}
	if err := availability(swarm.NodeAvailabilityDrain); err != nil {
		return err
	}
	err = await(ctx, "the drained host empty", 50*time.Millisecond, func() (bool, error) {
		var cs []struct{ ID string }
		err := node.call(ctx, "GET", "/containers/json", nil, &cs)
		return len(cs) == 0, err
	})
	if err != nil {
		return err
	}
	if err := h.waitRunning(ctx, id, n); err != nil {
		return err
	}
	return availability(swarm.NodeAvailabilityActive)
}

// load starts eight clients; the returned function ends them.
func (s *side) load(ctx context.Context, between time.Duration) (end func() (asked, lost int64, last error)) {
	ctx, cancel := context.WithCancel(ctx)
	var n, bad atomic.Int64
	var mu sync.Mutex
	var lastErr error
	var wg sync.WaitGroup
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	for c := range 8 {
		wg.Go(func() {
			for i := c; pause(ctx, between) == nil; i++ {
				n.Add(1)
				resp, err := client.Get("http://" + s.hosts[i%len(s.hosts)].addr + ":8080/")
				if err == nil {
					resp.Body.Close()
					if resp.StatusCode == http.StatusOK {
						continue
					}
					err = fmt.Errorf("status %s", resp.Status)
				}
				bad.Add(1)
				mu.Lock()
				lastErr = err
				mu.Unlock()
			}
		})
	}
	return func() (int64, int64, error) {
		cancel()
		wg.Wait()
		return n.Load(), bad.Load(), lastErr
	}
}
