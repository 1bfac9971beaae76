package proxy

import (
	"net/http"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
)

// erringAnswers is the number of server errors in a row after which a task is named, if another one has given as
// many other answers in a row.
const erringAnswers = 5

// count records the answer of a task to a visitor. at is the time of its header.
func (x *exchange) count(b *backend, status int, at time.Time) {
	if x.check {
		return
	}
	x.pool.service.tally.Answer(&x.attempt, status, at)
	// b.errors counts server errors in a row upwards from 0, and other answers in a row downwards. Both stop at erringAnswers.
	if n := b.errors.Load(); status >= http.StatusInternalServerError {
		b.errors.Store(min(max(n, 0)+1, erringAnswers))
	} else if n > -erringAnswers {
		b.errors.Store(min(n, 0) - 1)
	}
}

// findErring returns the tasks that fail while others do not.
func (g *Gateway) findErring() (found []feed.Outage) {
	t := g.table.Load()
	answersWithoutErrors := func(b *backend) bool { return b.works() && b.errors.Load() <= -erringAnswers }
	for target, p := range t.pools {
		backends := p.members.Load().backends
		for _, b := range backends {
			if b.errors.Load() >= erringAnswers && slices.ContainsFunc(backends, answersWithoutErrors) {
				found = append(found, feed.Outage{Service: target.Service, Task: b.task.Task, Erring: true, Check: "status 5xx"})
			}
		}
	}
	return found
}
