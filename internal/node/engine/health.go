package engine

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/node/engine/probes"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/tcptable"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Docker's defaults for health checks.
const (
	probeTimeout   = 30 * time.Second
	probeRetries   = 3
	maxProbeOutput = 4096
	maxProbes      = 5 // the number of results that inspect shows
)

// healthCommand returns the command of a container's health check, or nil if it has none.
func healthCommand(rec record.Record) []string {
	h := rec.Config.Healthcheck
	if h == nil || len(h.Test) == 0 {
		return nil
	}
	switch h.Test[0] {
	case "CMD":
		return h.Test[1:]
	case "CMD-SHELL":
		shell := rec.Config.Shell
		if len(shell) == 0 {
			shell = []string{"/bin/sh", "-c"}
		}
		return append(slices.Clone(shell), h.Test[1:]...)
	}
	return nil // NONE
}

// initialHealth returns the health of a container that starts, or nil if it has no health check.
func initialHealth(rec record.Record) *container.Health {
	if len(healthCommand(rec)) == 0 {
		return nil
	}
	return &container.Health{Status: container.Starting}
}

// orDefault returns d, or fallback if d is not positive.
func orDefault(d, fallback time.Duration) time.Duration {
	if d > 0 {
		return d
	}
	return fallback
}

// healthCheck checks the health of one run of a container.
type healthCheck struct {
	run     *run
	command []string
	config  *container.HealthConfig
}

// watchHealth checks the container's health in the background until it has exited.
func (r *run) watchHealth() {
	rec := r.c.View()
	if command := healthCommand(rec); len(command) > 0 {
		h := healthCheck{run: r, command: command, config: rec.Config.Healthcheck}
		r.c.deps.work.Go(h.loop)
	}
}

func (h healthCheck) loop() {
	c, d := h.run.c, h.run.c.deps
	schedule := probes.Schedule{Config: *h.config, Started: c.View().State.Started, Task: c.View().Swarm}
	for {
		rec := c.View()
		next := schedule.Next(time.Now(), cmp.Or(rec.State.Health, &container.Health{}).Status)
		select {
		case <-time.After(time.Until(next.At)):
		case <-h.run.released:
			return
		case <-d.ctx.Done():
			return
		}
		freezes := c.freezes.Load()
		if c.View().State.Status != container.StateRunning || freezes%2 == 1 {
			continue // it is paused or frozen
		}
		if next.Extra && mayBeInitializing(c.View()) {
			continue
		}
		result := h.probe(rec)
		if isClosed(h.run.released) || d.ctx.Err() != nil {
			return
		}
		switch {
		case c.freezes.Load() != freezes: // the freeze may have caused the result
		case result.ExitCode == 0:
			schedule.Passed(next)
			h.handle(next, result)
		case !next.Extra:
			h.handle(next, result)
		}
	}
}

// mayBeInitializing reports whether a container that exposes ports and has storage does not listen yet. Images of
// databases set up their data with a temporary server, which passes checks such as pg_isready but serves no client.
func mayBeInitializing(rec record.Record) bool {
	for _, m := range rec.Mounts {
		if m.RW && m.Type != mount.TypeTmpfs {
			return len(rec.Config.ExposedPorts) > 0 && tcptable.Unreachable(rec.State.Pid)
		}
	}
	return false
}

// probe runs the command once.
func (h healthCheck) probe(rec record.Record) container.HealthcheckResult {
	timeout := orDefault(h.config.Timeout, probeTimeout)
	res := container.HealthcheckResult{Start: time.Now()}
	// A timer cancels ctx. A context deadline would be sent to the shim, whose Wait could then fail before ctx has
	// ended here, and the timeout would not be recognized.
	ctx, cancel := context.WithCancel(h.run.c.deps.ctx)
	defer cancel()
	defer time.AfterFunc(timeout, cancel).Stop()
	out := &limitedBuffer{left: maxProbeOutput}
	code, err := h.exec(ctx, rec, out)
	res.End = time.Now()
	switch {
	case ctx.Err() != nil:
		res.ExitCode, res.Output = -1, "Health check exceeded timeout ("+timeout.String()+")"
		if s := out.String(); s != "" {
			res.Output += ": " + s
		}
	case err != nil:
		res.ExitCode, res.Output = -1, err.Error()
	default:
		res.ExitCode, res.Output = code, out.String()
	}
	return res
}

// exec runs the command and returns its exit code. When ctx ends, it kills the command and its children.
func (h healthCheck) exec(ctx context.Context, rec record.Record, out *limitedBuffer) (int, error) {
	engineCtx := h.run.c.deps.ctx
	x := newExecution(h.run.c, container.ExecCreateRequest{Cmd: h.command, AttachStdout: true, AttachStderr: true})
	pipes, err := x.launch(engineCtx, h.run.shim, rec, nil, Streams{Stdout: out, Stderr: out})
	if err != nil {
		return 0, err
	}
	defer pipes.Close()
	resp, err := x.process().wait(ctx)
	if ctx.Err() != nil {
		x.kill(rec) // also when the engine closes, since the next engine does not know the check
	}
	_ = x.process().delete(engineCtx)
	if err != nil {
		return 0, err
	}
	pipes.Drain()
	<-pipes.Delivered()
	return int(resp.ExitStatus), nil
}

// handle records a result, and publishes a change of the health. Only a change is written to disk:
// a probe each second on a hundred containers would keep it busy.
func (h healthCheck) handle(p probes.Probe, res container.HealthcheckResult) {
	c, d := h.run.c, h.run.c.deps
	d.metrics.Inc(counters.HealthChecks)
	if res.ExitCode != 0 {
		d.metrics.Inc(counters.HealthChecksFailed)
	}
	before, after := h.record(p, res)
	if before != after {
		if err := c.Save(); err != nil {
			c.log().Error("container record not written", "err", err)
		}
		d.publish(c.View(), events.Action(string(events.ActionHealthStatus)+": "+string(after)), nil)
	}
	if after == container.Unhealthy {
		h.restart()
	}
}

// record adds a result to the record, and returns the health before and after it. Both are empty if the run has ended.
func (h healthCheck) record(p probes.Probe, res container.HealthcheckResult) (before, after container.HealthStatus) {
	c := h.run.c
	c.Mu.Lock()
	defer c.Mu.Unlock()
	st := &c.Rec.State
	if c.run != h.run || st.Health == nil || !st.Running() {
		return "", ""
	}
	health := *st.Health
	before = health.Status
	health.Log = append(slices.Clone(health.Log), &res)
	health.Log = health.Log[max(0, len(health.Log)-maxProbes):]
	config := c.Rec.Config.Healthcheck
	retries := config.Retries
	if retries == 0 {
		retries = probeRetries
	}
	if res.ExitCode == 0 {
		health.FailingStreak, health.Status = 0, container.Healthy
	} else if p.Counts {
		if health.FailingStreak++; health.FailingStreak >= retries {
			health.Status = container.Unhealthy
		}
	}
	st.Health = &health
	return before, health.Status
}

// restart restarts an unhealthy container if its label asks for it. If that fails, the next probe
// tries again. The container of a task is replaced by the swarm.
func (h healthCheck) restart() {
	c, rec := h.run.c, h.run.c.View()
	if rec.Swarm || !labels.Parse(rec.Config.Labels).RestartUnhealthy {
		return
	}
	err := c.runLocked(c.deps.ctx, func(ctx context.Context) error {
		if isClosed(h.run.released) { // it was restarted or stopped meanwhile
			return nil
		}
		return c.restart(ctx, StopOptions{})
	})
	if err != nil && c.deps.ctx.Err() == nil {
		c.log().Warn("restart of unhealthy container failed", "err", err)
	}
}

// limitedBuffer keeps the beginning of what is written to it.
type limitedBuffer struct {
	mu   sync.Mutex
	buf  bytes.Buffer
	left int
}

// Write implements io.Writer.
func (l *limitedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := min(len(p), l.left)
	l.buf.Write(p[:n])
	l.left -= n
	return len(p), nil
}

func (l *limitedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}
