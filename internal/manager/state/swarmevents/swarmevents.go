// Package swarmevents publishes events about services, nodes, networks, secrets, configs and tasks
// on every manager. Each committed change is published once, in the order of the log.
package swarmevents

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// pollInterval is the interval at which a node that is not a manager checks whether it has become
// one.
const pollInterval = time.Second

// Watcher publishes events.
type Watcher struct {
	// State returns the state of the swarm, or an error if this node is not a manager.
	State func() (*store.Store, error)
	// Woken is signalled when this node has created a swarm. Without it, the watcher only finds
	// out within pollInterval, and then existing objects cause no events.
	Woken <-chan struct{}
	// Publish publishes an event; see engine.Engine.PublishSwarm. Writes to the store wait for it,
	// so it must return quickly.
	Publish func(typ events.Type, action events.Action, actor events.Actor)
}

// Run publishes events until ctx ends. Objects that existed before this node became a manager
// cause none.
func (w *Watcher) Run(ctx context.Context) error {
	lastCheck := time.Now()
	for ctx.Err() == nil {
		if st, err := w.State(); err == nil {
			lastCheck = w.follow(ctx, st, lastCheck)
			continue // there may be a new store already
		}
		lastCheck = time.Now()
		select {
		case <-wakeup.After(pollInterval):
		case <-w.Woken:
		case <-ctx.Done():
		}
	}
	return nil
}

// follow publishes the changes of one store as long as this node uses it, and returns when it was
// last in use. Changes after since are published. Older entries, which a manager that joins or
// restarts applies again, are not.
func (w *Watcher) follow(ctx context.Context, st *store.Store, since time.Time) (lastUsed time.Time) {
	stop := st.Follow(store.Follower{
		Whole: func(old, current store.View) {
			oldSummaries, summaries := st.Summaries(old), st.Summaries(current)
			if old.Index() == 0 {
				oldSummaries = before(summaries, since)
			}
			w.publish(diff(oldSummaries, summaries))
			w.publish(diffTasks(old, current, since))
		},
		Steps: func(steps []store.Step) {
			for _, s := range steps {
				switch {
				case s.At.Before(since):
				case s.Task != nil:
					w.publish([]events.Message{ofTask(s.Task)})
				default:
					w.publish(compare(s.Was, s.Is))
				}
			}
		},
	})
	defer stop()
	for lastUsed = time.Now(); ; lastUsed = time.Now() {
		select {
		case <-wakeup.After(pollInterval):
		case <-w.Woken:
		case <-ctx.Done():
			return lastUsed
		}
		if cur, err := w.State(); err != nil || cur != st {
			return lastUsed
		}
	}
}

func (w *Watcher) publish(all []events.Message) {
	for _, e := range all {
		w.Publish(e.Type, e.Action, e.Actor)
	}
}

// before removes the objects that were created at since or later.
func before(all [][]*store.Summary, since time.Time) [][]*store.Summary {
	out := make([][]*store.Summary, len(all))
	for i := range all {
		out[i] = slices.DeleteFunc(slices.Clone(all[i]), func(t *store.Summary) bool { return !t.CreatedAt.Before(since) })
	}
	return out
}
