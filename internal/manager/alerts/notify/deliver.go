package notify

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/alerts/send"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	pace       = time.Second // between two messages to one receiver, which is what chats allow
	firstRetry = 5 * time.Second
	lastRetry  = 5 * time.Minute // the longest delay between retries
)

// Deliverer sends the messages that are due and the heartbeats, on the leader. Each receiver has a goroutine of its own, so
// one that hangs delays no other.
type Deliverer struct {
	Store   *store.Store
	Propose reconcile.Propose
	Sender  *Sender
	Log     *slog.Logger
}

// Run delivers until ctx ends.
func (d *Deliverer) Run(ctx context.Context) error {
	changed, stop := d.Store.Watch(store.KindReceiver)
	defer stop()
	var workers sync.WaitGroup
	defer workers.Wait()
	for serving := map[string]context.CancelFunc{}; ; {
		v := d.Store.View()
		for id, cancel := range serving {
			if store.Receivers.Get(v, id) == nil {
				cancel()
				delete(serving, id)
			}
		}
		for _, r := range store.Receivers.List(v) {
			if serving[r.ID] == nil {
				var own context.Context
				own, serving[r.ID] = context.WithCancel(ctx)
				workers.Go(func() { (&outbox{d, r.ID, map[string]time.Time{}}).run(own) })
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// outbox serves one receiver.
type outbox struct {
	*Deliverer
	id       string
	failedAt map[string]time.Time // by alert, so that a message that the receiver refuses does not block the others
}

func (o *outbox) run(ctx context.Context) {
	changed, stop := o.Store.Watch(store.KindAlert, store.KindReceiver, store.KindCluster)
	defer stop()
	var last *cluster.Receiver // the receiver as it was when next was set
	var next time.Time         // the earliest time for the next message
	for retry := firstRetry; ctx.Err() == nil; {
		v := o.Store.View()
		r := store.Receivers.Get(v, o.id)
		if r == nil {
			return
		}
		if r != last { // a user has changed the receiver, or a test has succeeded
			last, next, retry = r, time.Time{}, firstRetry
		}
		var due <-chan time.Time
		if a := o.pick(v, r); a == nil && r.Type != cluster.ReceiverHeartbeat || v.Cluster().InDrill() {
			clear(o.failedAt)
		} else if wait := time.Until(next); wait > 0 {
			due = time.After(wait)
		} else {
			if err := o.deliver(ctx, v, r, a); err != nil && a != nil {
				o.failedAt[a.ID], wait, retry = time.Now(), retry, min(2*retry, lastRetry)
			} else {
				wait, retry = max(pace, r.Every), firstRetry
			}
			// deliver may have written the receiver's Err. That change must not reset the delay.
			if current := store.Receivers.Get(o.Store.View(), o.id); current != nil && current.URL == r.URL {
				last = current
			}
			next = time.Now().Add(wait)
			continue
		}
		select {
		case <-due:
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// Waits reports whether a receiver has yet to get a message of an alert: the firing message (DeliveryDue), or the
// resolved message if it got the firing one (DeliveryTold) and the alert has ended.
func Waits(r *cluster.Receiver, a *cluster.Alert) bool {
	d := a.Deliveries[r.ID]
	return receives(r, &a.Problem) && (d == cluster.DeliveryDue || d == cluster.DeliveryTold && !a.Open())
}

// pick returns the oldest alert with a message for the receiver, or nil. Alerts whose delivery has failed come last, and
// take turns.
func (o *outbox) pick(v store.View, r *cluster.Receiver) (first *cluster.Alert) {
	oldest := map[string]*cluster.Alert{} // by key: a problem must end before it begins again
	for _, a := range store.Alerts.List(v) {
		if Waits(r, a) && (oldest[a.Key()] == nil || a.CreatedAt.Before(oldest[a.Key()].CreatedAt)) {
			oldest[a.Key()] = a
		}
	}
	for _, a := range oldest {
		if first == nil || cmp.Or(o.failedAt[a.ID].Compare(o.failedAt[first.ID]), a.Since.Compare(first.Since), cmp.Compare(a.ID, first.ID)) < 0 {
			first = a
		}
	}
	return first
}

// deliver sends the next message of an alert, or a heartbeat if a is nil, and records the result.
func (o *outbox) deliver(ctx context.Context, v store.View, r *cluster.Receiver, a *cluster.Alert) (err error) {
	if a == nil {
		err = o.Sender.Send(ctx, &r.ReceiverSpec, send.Message{})
	} else {
		err = o.Sender.sendNext(ctx, v, r, a)
	}
	for ctx.Err() == nil { // retry the write: the receiver gets no other message until the result is stored
		changes := RecordResult(o.Store.View(), r, err)
		if a != nil && err == nil {
			changes = append(changes, recordDelivery(o.Store.View(), r, a)...)
		}
		if len(changes) == 0 {
			break
		}
		writeErr := o.Propose(ctx, changes...)
		if writeErr == nil {
			o.log(r, a, err)
			break
		}
		if !errors.Is(writeErr, errs.ErrStale) {
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	}
	return err
}

func (o *outbox) log(r *cluster.Receiver, a *cluster.Alert, err error) {
	switch {
	case err != nil:
		o.Log.Warn("receiver of alerts fails, will retry", "receiver", r.Name, "err", err)
	case a != nil:
		o.Log.Info("alert sent", "receiver", r.Name, "alert", a.Title, "resolved", a.Deliveries[r.ID] == cluster.DeliveryTold)
	}
}

// RecordResult returns the write that stores the result of a message to a receiver, if it has changed. Errors often
// differ in a port only, so an error replaces another only after an hour.
func RecordResult(v store.View, sentTo *cluster.Receiver, err error) []store.Change {
	r, text := store.Receivers.Get(v, sentTo.ID), ""
	if err != nil {
		text = sanitize.Shorten(err.Error(), problems.MaxReason)
	}
	if r == nil || r.URL != sentTo.URL || r.Err == text || r.Err != "" && text != "" && time.Since(r.UpdatedAt) < time.Hour {
		return nil
	}
	changed := *r
	changed.Err = text
	return []store.Change{store.Receivers.Update(&changed)}
}

// recordDelivery returns the write that records a delivery to a receiver. sent is the alert as it was when its message
// was sent.
func recordDelivery(v store.View, r *cluster.Receiver, sent *cluster.Alert) []store.Change {
	a := store.Alerts.Get(v, sent.ID)
	if a == nil {
		return nil
	}
	a = edit(a)
	advance(a, r.ID, sent.Deliveries[r.ID])
	return []store.Change{store.Alerts.Update(a)}
}

// advance records that the message for the state from was delivered: after the firing message the receiver is
// DeliveryTold, and after the resolved message its entry is removed.
func advance(a *cluster.Alert, receiverID string, from cluster.Delivery) {
	if from == cluster.DeliveryDue && !a.OneOff() {
		a.Deliveries[receiverID] = cluster.DeliveryTold
	} else {
		delete(a.Deliveries, receiverID)
	}
}
