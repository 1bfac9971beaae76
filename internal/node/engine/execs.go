package engine

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// execIndex has the execs of all containers, by id.
type execIndex struct {
	mu   sync.Mutex
	byID map[string]*execution
}

func newExecIndex() *execIndex { return &execIndex{byID: map[string]*execution{}} }

// Of each container the index keeps the newest execs that have exited, for clients that ask for the
// exit code, also after the container has exited. Those that were created and not started expire.
const (
	maxExited    = 256
	maxCreated   = 128
	createdLimit = 5 * time.Minute
)

// add adds an exec, and drops the container's oldest execs if there are too many.
func (i *execIndex) add(x *execution) {
	i.mu.Lock()
	i.byID[x.id] = x
	i.mu.Unlock()
	i.trim(x.c.ID)
}

func (i *execIndex) get(id string) (*execution, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if x := i.byID[id]; x != nil && !x.hasExpired() {
		return x, nil
	}
	return nil, errs.NotFoundf("No such exec instance: %s", id)
}

// list returns the ids of a container's execs that run or can be started.
func (i *execIndex) list(rec record.Record) []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	var ids []string
	for _, x := range i.byID {
		if x.c.ID == rec.ID && !x.hasExited() && !x.hasExpired() && rec.State.Status != container.StateExited {
			ids = append(ids, x.id)
		}
	}
	slices.Sort(ids)
	return ids
}

// forget drops the execs of a container that is removed.
func (i *execIndex) forget(containerID string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.byID, func(_ string, x *execution) bool { return x.c.ID == containerID })
}

// trim drops a container's oldest execs if there are too many.
func (i *execIndex) trim(containerID string) {
	type timedExec struct {
		id string
		at time.Time
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	var exited, created []timedExec
	for _, x := range i.byID {
		if x.c.ID != containerID {
			continue
		}
		if x.hasExpired() {
			delete(i.byID, x.id)
			continue
		}
		x.mu.Lock()
		switch {
		case x.code != nil:
			exited = append(exited, timedExec{x.id, x.ended})
		case !x.started:
			created = append(created, timedExec{x.id, x.created})
		}
		x.mu.Unlock()
	}
	for _, l := range []struct {
		list []timedExec
		max  int
	}{{exited, maxExited}, {created, maxCreated}} {
		slices.SortFunc(l.list, func(a, b timedExec) int { return a.at.Compare(b.at) })
		for _, old := range l.list[:max(0, len(l.list)-l.max)] {
			delete(i.byID, old.id)
		}
	}
}

func (x *execution) hasExited() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.code != nil
}

// hasExpired reports whether the exec was created so long ago that it cannot be started any more.
func (x *execution) hasExpired() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return !x.started && time.Since(x.created) > createdLimit
}
