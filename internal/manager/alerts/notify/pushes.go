package notify

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// pushAge is how long after its deploy a push may still be reported.
const pushAge = time.Hour

// pushes returns an alert for each pushed commit that has replaced a rollback or a promotion, and has none yet. Whoever
// has pushed may not know of that choice.
func (x *pass) pushes() (all []*cluster.Alert) {
	for _, s := range store.Stacks.List(x.v) {
		if s.Follow == nil {
			continue
		}

		h := store.History(x.v, s.Name)
		r := h.Live()
		if !r.Phase.Serves() || x.now.Sub(r.Settled()) > pushAge {
			continue
		}

		text := revision.Replacement(h, r)
		told := func(a *cluster.Alert) bool {
			return a.Kind == cluster.AlertReplaced && a.Stack == s.Name && a.Since.Equal(r.Settled())
		}
		if text == "" || slices.ContainsFunc(store.Alerts.List(x.v), told) {
			continue
		}

		problem := cluster.Problem{
			Kind: cluster.AlertReplaced, Name: s.Name, Stack: s.Name, Since: r.Settled(),
			Title:  "A push has replaced the version that was chosen for stack " + s.Name,
			Reason: fmt.Sprintf("commit %.7s serves: %s", r.Commit.ID, text),
			Advice: fmt.Sprintf("If that is not intended, run 'skep stack pause %s' and "+
				"'skep stack rollback %[1]s'.", s.Name),
		}
		if Muted(x.v, &problem, x.now) {
			continue
		}

		a := &cluster.Alert{ID: x.newID(), Problem: problem, Ended: x.now, Deliveries: map[string]cluster.Delivery{}}
		for _, receiver := range store.Receivers.List(x.v) {
			if receives(receiver, &problem) {
				a.Deliveries[receiver.ID] = cluster.DeliveryDue
			}
		}
		all = append(all, a)
	}

	return all
}
