package seal

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/semaphore"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Gate checks the writes of a leader.
type Gate struct {
	store *store.Store
	// turn is held from a check until the store has the write, so that two writes cannot each pass without the other.
	// Without seals, writes share it.
	turn *semaphore.Weighted
}

const (
	exclusive = 1 << 30
	maxWrite  = 30 * time.Second
)

// NewGate returns the gate for the writes to a store.
func NewGate(st *store.Store) *Gate { return &Gate{st, semaphore.NewWeighted(exclusive)} }

// Admit calls write, unless the changes would break a rule of a sealed stack. That error is errdefs.ErrInvalidArgument.
func (g *Gate) Admit(ctx context.Context, changes []store.Change, write func(context.Context) error) error {
	if !matters(g.store.View(), changes) {
		return write(ctx)
	}
	if err := g.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	if !concernsSeals(g.store.View(), changes) {
		defer g.turn.Release(1)
		if err := checkEnded(g.store.View(), changes); err != nil {
			return err
		}
		return write(ctx)
	}
	g.turn.Release(1)
	if err := g.turn.Acquire(ctx, exclusive); err != nil {
		return err
	}
	defer g.turn.Release(exclusive)
	found, err := caused(g.store, changes)
	if err = cmp.Or(err, checkEnded(g.store.View(), changes)); err != nil {
		return err
	} else if len(found) > 0 {
		return Refusal(found)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxWrite) // a client that hangs up must not end the turn
	defer cancel()
	return write(ctx)
}

// Check returns the refusal that Admit would return for changes, or nil. It ignores the errors of the store, such as that
// for an outdated change.
func Check(st *store.Store, changes []store.Change) error {
	if !concernsSeals(st.View(), changes) {
		return nil
	}
	found, _ := caused(st, changes) // the write itself then fails
	return Refusal(found)
}

// CheckProposed returns the error that Admit would return for changes, apart from that for an image. The images of a
// deploy that is only planned need not exist yet.
func CheckProposed(st *store.Store, changes []store.Change) error {
	if !concernsSeals(st.View(), changes) {
		return nil
	}
	found, err := caused(st, changes)
	if err != nil {
		return err
	}
	return Refusal(slices.DeleteFunc(found, func(x Violation) bool { return x.Rule == Images }))
}

// caused returns the violations that changes would cause, or the error that the store would return for them.
func caused(st *store.Store, changes []store.Change) ([]Violation, error) {
	fork := st.Fork()
	before := fork.View()
	if err := fork.Apply(before.Index()+1, store.Entry{Changes: changes}); err != nil {
		return nil, err
	}
	return Beyond(before, Violations(fork.View())), nil
}

func concernsSeals(v store.View, changes []store.Change) bool {
	return len(v.Seals()) > 0 || slices.ContainsFunc(changes, func(c store.Change) bool {
		s, is := c.Object.(*cluster.Stack)
		return is && s.Seal != nil
	})
}

// matters reports whether changes write something that a rule is about. Loops that only write the state of an object
// keep the pointer to its spec.
func matters(v store.View, changes []store.Change) bool {
	return slices.ContainsFunc(changes, func(c store.Change) bool {
		switch o := c.Object.(type) {
		case *cluster.Service:
			old := v.Service(o.ID)
			return old == nil || !slices.Equal(activeSpecs(old), activeSpecs(o))
		case *cluster.Network:
			return v.Network(o.ID) == nil || v.Network(o.ID).Spec != o.Spec
		case *cluster.Volume:
			return c.Op == store.OpCreate
		case *cluster.Stack:
			old := store.Stacks.Get(v, o.Name)
			return o.Seal != nil && (old == nil || old.Seal != o.Seal)
		case *cluster.Secret, *cluster.Config, *cluster.Grant:
			return true
		}
		return removesSeal(v, c) || c.Op == store.OpCreate && c.Task != nil && c.Task.Attach != nil
	})
}

// activeSpecs returns the spec of a service, and the one that waits for its hook. The previous spec is checked when a
// rollback writes it.
func activeSpecs(s *cluster.Service) []*swarm.ServiceSpec {
	written, _ := s.Written()
	return slices.Compact([]*swarm.ServiceSpec{s.Spec, written})
}
