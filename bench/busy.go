package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// busy loads the machine with forty spinning processes while every host repeatedly loads a large image. It
// counts the false alarms of a healthy swarm: nodes marked Down, leader changes and replaced tasks.
func busy(ctx context.Context, b *bench) error {
	const spinners, window = 40, 60 * time.Second
	if err := b.swarms(ctx, 3, 3); err != nil {
		return err
	}
	archive, err := b.largeImage()
	if err != nil {
		return err
	}
	defer os.Remove(archive)
	for _, s := range b.sides() {
		if _, err := s.startSpread(ctx, s.hosts[0], "healthy"); err != nil {
			return err
		}
	}
	return b.each(ctx, func(_ int, s *side) error {
		ctx, cancel := context.WithTimeout(ctx, window)
		var load sync.WaitGroup
		defer load.Wait()
		defer cancel()
		for range spinners {
			load.Go(func() { _ = exec.CommandContext(ctx, "sh", "-c", "while :; do :; done").Run() }) // ends with ctx
		}
		for _, h := range s.hosts {
			load.Go(func() {
				for pause(ctx, 100*time.Millisecond) == nil { // errors under load are retried
					_ = h.load(ctx, archive)
					_ = h.call(ctx, "DELETE", "/images/127.0.0.1:1/large:1", nil, nil)
				}
			})
		}
		seen := make([]alarms, len(s.hosts)) // each manager has its own view
		for pause(ctx, 250*time.Millisecond) == nil {
			for i, h := range s.hosts {
				seen[i].poll(ctx, h)
			}
		}
		var most alarms
		for _, a := range seen {
			most.down, most.leaders, most.replaced = max(most.down, a.down), max(most.leaders, a.leaders), max(most.replaced, len(a.tasks)-6)
		}
		for _, t := range seen[0].tasks {
			if t.DesiredState != swarm.TaskStateRunning {
				fmt.Fprintf(os.Stderr, "replaced: %s %s: %s\n", t.Status.State, t.Status.Message, t.Status.Err)
			}
		}
		b.record(s, "busy-nodes-down", "", float64(most.down))
		b.record(s, "busy-leader-changes", "", float64(most.leaders))
		b.record(s, "busy-tasks-replaced", "", float64(most.replaced))
		return nil
	})
}

// alarms counts the failures that one manager has reported.
type alarms struct {
	down, leaders, replaced int

	leader string
	isDown map[string]bool       // by node
	tasks  map[string]swarm.Task // the last seen state of every task so far
}

// poll records a manager's current view. It records nothing if the manager does not answer in time.
func (a *alarms) poll(ctx context.Context, h *host) {
	if a.isDown == nil {
		a.isDown, a.tasks = map[string]bool{}, map[string]swarm.Task{}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	var nodes []swarm.Node
	var tasks []swarm.Task
	if h.call(ctx, "GET", "/nodes", nil, &nodes) != nil || h.call(ctx, "GET", "/tasks", nil, &tasks) != nil {
		return
	}
	for _, n := range nodes {
		down := n.Status.State == swarm.NodeStateDown
		if down && !a.isDown[n.ID] {
			a.down++
		}
		a.isDown[n.ID] = down
		if n.ManagerStatus != nil && n.ManagerStatus.Leader && n.ID != a.leader {
			if a.leader != "" {
				a.leaders++
			}
			a.leader = n.ID
		}
	}
	for _, t := range tasks {
		a.tasks[t.ID] = t
	}
}

// largeImage packs an image with 500 MB that do not compress.
func (b *bench) largeImage() (path string, err error) {
	root, err := os.MkdirTemp(b.work, "large-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(root)
	random, err := os.Open("/dev/urandom")
	if err != nil {
		return "", err
	}
	defer random.Close()
	f, err := os.Create(filepath.Join(root, "data"))
	if err != nil {
		return "", err
	}
	_, err = io.CopyN(f, random, 500<<20)
	if err = errors.Join(err, f.Close()); err != nil {
		return "", err
	}
	path = filepath.Join(b.work, "large.tar")
	cmd := exec.Command("scripts/pack-image.sh", root, path, "2026-01-01T00:00:00Z", runtime.GOARCH, `{"Cmd":["/data"]}`, "127.0.0.1:1/large:1")
	_, err = output(cmd, cmd.Run)
	return path, err
}
