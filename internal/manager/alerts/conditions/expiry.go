package conditions

import (
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

const (
	expiryNotice = 14 * 24 * time.Hour
	expiryLayout = "2006-01-02 15:04 UTC"
)

// notice returns how long in advance the expiry of something that is valid from start to end is reported: for the last
// third of its lifetime, and at most for expiryNotice.
func notice(start, end time.Time) time.Duration { return min(expiryNotice, end.Sub(start)/3) }

// expiring returns messages by name for the grants that expire soon or have just expired, and for the stacks that expire
// soon. wakeAt is when the result changes, or zero if it does not.
func expiring(now time.Time, v store.View) (accesses, stacks map[string]string, wakeAt time.Time) {
	accesses, stacks = map[string]string{}, map[string]string{}
	// within reports whether now is in a period, and brings wakeAt forward to the next start or end of that period.
	within := func(from, until time.Time) bool {
		if now.Before(from) {
			wakeAt = reconcile.Sooner(wakeAt, from)
		} else if now.Before(until) {
			wakeAt = reconcile.Sooner(wakeAt, until)
			return true
		}
		return false
	}
	for _, g := range store.Grants.List(v) {
		switch d := notice(g.CreatedAt, g.Expires); {
		case g.Expires.IsZero():
		case within(g.Expires.Add(-d), g.Expires):
			accesses[g.Name] = "it ends at " + g.Expires.UTC().Format(expiryLayout)
		case within(g.Expires, g.Expires.Add(d)):
			accesses[g.Name] = "it has ended at " + g.Expires.UTC().Format(expiryLayout) + ", and can only be created again"
		}
	}
	for _, s := range store.Stacks.List(v) {
		// A stack that expires soon after its last deploy is probably for a test, and is not reported.
		last := store.History(v, s.Name).Live()
		if last.Number != 0 && s.Expires.Sub(last.Started()) > 2*expiryNotice && within(s.Expires.Add(-expiryNotice), s.Expires) {
			stacks[s.Name] = "it is removed with its volumes at " + s.Expires.UTC().Format(expiryLayout)
		}
	}
	return accesses, stacks, wakeAt
}
