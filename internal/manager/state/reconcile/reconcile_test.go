package reconcile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func group(n int) []store.Change { return make([]store.Change, n) }

func TestApplyPacksGroupsAndNeverSplitsOne(t *testing.T) {
	for _, c := range []struct {
		groups []int
		want   string
	}{
		{[]int{1, 1, 1}, "[3]"},
		{[]int{499, 1, 1}, "[500 1]"},
		{[]int{300, 300, 100}, "[300 400]"},
		{[]int{1, 700, 1}, "[1 700 1]"},
		{[]int{0, 0}, "[]"},
		{nil, "[]"},
	} {
		var todo Todo
		for _, n := range c.groups {
			todo.Add(group(n)...)
		}
		got := []int{}
		err := Apply(t.Context(), func(_ context.Context, cs ...store.Change) error {
			got = append(got, len(cs))
			return nil
		}, todo)
		if fmt.Sprint(got) != c.want || err != nil {
			t.Errorf("%v: entries of %v, %v; want %s", c.groups, got, err, c.want)
		}
	}
}

// TestOversizedEntryDoesNotBlockOthers uses an entry that the log always refuses because it is too large.
func TestOversizedEntryDoesNotBlockOthers(t *testing.T) {
	var todo Todo
	for i := range 40 {
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: strings.Repeat("x", 100<<10)}}
		if i == 7 {
			spec.Name = strings.Repeat("x", store.MaxEntry)
		}
		todo.Add(store.Change{Op: store.OpUpdate, Kind: store.KindService, ID: fmt.Sprint(i), Object: &cluster.Service{Spec: spec}})
	}
	written, longest := 0, 0
	err := Apply(t.Context(), func(_ context.Context, cs ...store.Change) error {
		b, err := store.New().Encode(store.Entry{Changes: cs})
		if err == nil {
			written += len(cs)
			longest = max(longest, len(b))
		}
		return err
	}, todo)
	if written != 39 || longest > 2<<20 || !errdefs.IsInvalidArgument(err) || !strings.HasPrefix(err.Error(), "7: ") {
		t.Errorf("%d of 39 were written, in entries of up to %d bytes: %v", written, longest, err)
	}
}

func TestAStaleEntryDoesNotHoldUpTheOthers(t *testing.T) {
	todo := Todo{group(500), group(500), group(500)}
	n := 0
	err := Apply(t.Context(), func(context.Context, ...store.Change) error {
		if n++; n == 2 {
			return fmt.Errorf("task x: %w", errs.ErrStale)
		}
		return nil
	}, todo)
	if n != 3 || !errors.Is(err, errs.ErrStale) {
		t.Errorf("%d entries were written, %v", n, err)
	}
	var written []string
	todo = nil
	for _, id := range []string{"a", "b", "stale", "c", "d"} {
		todo.Add(store.Change{ID: id})
	}
	err = Apply(t.Context(), func(_ context.Context, cs ...store.Change) error {
		if slices.ContainsFunc(cs, func(c store.Change) bool { return c.ID == "stale" }) {
			return errs.ErrStale
		}
		for _, c := range cs {
			written = append(written, c.ID)
		}
		return nil
	}, todo)
	if !slices.Equal(written, []string{"a", "b", "c", "d"}) || !errors.Is(err, errs.ErrStale) {
		t.Errorf("%v were written, %v", written, err)
	}
	todo, n = Todo{group(500), group(500), group(500)}, 0
	err = Apply(t.Context(), func(context.Context, ...store.Change) error { n++; return errs.ErrNotLeader }, todo)
	if n != 1 || !errors.Is(err, errs.ErrNotLeader) {
		t.Errorf("without leadership %d entries were tried, %v", n, err)
	}
}

func TestLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.New()
		start := time.Now()
		var passes []time.Duration
		failed := 0
		answers := []struct {
			again time.Duration // from the start
			err   error
		}{
			{again: 3 * time.Second},          // at once
			{again: 2 * time.Second},          // at 3s; in the past: soon again
			{},                                // nothing more: resync
			{err: errs.ErrStale},              // soon again
			{err: errors.New("disk is full")}, // a second later
			{err: errs.ErrNotLeader},
		}
		err := Loop{
			Name: "test", Store: s, Kinds: []store.Kind{store.KindNode}, Log: slog.New(slog.DiscardHandler),
			Plan: func(time.Time) (Todo, time.Time) {
				passes = append(passes, time.Since(start))
				a := answers[len(passes)-1]
				if a.again == 0 {
					return Todo{group(1)}, time.Time{}
				}
				return Todo{group(1)}, start.Add(a.again)
			},
			Propose: func(context.Context, ...store.Change) error { return answers[len(passes)-1].err },
			Failed:  func() { failed++ },
		}.Run(t.Context())
		if !errors.Is(err, errs.ErrNotLeader) {
			t.Errorf("the loop returned %v, want ErrNotLeader", err)
		}
		want := "[0s 3s 3.01s 1m3.01s 1m3.02s 1m4.02s]"
		if got := fmt.Sprint(passes); got != want {
			t.Errorf("passes at %s; want %s", got, want)
		}
		if failed != 3 {
			t.Errorf("%d failures were reported; want 3", failed)
		}
	})
}

func TestLoopWakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.New()
		passes := 0
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() {
			done <- Loop{
				Name: "test", Store: s, Kinds: []store.Kind{store.KindNode}, Log: slog.New(slog.DiscardHandler),
				Plan: func(time.Time) (Todo, time.Time) { passes++; return nil, time.Time{} },
			}.Run(ctx)
		}()
		synctest.Wait()
		if err := s.Apply(1, store.Entry{Changes: []store.Change{store.Nodes.Create(&cluster.Node{ID: "n"})}}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if passes != 2 {
			t.Errorf("%d passes; want one at the start and one for the change", passes)
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("the loop returned %v, want nil", err)
		}
	})
}

func TestSince(t *testing.T) {
	task := func(id string) *cluster.Task { return &cluster.Task{ID: id} }
	a, b, c, d := task("a"), task("b"), task("c"), task("d")
	b2 := task("b")
	var last []*cluster.Task
	for _, step := range []struct {
		tasks         []*cluster.Task
		changed, gone string
	}{
		{nil, "", ""},
		{[]*cluster.Task{b, c}, "bc", ""},
		{[]*cluster.Task{b, c}, "", ""},
		{[]*cluster.Task{a, b2, c, d}, "abd", ""},
		{[]*cluster.Task{b2, d}, "", "ac"},
		{[]*cluster.Task{a, b, c}, "abc", "d"},
		{nil, "", "abc"},
	} {
		changed, gone := store.Diff(last, step.tasks, func(t *cluster.Task) string { return t.ID })
		last = step.tasks
		if ids(changed) != step.changed || ids(gone) != step.gone {
			t.Errorf("%s: changed %q, gone %q; want %q, %q", ids(step.tasks), ids(changed), ids(gone), step.changed, step.gone)
		}
	}
}

func ids(ts []*cluster.Task) (out string) {
	for _, t := range ts {
		out += t.ID
	}
	return out
}

// TestChanges checks that changes come from the store's change lists, and from a comparison after a
// snapshot has replaced the state.
func TestChanges(t *testing.T) {
	s, index := store.New(), uint64(0)
	do := func(cs ...store.Change) {
		t.Helper()
		index++
		if err := s.Apply(index, store.Entry{Changes: cs}); err != nil {
			t.Fatal(err)
		}
	}
	create := func(id string) store.Change { return store.CreateTask(&cluster.Task{ID: id}) }
	var ch Changes
	look := func(changed, gone string) {
		t.Helper()
		c, g := ch.Since(s.View())
		if ids(c) != changed || ids(g) != gone {
			t.Errorf("changed %q, gone %q; want %q, %q", ids(c), ids(g), changed, gone)
		}
	}
	look("", "")
	do(create("b"), create("a"))
	do(create("c"))
	look("bac", "")
	look("", "")
	do(store.DeleteTask(s.View().Task("a")), create("d"))
	s.Observe("c", cluster.Status{State: cluster.StatePreparing})
	do(create("e"))
	do(store.DeleteTask(s.View().Task("e")))
	look("dc", "a")
	if err := s.Apply(index+1, store.Entry{Changes: []store.Change{create("x"), create("b")}}); err == nil {
		t.Fatal("creating b twice succeeded, want an error")
	}
	look("", "")
	index++
	var b bytes.Buffer
	if err := s.Snapshot(&b); err != nil {
		t.Fatal(err)
	}
	do(store.DeleteTask(s.View().Task("b")))
	look("", "b")
	if err := s.Restore(&b); err != nil {
		t.Fatal(err)
	}
	look("bcd", "")
	do(create("f"))
	look("f", "")
}

func TestSlowLoopMergesWakeUps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.New()
		passes, index := 0, uint64(0)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var loop sync.WaitGroup
		loop.Go(func() {
			Loop{
				Name: "test", Store: s, Kinds: []store.Kind{store.KindNode}, Log: slog.New(slog.DiscardHandler),
				Plan: func(time.Time) (Todo, time.Time) {
					passes++
					time.Sleep(10 * time.Millisecond) // simulates work
					return nil, time.Time{}
				},
			}.Run(ctx)
		})
		for ctx.Err() == nil {
			index++
			if err := s.Apply(index, store.Entry{Changes: []store.Change{store.Nodes.Create(&cluster.Node{ID: fmt.Sprint(index)})}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		loop.Wait()
		if passes < 240 || passes > 251 {
			t.Errorf("%d passes of 10ms in 10s; want a quarter of the time", passes)
		}
	})
}

// A clock that was hours ahead causes no delay of hours once it is corrected.
func TestAfter(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		what   string
		from   time.Duration // relative to now
		left   time.Duration // of a wait of ten seconds
		isOver bool
	}{
		{"it has just begun", 0, 10 * time.Second, false},
		{"it is nearly over", -9 * time.Second, time.Second, false},
		{"it is over", -11 * time.Second, 0, true},
		{"another manager's clock is a little ahead", 20 * time.Second, 30 * time.Second, false},
		{"the clock was put back by hours", 3 * time.Hour, 0, true},
	} {
		at := After(now.Add(c.from), 10*time.Second, now)
		if at.After(now) == c.isOver || !c.isOver && at.Sub(now) != c.left {
			t.Errorf("%s: over at %v, now is %v", c.what, at, now)
		}
	}
}
