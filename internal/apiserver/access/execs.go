package access

import (
	"slices"
	"sync"

	"github.com/skep-dev/skep/internal/errs"
)

// maxExecs is the number of execs that are remembered for each client.
const maxExecs = 4096

// execs has the ids of the execs that each limited client has created through this daemon, the oldest first. An exec has
// no labels, and everyone who may inspect its container sees its id.
type execs struct {
	mu       sync.Mutex // guards byClient
	byClient map[string]clientExecs
}

// clientExecs are the execs that a client has created with the same rights.
type clientExecs struct {
	rights string
	ids    []string
}

// of returns the execs of a client. Those from before a change of its rights do not count.
func (e *execs) of(id *Identity) clientExecs {
	rights := id.author(nil).Label()
	if c := e.byClient[id.Name]; c.rights == rights {
		return c
	}
	return clientExecs{rights: rights}
}

func (e *execs) add(id *Identity, exec string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.byClient == nil {
		e.byClient = map[string]clientExecs{}
	}
	c := e.of(id)
	c.ids = append(c.ids[max(0, len(c.ids)+1-maxExecs):], exec)
	e.byClient[id.Name] = c
}

// check returns an error unless a client has created an exec.
func (e *execs) check(id *Identity, exec string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !slices.Contains(e.of(id).ids, exec) {
		return errs.NotFoundf("No such exec instance: %s", exec)
	}
	return nil
}

// CreatedExec records that the client has created an exec. Other limited clients cannot use it.
func (r *Request) CreatedExec(exec string) {
	if r.id != nil {
		r.guard.execs.add(r.id, exec)
	}
}
