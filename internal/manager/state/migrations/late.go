package migrations

import (
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// planLate returns the next round of the conversion that a manager of 1.3 could not use. The first round raises the
// format, which stops such a manager, and the last one sets cluster.Cluster.Converted.
func planLate(now time.Time, v store.View) (todo reconcile.Todo) {
	c := *v.Cluster()
	c.SpecVersion = c.UserVersion()

	if c.Converted >= formatOf14 {
		return nil
	}
	if v.Format() < formatOf14 {
		c.Format = formatOf14
		todo.Add(store.PutCluster(&c))
		return todo
	}

	if todo = confineGrants(v); len(todo) > 0 {
		return todo
	}
	if todo = removeTaskOutput(v); len(todo) > 0 {
		return todo
	}
	if todo = convertHistories(now, v); len(todo) > 0 {
		return todo
	}
	if todo = removeOutcomeLabels(v); len(todo) > 0 {
		return todo
	}
	if todo = convertStacks(v); len(todo) > 0 {
		return todo
	}

	c.Converted = formatOf14
	todo.Add(store.PutCluster(&c))

	return todo
}
