package raftlog

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func TestOnlyPrepareWritesUntilItHasSucceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var succeeds atomic.Bool
		n := &network{hosts: map[string]*host{}}
		m := n.manager(t, "m1", t.TempDir(), func(c *Config) {
			c.Prepare = func(ctx context.Context, propose func(context.Context, ...store.Change) error) error {
				if !succeeds.Load() {
					return errors.New("not yet")
				}
				return propose(ctx, named("prepared"))
			}
		})
		defer m.end()
		if err := m.Bootstrap(); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Minute)
		if err := m.Propose(t.Context(), named("early")); !errors.Is(err, errs.ErrNotLeader) || <-m.Leadership() {
			t.Errorf("before Prepare has succeeded, a write returns %v, or the loops start", err)
		}

		succeeds.Store(true)
		until(t, "it leads", m.IsLeader)
		if !m.has("prepared") {
			t.Error("it leads without the write of Prepare")
		}
	})
}

func TestAManagerThatCannotPrepareLetsAnotherLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Value
		ms := group(t, &network{hosts: map[string]*host{}}, 2, func(c *Config) {
			c.Prepare = func(context.Context, func(context.Context, ...store.Change) error) error {
				if failing.Load() == c.ID {
					return errors.New("not yet")
				}
				return nil
			}
		})
		defer ms[0].end()
		defer ms[1].end()

		failing.Store("m2")
		if err := ms[0].StepDown(); err != nil {
			t.Fatal(err)
		}

		if leader := leaderOf(t, ms...); leader != ms[0] {
			t.Errorf("%s leads", leader.id)
		}
	})
}
