package eventbus

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/moby/moby/api/types/events"
)

func TestFilters(t *testing.T) {
	m := events.Message{Type: events.ContainerEventType, Action: "health_status: healthy", Scope: "local", Actor: events.Actor{
		ID: "abcdef", Attributes: map[string]string{"name": "web", "image": "nginx:1", "team": "red"},
	}}
	for key, values := range map[string]map[string]bool{
		"event": {"health_status": true, "die:no": false}, "type": {"container": true}, "scope": {"local": true}, "container": {"web": true, "abc": true, "": true}, "network": {"": true},
		"image": {"nginx:1": true, "nginx": true}, "label": {"team": true, "team=red": true},
	} {
		for v, want := range values {
			if got := matches(m, map[string]map[string]bool{key: {v: true}}); got != want {
				t.Errorf("%s=%s: %v", key, v, got)
			}
		}
	}
	for key, v := range map[string]string{"event": "die", "type": "image", "scope": "swarm", "container": "db", "image": "redis", "label": "team=blue", "network": "web", "nonsense": "x"} {
		if matches(m, map[string]map[string]bool{key: {v: true}}) {
			t.Errorf("%s=%s matches", key, v)
		}
	}
}

func TestEventsHaveAScope(t *testing.T) {
	b := New()
	b.Publish(events.NetworkEventType, events.ActionCreate, events.Actor{ID: "bridge"})
	b.PublishSwarm(events.NetworkEventType, events.ActionCreate, events.Actor{ID: "overlay"})
	got, _, _, _ := b.after(cursor{}, nil)
	if len(got) != 2 || got[0].Scope != "local" || got[1].Scope != "swarm" {
		t.Errorf("%+v", got)
	}
}

func TestRing(t *testing.T) {
	b := New()
	for i := range ringSize + 10 {
		b.Publish(events.ConfigEventType, events.ActionCreate, events.Actor{ID: strconv.Itoa(i)})
	}
	got, missed, next, _ := b.after(cursor{}, nil)
	if len(got) != ringSize || got[0].Actor.ID != "10" || next[0] != ringSize+10 || missed != 10 {
		t.Errorf("%d events from %s, next %d", len(got), got[0].Actor.ID, next)
	}
}

// TestSlowListenerGetsMissedEvent: a slow listener receives the number of missed events, regardless of its
// filters, and continues with those in the ring.
func TestSlowListenerGetsMissedEvent(t *testing.T) {
	b := New()
	publish := func(n int) {
		for range n {
			b.Publish(events.ConfigEventType, events.ActionCreate, events.Actor{ID: "c"})
		}
	}
	b.Publish(events.ConfigEventType, events.ActionCreate, events.Actor{ID: "first"})
	var got []events.Message
	done := errors.New("done")
	err := b.Listen(t.Context(), time.Unix(1, 0), time.Time{}, map[string]map[string]bool{"type": {"config": true}}, func(m events.Message) error {
		if got = append(got, m); len(got) == 1 {
			publish(ringSize + 7) // while it has not read the first
		}
		if len(got) == 2+ringSize {
			return done
		}
		return nil
	})
	if !errors.Is(err, done) || got[1].Action != ActionMissed || got[1].Actor.Attributes["missed"] != "7" || got[2].Actor.ID != "c" {
		t.Errorf("%v, %+v", err, got[:min(3, len(got))])
	}
}

// TestUntil: with until and without since, all events in the ring are delivered.
func TestUntil(t *testing.T) {
	b := New()
	b.Publish(events.ConfigEventType, events.ActionCreate, events.Actor{ID: "c"})
	for _, since := range []time.Time{{}, time.Unix(0, 0)} {
		var got []string
		err := b.Listen(t.Context(), since, time.Now(), nil, func(m events.Message) error {
			got = append(got, m.Actor.ID)
			return nil
		})
		if err != nil || !slices.Equal(got, []string{"c"}) {
			t.Errorf("since %v: %v, %v", since, got, err)
		}
	}
}

// TestTaskEventsNeedATypeFilter: other listeners neither receive task events nor miss events because of them.
func TestTaskEventsNeedATypeFilter(t *testing.T) {
	b := New()
	b.Publish(events.ConfigEventType, events.ActionCreate, events.Actor{ID: "c"})
	for range ringSize + 1 {
		b.PublishSwarm(Task, events.ActionCreate, events.Actor{ID: "t"})
	}
	b.Publish(events.ConfigEventType, events.ActionRemove, events.Actor{ID: "c"})
	for _, c := range []struct {
		types []string
		want  map[string]int
	}{{nil, map[string]int{"c": 2}}, {[]string{"task"}, map[string]int{"t": ringSize}}, {[]string{"config", "task"}, map[string]int{"c": 2, "t": ringSize}}} {
		f := map[string]map[string]bool{"type": {}}
		for _, typ := range c.types {
			f["type"][typ] = true
		}
		got, last := map[string]int{}, int64(0)
		err := b.Listen(t.Context(), time.Time{}, time.Now(), f, func(m events.Message) error {
			if got[m.Actor.ID]++; m.TimeNano < last {
				t.Errorf("%v: out of order", c.types)
			}
			last = m.TimeNano
			return nil
		})
		if err != nil || !maps.Equal(got, c.want) {
			t.Errorf("types %v: %v, %v; want %v", c.types, got, err, c.want)
		}
	}
}
