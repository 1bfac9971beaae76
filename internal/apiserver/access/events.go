package access

import (
	"context"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/api/eventbus"
)

// ownEvents selects the events that a client may see.
type ownEvents struct {
	*scope
	known map[string]bool // ids of the client's objects, for the events of their removal
}

// Events returns a function that reports whether the client may see an event. It is nil for clients with all rights.
func (r *Request) Events(ctx context.Context) func(events.Message) bool {
	switch {
	case !r.Limited():
		return nil
	case !r.id.Scoped():
		return func(m events.Message) bool { return m.Type != eventbus.Audit }
	}
	o := &ownEvents{r.scope, map[string]bool{}}
	o.loadOwnObjects(ctx)
	return func(m events.Message) bool { return o.sees(ctx, m) }
}

// loadOwnObjects notes the objects that the client has before the first event.
func (o *ownEvents) loadOwnObjects(ctx context.Context) {
	for id, labels := range o.serviceLabels(ctx) {
		o.known[id] = o.id.Owns(labels)
	}
	if all, _, err := o.guard.Networks.List(ctx); err == nil {
		for _, n := range (view{o.scope}).showNetworks(ctx, all) {
			o.known[n.ID] = true
		}
	}
	if c, err := o.guard.Swarm(); err == nil {
		if all, err := c.Secrets.List(ctx, nil); err == nil {
			for _, x := range all {
				o.known[x.ID] = o.id.Owns(x.Spec.Labels)
			}
		}
		if all, err := c.Configs.List(ctx, nil); err == nil {
			for _, x := range all {
				o.known[x.ID] = o.id.Owns(x.Spec.Labels)
			}
		}
	}
	if all, err := o.guard.Volumes.List(ctx, nil); err == nil {
		for _, v := range all.Volumes {
			o.known[v.Name] = o.id.Owns(v.Labels)
		}
	}
}

// sees reports whether an event concerns the client, and keeps known up to date.
func (o *ownEvents) sees(ctx context.Context, m events.Message) bool {
	id := m.Actor.ID
	var find func() error
	switch m.Type {
	case events.NodeEventType, events.DaemonEventType:
		return true
	case events.ContainerEventType, eventbus.Task: // their attributes have the labels
		return o.ownsContainer(ctx, m.Actor.Attributes)
	case events.ServiceEventType:
		o.cache = cache{} // the cached services are out of date
		find = func() error { return errOf(o.service(ctx, id)) }
	case events.NetworkEventType:
		find = func() error { return errOf(o.network(ctx, id, "", false)) }
	case events.SecretEventType:
		find = func() error { return errOf(o.secret(ctx, id)) }
	case events.ConfigEventType:
		find = func() error { return errOf(o.config(ctx, id)) }
	case events.VolumeEventType:
		find = func() error { return errOf(o.volume(ctx, id)) }
	default:
		return false
	}
	if m.Action == events.ActionRemove || m.Action == events.ActionDestroy { // the object can no longer be looked up
		mine := o.known[id]
		delete(o.known, id)
		return mine
	}
	if find() != nil {
		return false
	}
	o.known[id] = true
	return true
}

func errOf[T any](_ T, err error) error { return err }
