package notify

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/manager/alerts/problems"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

const leaderPoll = 5 * time.Second

// Leaderless reports that a manager has no leader. Every manager runs it, since nothing can be written then. Managers
// without a quorum cannot agree on a speaker either, so each of them sends.
type Leaderless struct {
	// HasLeader reports whether this manager or one that it reaches knows a leader, and how many managers there are.
	HasLeader func() (has bool, managers int)
	// DiskError returns why this manager cannot write its log, or nil.
	DiskError func() error
	// Health has the conditions of this host. It may be nil.
	Health *health.Board
	// View returns the newest state that this manager has.
	View func() (store.View, error)
	// Alert is the current alert, at first the one saved before a restart, or nil. Save stores it on this host's disk.
	Alert  *cluster.Alert
	Save   func(*cluster.Alert)
	NewID  func() string
	Sender *Sender
	Log    *slog.Logger
}

// Run watches the leader until ctx ends.
func (l *Leaderless) Run(ctx context.Context) error {
	var since, retryAt time.Time
	for {
		select {
		case <-wakeup.After(leaderPoll):
		case <-ctx.Done():
			return nil
		}
		hasLeader, managers := l.HasLeader()
		now := time.Now()
		if hasLeader {
			since = time.Time{}
		} else if since.IsZero() {
			since = now
		}
		if hasLeader && l.Alert == nil || now.Before(retryAt) {
			continue
		}
		v, err := l.View()
		if err != nil {
			l.Log.Warn("cannot read the receivers of alerts, will retry", "err", err)
			retryAt = now.Add(time.Minute)
			continue
		}
		if v.Cluster().InDrill() {
			continue
		}
		switch {
		case !hasLeader && now.Sub(since) >= l.delay(problems.DelayOf(v), managers, since):
			l.begin(v, since, now)
		case hasLeader && l.Alert.Open():
			l.change(func(a *cluster.Alert) { a.Ended = now })
		}
		if l.Alert != nil && !l.deliver(ctx, v, now) {
			retryAt = time.Now().Add(time.Minute)
		}
	}
}

// delay returns how long this manager waits after it lost the leader at since.
func (l *Leaderless) delay(usual time.Duration, managers int, since time.Time) time.Duration {
	if l.DiskError() == nil {
		if managers < 3 { // one or two managers lose their quorum whenever one of them reboots
			return health.Patient.Of(usual)
		}
		return usual
	}
	delay := usual
	for _, c := range l.Health.List() { // the write that failed may be the alert about the disk, which has waited already
		if c.Kind == health.DiskReadOnly || c.Kind == health.DiskFull {
			delay = min(delay, usual-since.Sub(c.Since))
		}
	}
	return max(delay, health.Prompt.Of(usual))
}

// begin creates the alert if there is none. For each receiver that should get it, begin adds a missing delivery and
// reopens the alert if it has ended.
func (l *Leaderless) begin(v store.View, since, now time.Time) {
	if l.Alert == nil {
		l.Alert = &cluster.Alert{ID: l.NewID(), Problem: problems.NoLeader(l.Sender.Manager, l.Health.List()).Problem}
		l.Alert.Since = since
		if err := l.DiskError(); err != nil {
			l.Alert.Reason = sanitize.Shorten("it cannot write to its disk: "+err.Error(), problems.MaxReason)
			l.Alert.Advice = "Check whether that host's disk is full or read-only. The manager continues when it can write."
		}
	}
	for _, r := range store.Receivers.List(v) {
		if (l.Alert.Deliveries[r.ID] == "" || !l.Alert.Open()) && receives(r, &l.Alert.Problem) && !Muted(v, &l.Alert.Problem, now) {
			l.change(func(a *cluster.Alert) {
				a.Ended, a.Deliveries[r.ID] = time.Time{}, cmp.Or(a.Deliveries[r.ID], cluster.DeliveryDue)
			})
		}
	}
}

// change applies f to a copy of the alert, and saves the result.
func (l *Leaderless) change(f func(*cluster.Alert)) {
	l.Alert = edit(l.Alert)
	f(l.Alert)
	l.Save(l.Alert)
}

// deliver sends the messages that are due to all receivers at the same time, and reports whether all took them.
func (l *Leaderless) deliver(ctx context.Context, v store.View, now time.Time) (ok bool) {
	a, receivers := l.Alert, store.Receivers.List(v)
	failed, pending := make([]error, len(receivers)), false
	var all sync.WaitGroup
	for i, r := range receivers {
		if Waits(r, a) {
			all.Go(func() { failed[i] = l.Sender.sendNext(ctx, v, r, a) })
		}
	}
	all.Wait()
	ok = true
	for i, r := range receivers {
		if failed[i] != nil {
			ok = false
			l.Log.Warn("receiver of alerts fails, will retry", "receiver", r.Name, "err", failed[i])
		} else if Waits(r, a) {
			l.change(func(next *cluster.Alert) { advance(next, r.ID, a.Deliveries[r.ID]) })
		}
		pending = pending || Waits(r, l.Alert)
	}
	// Forget an ended alert when all its messages are delivered, or give up on them after flapWindow.
	if !a.Open() && (!pending || now.Sub(a.Ended) > flapWindow) {
		l.Alert = nil
		l.Save(nil)
	}
	return ok
}
