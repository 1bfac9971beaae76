package containers

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/engine/probes"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// startTime is how long a start takes. Without it, a loop of restarts would stop the fake clock.
const startTime = 50 * time.Millisecond

// box is one container.
type box struct {
	*record.Entry
	root   string // the directory with its files
	engine *Engine
	addrs  []netip.Addr // in overlay networks
	links  []labels.FileLink

	// Entry.Mu guards the fields below.
	changed chan struct{} // closed and replaced at each change
	exited  chan struct{} // closed unless the container runs
	process *process      // of the last run
	log     []engine.LogEntry
	removed bool
}

func newBox(entry *record.Entry, root string, e *Engine, addrs []netip.Addr) *box {
	b := &box{Entry: entry, root: root, engine: e, addrs: addrs, changed: make(chan struct{}), exited: make(chan struct{})}
	close(b.exited)
	return b
}

// change calls f with the lock held, and wakes the callers of await.
func (b *box) change(f func()) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	f()
	close(b.changed)
	b.changed = make(chan struct{})
}

// await returns when done reports true or ctx ends. It calls done with the lock held.
func (b *box) await(ctx context.Context, done func() bool) {
	for ctx.Err() == nil {
		b.Mu.Lock()
		ok, changed := done(), b.changed
		b.Mu.Unlock()
		if ok {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (b *box) publish(action events.Action) {
	rec := b.View()
	attrs := map[string]string{"name": rec.Name, "image": rec.ImageName}
	maps.Copy(attrs, rec.Config.Labels)
	b.engine.Events.Publish(events.ContainerEventType, action, events.Actor{ID: b.ID, Attributes: attrs})
}

// start runs the container's command and health check in the background, and calls afterExit when they have ended.
func (b *box) start(afterExit func()) error {
	time.Sleep(startTime)
	rec := b.View()
	if rec.State.Running() {
		return nil
	}
	if !isProgram(rec.Path) {
		return errs.Invalidf("exec: %q: executable file not found in $PATH", rec.Path)
	}
	ctx, p := b.engine.newProcess(b)
	b.change(func() {
		b.Rec.State = record.State{Status: container.StateRunning, Pid: p.pid, Started: time.Now(), WasRunning: true}
		b.exited, b.process = make(chan struct{}), p
		if c := rec.Config.Healthcheck; c != nil && len(c.Test) > 1 { // Test is CMD or CMD-SHELL, followed by the command
			b.Rec.State.Health = &container.Health{Status: container.Starting}
			go b.checkHealth(ctx, *c)
		}
	})
	b.publish(events.ActionStart)
	go func() {
		code := b.run(ctx, append([]string{rec.Path}, rec.Args...), logWriter{b, "stdout"}, logWriter{b, "stderr"})
		code = p.exit(code)
		b.change(func() {
			s := &b.Rec.State
			s.Status, s.Pid, s.ExitCode, s.Finished = container.StateExited, 0, code, time.Now()
			close(b.exited)
		})
		b.publish(events.ActionDie)
		afterExit()
	}()
	return nil
}

// current returns the process of the container and a channel that is closed at its exit. p is nil unless it runs.
func (b *box) current() (p *process, exited <-chan struct{}) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	if !b.Rec.State.Running() {
		return nil, nil
	}
	return b.process, b.exited
}

// kill ends the container's command and waits for its exit. It reports whether the container was running.
func (b *box) kill() bool {
	p, exited := b.current()
	if p == nil {
		return false
	}

	p.kill()
	<-exited
	return true
}

// stop sends SIGTERM, and SIGKILL after the timeout. It waits until the container has exited or ctx ends.
func (b *box) stop(ctx context.Context, timeout time.Duration) error {
	p, exited := b.current()
	if p == nil {
		return nil
	}

	p.signal(syscall.SIGTERM)
	if timeout >= 0 {
		time.AfterFunc(timeout, p.kill)
	}

	select {
	case <-exited:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkHealth runs a health check by the engine's rules until ctx ends.
func (b *box) checkHealth(ctx context.Context, c container.HealthConfig) {
	const defaultRetries = 3
	args := c.Test[1:]
	if c.Test[0] == "CMD-SHELL" {
		args = []string{"sh", "-c", c.Test[1]}
	}
	health := container.Health{Status: container.Starting}
	schedule := probes.Schedule{Config: c, Started: time.Now(), Task: b.View().Swarm}
	for {
		next := schedule.Next(time.Now(), health.Status)
		if poll.Sleep(ctx, time.Until(next.At)) != nil {
			return
		}
		var out strings.Builder
		code, before := b.run(ctx, args, &out, &out), health.Status
		if code != 0 && next.Extra { // of a probe between the regular ones, only a success counts
			continue
		}
		health.Log = []*container.HealthcheckResult{{Start: time.Now(), End: time.Now(), ExitCode: code, Output: out.String()}}
		if code == 0 {
			health.Status, health.FailingStreak = container.Healthy, 0
			schedule.Passed(next)
		} else if next.Counts {
			health.FailingStreak++
		}
		if health.FailingStreak >= cmp.Or(c.Retries, defaultRetries) {
			health.Status = container.Unhealthy
		}
		b.change(func() { b.Rec.State.Health = new(health) })
		if health.Status != before {
			b.publish(events.Action("health_status: " + health.Status))
		}
	}
}
