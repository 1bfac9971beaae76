package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Connected records whether this node is connected to a manager. It never blocks.
func (a *Agent) Connected(yes bool) {
	a.cfg.Network.Connected(yes)
	a.fence.change(func(f *fence) {
		if yes {
			f.lostAt = time.Time{}
			for _, t := range f.tasks {
				t.leased = time.Time{}
			}
		} else if f.lostAt.IsZero() {
			f.lostAt = time.Now()
		}
	})
}

// fence has the tasks with the label skep.fence or with kept volumes, and the time from which their deadlines count.
type fence struct {
	changed chan struct{} // capacity 1

	mu     sync.Mutex
	lostAt time.Time              // when the connection to the managers was lost; zero while there is one
	tasks  map[string]*fencedTask // by id
}

// fencedTask is a task that is killed at a deadline without a manager. It gets its stop signal before that.
type fencedTask struct {
	container string
	grace     time.Duration
	limit     time.Duration // its label skep.fence, or 0
	volumes   []string      // its kept volumes
	leased    time.Time     // the start of its last lease; zero if it needs none
	overdue   bool          // see nodeapi.WantedTask.Overdue
	err       string        // why it must stop; empty until then
	killed    bool
}

func (f *fence) change(edit func(*fence)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	edit(f)
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// track records what decides the deadline of a task.
func (f *fence) track(t *nodeapi.WantedTask) {
	limit := labels.Parse(t.ServiceLabels).Fence
	var volumes []string
	for _, v := range t.Data.Volumes {
		if v.Copy != "" {
			volumes = append(volumes, v.Name)
		}
	}
	if limit == 0 && len(volumes) == 0 {
		f.forget(t.ID)
		return
	}
	period := cluster.DefaultStopGrace
	if seconds := grace(t); seconds != nil {
		period = time.Duration(*seconds) * time.Second
	}
	f.change(func(f *fence) {
		if f.tasks[t.ID] == nil {
			f.tasks[t.ID] = &fencedTask{container: t.Name}
		}
		x := f.tasks[t.ID]
		x.grace, x.limit, x.volumes, x.overdue = period, limit, volumes, t.Overdue
	})
}

// deadline returns when a task gets its stop signal and when it is killed, with the reason. The times are zero if it may
// go on. Its grace period takes a third of the time at most.
func (t *fencedTask) deadline(lostAt time.Time) (stop, kill time.Time, reason string) {
	if lostAt.IsZero() {
		return stop, kill, ""
	}

	if t.limit > 0 {
		kill = lostAt.Add(t.limit)
		stop = kill.Add(-min(t.grace, t.limit/3))
		reason = fmt.Sprintf("no manager has answered this node since %s (%s)", lostAt.UTC().Format(time.TimeOnly), labels.Fence)
	}

	if end := t.leased.Add(cluster.LeaseTime); !t.leased.IsZero() && (kill.IsZero() || end.Before(kill)) {
		kill = end
		stop = kill.Add(-min(t.grace, cluster.LeaseTime/3))
		reason = fmt.Sprintf("neither a manager nor its standby has answered this node since %s (%s)",
			t.leased.UTC().Format(time.TimeOnly), labels.AutoRecover)
	}

	return stop, kill, reason
}

func (f *fence) forget(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.tasks, id)
}

// reason returns why a task must stop, or "".
func (f *fence) reason(id string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if t := f.tasks[id]; t != nil {
		return t.err
	}
	return ""
}

// grace returns the stop timeout of a task, which is 0 after its deadline: the kill misses a container that is still starting.
func (f *fence) grace(t *nodeapi.WantedTask) *int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if x := f.tasks[t.ID]; x != nil && x.killed {
		return new(0)
	}
	return grace(t)
}

// fenceStep is what is due at one time.
type fenceStep struct {
	stop   bool      // another task has a reason to stop
	kill   []string  // containers
	lostAt time.Time // zero if no deadline is running
	next   time.Duration
}

// advance returns what is due, and records it as done.
func (f *fence) advance(now time.Time) fenceStep {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := fenceStep{next: 24 * time.Hour}
	due := func(at time.Time) bool {
		left := at.Sub(now)
		if left > 0 {
			s.next = min(s.next, left)
		}
		return !at.IsZero() && left <= 0
	}

	for _, t := range f.tasks {
		s.lostAt = f.lostAt
		stop, kill, reason := t.deadline(f.lostAt)
		if t.err == "" && due(stop) {
			s.stop, t.err = true, reason
		}
		if !t.killed && (t.overdue || due(kill)) {
			t.killed, s.kill = true, append(s.kill, t.container)
		}
	}

	return s
}

// enforceFences signals stop when tasks must stop, and kills them at their deadlines. It does not leave that to Run or
// the workers, which may be waiting for the network or for a longer grace period.
func (a *Agent) enforceFences(ctx context.Context, stop chan<- struct{}) {
	saved := a.savedLoss()
	a.fence.change(func(f *fence) {
		if !saved.IsZero() && saved.Before(f.lostAt) {
			f.lostAt = saved
		}
	})
	for {
		s := a.fence.advance(time.Now())
		if s.stop {
			a.log.Warn("no manager is reachable: stopping the tasks that another node may replace", "since", s.lostAt)
			select {
			case stop <- struct{}{}:
			default:
			}
		}
		for _, name := range s.kill {
			a.wg.Go(func() {
				if err := a.cfg.Runtime.Kill(ctx, name); err != nil && !errdefs.IsNotFound(err) && !errdefs.IsConflict(err) {
					a.log.Error("cannot kill a task that another node may replace", "container", name, "err", err)
				}
			})
		}
		if !s.lostAt.Equal(saved) {
			saved = s.lostAt
			a.saveLoss(saved)
		}
		select {
		case <-time.After(s.next):
		case <-a.fence.changed:
		case <-ctx.Done():
			return
		}
	}
}

// lossFile has fence.lostAt as its time, so that a restart of the daemon does not extend deadlines.
func (a *Agent) lossFile() string { return filepath.Join(a.cfg.RunDir, "disconnected") }

func (a *Agent) savedLoss() time.Time {
	if info, err := os.Stat(a.lossFile()); err == nil {
		return info.ModTime()
	}
	return time.Time{}
}

func (a *Agent) saveLoss(at time.Time) {
	err := os.RemoveAll(a.lossFile())
	if !at.IsZero() {
		err = errors.Join(os.MkdirAll(a.cfg.RunDir, 0o700), os.WriteFile(a.lossFile(), nil, 0o600), os.Chtimes(a.lossFile(), at, at))
	}
	if err != nil {
		a.log.Warn("cannot record since when no manager answers", "err", err)
	}
}
