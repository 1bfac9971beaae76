package alerts

import (
	"cmp"
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/alerts/notify"
	"github.com/skep-dev/skep/internal/manager/alerts/send"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

const maxReceivers = 64

// Receivers lists the receivers by name.
func (a *API) Receivers(ctx context.Context) ([]skepapi.ReceiverStatus, error) {
	return calls.Ask(ctx, a.calls, "alert.receivers", none{}, a.receivers)
}

func (a *API) receivers(context.Context, none) ([]skepapi.ReceiverStatus, error) {
	v, list := a.calls.Store.View(), []skepapi.ReceiverStatus{}
	for _, r := range store.Receivers.List(v) {
		list = append(list, statusOf(v, r))
	}
	slices.SortFunc(list, func(a, b skepapi.ReceiverStatus) int { return cmp.Compare(a.Name, b.Name) })
	return list, nil
}

func statusOf(v store.View, r *cluster.Receiver) skepapi.ReceiverStatus {
	s := skepapi.ReceiverStatus{
		Name: r.Name, Type: r.Type, Server: send.Server(&r.ReceiverSpec), Stacks: r.Stacks, Logs: r.Logs, To: r.To, Every: r.Every, Err: r.Err,
	}
	for _, a := range store.Alerts.List(v) {
		if notify.Waits(r, a) {
			s.Waiting++
		}
	}
	return s
}

// PutReceiver adds a receiver, or replaces the settings of the one with that name.
func (a *API) PutReceiver(ctx context.Context, spec cluster.ReceiverSpec) (skepapi.ReceiverStatus, error) {
	return calls.Ask(ctx, a.calls, "alert.receiver.put", spec, a.putReceiver)
}

func (a *API) putReceiver(ctx context.Context, spec cluster.ReceiverSpec) (status skepapi.ReceiverStatus, err error) {
	if !cluster.ValidVolumeName(spec.Name) || len(spec.Name) > 64 {
		return status, errs.Invalidf("the name of a receiver has 2 to 64 letters, digits, _, . and -")
	}
	return a.writeReceiver(ctx, func(store.View) (cluster.ReceiverSpec, error) { return spec, nil })
}

// UpdateReceiver changes some settings of a receiver, and keeps the others.
func (a *API) UpdateReceiver(ctx context.Context, name string, change skepapi.ReceiverChange) (skepapi.ReceiverStatus, error) {
	return calls.Ask(ctx, a.calls, "alert.receiver.update", receiverUpdate{name, change}, a.updateReceiver)
}

type receiverUpdate struct {
	Name   string
	Change skepapi.ReceiverChange
}

func (a *API) updateReceiver(ctx context.Context, u receiverUpdate) (skepapi.ReceiverStatus, error) {
	return a.writeReceiver(ctx, func(v store.View) (cluster.ReceiverSpec, error) {
		old, err := findReceiver(v, u.Name)
		if err != nil {
			return cluster.ReceiverSpec{}, err
		}
		return u.Change.Apply(old.ReceiverSpec), nil
	})
}

// writeReceiver validates and stores the spec that specIn returns for the current state.
func (a *API) writeReceiver(ctx context.Context, specIn func(store.View) (cluster.ReceiverSpec, error)) (status skepapi.ReceiverStatus, err error) {
	err = a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		spec, err := specIn(v)
		// The ClientRights value only serves to validate the names of the stacks.
		if err := cmp.Or(err, send.Check(&spec), cluster.ClientRights{Role: cluster.RoleRead, Stacks: spec.Stacks}.Validate()); err != nil {
			return nil, err
		}
		r, write := &cluster.Receiver{ID: ident.New(), ReceiverSpec: spec}, store.Receivers.Create
		if old := store.Receivers.Named(v, r.Name); old != nil {
			r.ID, r.Meta, write = old.ID, old.Meta, store.Receivers.Update
			if r.Type == cluster.ReceiverWebhook {
				r.Secret = cmp.Or(r.Secret, old.Secret)
			}
		} else if len(store.Receivers.List(v)) >= maxReceivers {
			return nil, errs.Conflictf("a swarm can have %d receivers", maxReceivers)
		}
		if status = statusOf(v, r); r.Type == cluster.ReceiverWebhook && r.Secret == "" {
			r.Secret = send.NewSecret()
			status.Secret = r.Secret
		}
		return []store.Change{write(r)}, nil
	})
	return status, err
}

// RemoveReceiver removes a receiver with the messages that wait for it.
func (a *API) RemoveReceiver(ctx context.Context, name string) error {
	_, err := calls.Ask(ctx, a.calls, "alert.receiver.remove", name, a.removeReceiver)
	return err
}

func (a *API) removeReceiver(ctx context.Context, name string) (none, error) {
	return none{}, a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		r, err := findReceiver(v, name)
		if err != nil {
			return nil, err
		}
		return []store.Change{store.Receivers.Delete(r)}, nil
	})
}

// TestReceiver has the leader send a message. The result is in the Err of the status.
func (a *API) TestReceiver(ctx context.Context, name string) (skepapi.ReceiverStatus, error) {
	return calls.Ask(ctx, a.calls, "alert.receiver.test", name, a.testReceiver)
}

func (a *API) testReceiver(ctx context.Context, name string) (status skepapi.ReceiverStatus, err error) {
	v := a.calls.Store.View()
	r, err := findReceiver(v, name)
	if err != nil {
		return status, err
	}
	sendErr := a.sender.Test(ctx, v, r, ident.New())
	if ctx.Err() != nil {
		return status, ctx.Err()
	}
	status = statusOf(v, r)
	if status.Err = ""; sendErr != nil {
		status.Err = sendErr.Error()
	}
	if changes := notify.RecordResult(a.calls.Store.View(), r, sendErr); len(changes) > 0 {
		_ = a.calls.Propose(ctx, changes...) // a delivery may have recorded its own result meanwhile
	}
	return status, nil
}

func findReceiver(v store.View, name string) (*cluster.Receiver, error) {
	if r := store.Receivers.Named(v, name); r != nil {
		return r, nil
	}
	return nil, errs.NotFoundf("receiver %.64s not found", name)
}
