// Package eventbus delivers events of this host and, on managers, of the swarm from the packages that
// cause them to subscribers such as httpapi. It keeps the last events for `events --since`.
package eventbus

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/filters"
)

// ringSize is the number of events that are kept for late and slow listeners. A swarm with many services
// causes hundreds at once.
const ringSize = 2048

// ActionMissed is the daemon's event for a listener that reads too slowly. Its attribute "missed" is the number
// of events that were lost since the previous one.
const ActionMissed events.Action = "events_missed"

// Task is the type of a task's events, which Docker does not have. Only listeners that filter by type=task
// receive them, because there are many and other clients do not expect the type. They have their own ring, so
// that they do not displace other events.
const Task events.Type = "task"

// Audit is the type of the events of the audit log. They are delivered like those of tasks.
const Audit events.Type = "audit"

// separate are the types that are only delivered to listeners that filter by them. Each has its own ring.
var separate = []events.Type{Task, Audit}

// Bus delivers events to listeners. Each reads the rings at its own pace. A listener that falls more than a
// ring behind misses the overwritten events, and receives ActionMissed.
type Bus struct {
	mu    sync.Mutex
	rings [3]ring // the first is for all types that are not separate
	wake  chan struct{}

	listeners atomic.Int32
}

// ring contains the last events. Event n is at events[n%ringSize].
type ring struct {
	events []events.Message // grows up to ringSize
	next   uint64           // number of the next event
}

// cursor is the number of the next event to read in each ring.
type cursor [3]uint64

// New returns a bus without events.
func New() *Bus { return &Bus{wake: make(chan struct{})} }

// Publish records an event of this host and delivers it to the listeners.
func (b *Bus) Publish(typ events.Type, action events.Action, actor events.Actor) {
	b.publish("local", typ, action, actor)
}

// PublishSwarm records an event of the swarm and delivers it to the listeners.
func (b *Bus) PublishSwarm(typ events.Type, action events.Action, actor events.Actor) {
	b.publish("swarm", typ, action, actor)
}

func (b *Bus) publish(scope string, typ events.Type, action events.Action, actor events.Actor) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now().UTC()
	r := &b.rings[1+slices.Index(separate, typ)] // ring 0 if the type is not separate
	if r.next < ringSize {
		r.events = append(r.events, events.Message{})
	}
	r.events[r.next%ringSize] = events.Message{Type: typ, Action: action, Actor: actor, Scope: scope, Time: now.Unix(), TimeNano: now.UnixNano()}
	r.next++
	close(b.wake)
	b.wake = make(chan struct{})
}

// after returns the events from a cursor on, how many of them were already overwritten, the next cursor, and a
// channel that is closed at the next event. Separate types are only included if they are in types.
func (b *Bus) after(from cursor, types map[string]bool) (out []events.Message, missed uint64, next cursor, wake <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.rings {
		r, n := &b.rings[i], from[i]
		next[i] = r.next
		if i > 0 && !types[string(separate[i-1])] {
			continue
		}
		if r.next > ringSize && n < r.next-ringSize {
			missed += r.next - ringSize - n
			n = r.next - ringSize
		}
		for ; n < r.next; n++ {
			out = append(out, r.events[n%ringSize])
		}
	}
	if types[string(Task)] || types[string(Audit)] {
		slices.SortStableFunc(out, func(a, b events.Message) int { return cmp.Compare(a.TimeNano, b.TimeNano) })
	}
	return out, missed, next, b.wake
}

// head returns the cursor of the next event.
func (b *Bus) head() cursor {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cursor{b.rings[0].next, b.rings[1].next, b.rings[2].next}
}

// Counts returns the number of events since the start and the number of listeners.
func (b *Bus) Counts() (published uint64, listeners int) {
	n := b.head()
	return n[0] + n[1] + n[2], int(b.listeners.Load())
}

// Listen calls yield for each event between since and until. It returns at until or when ctx ends. If until is
// zero, there is no end. If since is zero, Listen starts now or, with an until, at the oldest event.
func (b *Bus) Listen(ctx context.Context, since, until time.Time, f filters.Filters, yield func(events.Message) error) error {
	b.listeners.Add(1)
	defer b.listeners.Add(-1)
	var position cursor
	if since.IsZero() && until.IsZero() {
		position = b.head()
	}
	var end <-chan time.Time
	if !until.IsZero() {
		t := time.NewTimer(time.Until(until))
		defer t.Stop()
		end = t.C
	}
	for first := true; ; first = false {
		batch, missed, next, wake := b.after(position, f["type"])
		position = next
		if missed > 0 && !first { // at first, the missed events are just older than the ring
			if err := yield(missedEvents(missed)); err != nil {
				return err
			}
		}
		for _, m := range batch {
			if m.TimeNano < since.UnixNano() && !since.IsZero() || !until.IsZero() && m.TimeNano > until.UnixNano() || !matches(m, f) {
				continue
			}
			if err := yield(m); err != nil {
				return err
			}
		}
		select {
		case <-wake:
		case <-end:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// missedEvents returns the event ActionMissed. It passes every filter, because any event may have been missed.
func missedEvents(n uint64) events.Message {
	now := time.Now().UTC()
	return events.Message{
		Type: events.DaemonEventType, Action: ActionMissed, Scope: "local", Time: now.Unix(), TimeNano: now.UnixNano(),
		Actor: events.Actor{Attributes: map[string]string{"missed": strconv.FormatUint(n, 10)}},
	}
}

// matches reports whether m passes Docker's event filters.
func matches(m events.Message, f filters.Filters) bool {
	for key, values := range f {
		if len(values) == 0 {
			continue
		}
		if !matchesKey(m, key, values) {
			return false
		}
	}
	return true
}

func matchesKey(m events.Message, key string, values map[string]bool) bool {
	attrs := m.Actor.Attributes
	if values[""] && key != "event" && key != "type" && key != "scope" && key != "label" {
		return true // an empty value matches every ID, as in Docker
	}
	switch key {
	case "event":
		// "health_status" and "exec_create" match with what follows the colon too.
		return values[string(m.Action)] || values[strings.SplitN(string(m.Action), ":", 2)[0]]
	case "type":
		return values[string(m.Type)]
	case "scope":
		return values[m.Scope]
	case "daemon":
		return m.Type == events.DaemonEventType && (values[attrs["name"]] || values[m.Actor.ID])
	case "label":
		return filters.HasLabels(attrs, values)
	case "image":
		if m.Type == events.ImageEventType {
			return filters.HasName(values, m.Actor.ID, attrs["name"]) || values[stripTag(m.Actor.ID)] || values[stripTag(attrs["name"])]
		}
		return values[attrs["image"]] || values[stripTag(attrs["image"])]
	case "container", "network", "volume", "plugin", "service", "node", "secret", "config":
		if string(m.Type) != key {
			return false
		}
		return filters.HasName(values, m.Actor.ID, attrs["name"])
	}
	return false
}

func stripTag(ref string) string {
	if i := strings.LastIndexByte(ref, ':'); i > strings.LastIndexByte(ref, '/') {
		return ref[:i]
	}
	return ref
}
