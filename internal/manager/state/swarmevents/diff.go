package swarmevents

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// diff returns the events for the changes between two states.
func diff(old, current [][]*store.Summary) (out []events.Message) {
	for i := range current {
		out = append(out, diffNoun(old[i], current[i])...)
	}
	return out
}

// diffNoun compares two lists, which must be sorted by id.
func diffNoun(old, current []*store.Summary) (out []events.Message) {
	for len(old) > 0 || len(current) > 0 {
		var was, is *store.Summary
		if len(current) == 0 || len(old) > 0 && old[0].ID <= current[0].ID {
			was = old[0]
		}
		if len(old) == 0 || len(current) > 0 && current[0].ID <= old[0].ID {
			is = current[0]
		}
		if was != nil {
			old = old[1:]
		}
		if is != nil {
			current = current[1:]
		}
		out = append(out, compare(was, is)...)
	}
	return out
}

// compare returns the events for the change of an object. For a new object was == nil, and for a removed one is == nil.
func compare(was, is *store.Summary) (out []events.Message) {
	add := func(action events.Action, o *store.Summary, attrs map[string]string) {
		if attrs == nil {
			attrs = map[string]string{}
		}
		attrs["name"] = o.Name
		out = append(out, events.Message{Type: events.Type(o.Noun), Action: action, Actor: events.Actor{ID: o.ID, Attributes: attrs}})
	}
	switch {
	case was == nil && is == nil:
	case is == nil:
		add(events.ActionRemove, was, nil)
	case was == nil:
		add(events.ActionCreate, is, nil)
		if is.Settled {
			add(events.ActionUpdate, is, nil)
		}
	default:
		if attrs, changed := changes(was, is); changed {
			add(events.ActionUpdate, is, attrs)
		}
	}
	return out
}

// changes returns the attributes that have changed, with the new and the old value.
func changes(old, current *store.Summary) (attrs map[string]string, changed bool) {
	attrs = map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(current.Facts)) {
		was, is := old.Facts[key], current.Facts[key]
		if was == is || is == "" {
			continue
		}
		attrs[key+".new"] = is
		if was != "" {
			attrs[key+".old"] = was
		}
	}
	return attrs, len(attrs) > 0 || old.Version != current.Version || old.Settled != current.Settled || old.Name != current.Name
}
