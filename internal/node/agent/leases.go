package agent

import (
	"context"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/limit/poll"
)

// Leases lets the tasks whose volumes can be recovered automatically run without a manager; dataserver.Leases implements it.
type Leases interface {
	// Renew has the standbys of volumes promise that no recovery starts from them for cluster.PromiseTime. needed is false if
	// the volumes are not recovered automatically.
	Renew(ctx context.Context, volumes []string) (needed bool, err error)
}

const renewEvery, renewTimeout = 15 * time.Second, 5 * time.Second

// renewLeases renews the leases of tasks while no manager answers. The first lease of a task begins with that loss.
func (a *Agent) renewLeases(ctx context.Context) {
	for wait := time.Second; poll.Sleep(ctx, wait) == nil; wait = renewEvery {
		attempt, cancel := context.WithTimeout(ctx, renewTimeout)
		var asking sync.WaitGroup

		for id, volumes := range a.fence.needingLeases() {
			asking.Go(func() {
				asked := time.Now()
				if needed, err := a.cfg.Leases.Renew(attempt, volumes); needed {
					a.fence.lease(id, asked, err == nil)
				}
			})
		}

		asking.Wait()
		cancel()
	}
}

// needingLeases returns the kept volumes of tasks by their ids, unless a manager answers.
func (f *fence) needingLeases() map[string][]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lostAt.IsZero() {
		return nil
	}

	all := map[string][]string{}
	for id, t := range f.tasks {
		if len(t.volumes) > 0 && t.err == "" {
			all[id] = t.volumes
		}
	}

	return all
}

// lease records that a task needs a lease, and whether the one for which it has asked at a time was granted.
func (f *fence) lease(id string, asked time.Time, granted bool) {
	f.change(func(f *fence) {
		switch t := f.tasks[id]; {
		case t == nil || f.lostAt.IsZero():
		case granted:
			t.leased = asked
		case t.leased.IsZero():
			t.leased = f.lostAt
		}
	})
}
