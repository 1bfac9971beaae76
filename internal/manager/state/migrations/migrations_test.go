package migrations

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

func stateIn(t *testing.T, format uint32) *store.Store {
	t.Helper()
	st := store.New()
	write(t, st, store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: format}))
	return st
}

// logTo returns a Propose that encodes entries as the log does.
func logTo(st *store.Store) Propose {
	return func(_ context.Context, changes ...store.Change) error {
		b, err := st.Encode(store.Entry{At: time.Now(), Changes: changes})
		if err != nil {
			return err
		}
		entry, err := st.Decode(b)
		if err != nil {
			return err
		}
		return st.Apply(st.View().Index()+1, entry)
	}
}

func write(t *testing.T, st *store.Store, changes ...store.Change) {
	t.Helper()
	if err := logTo(st)(t.Context(), changes...); err != nil {
		t.Fatal(err)
	}
}

// markConfigs is a conversion that labels each config.
func markConfigs(v store.View) (changes []store.Change, _ error) {
	for _, old := range store.Configs.List(v) {
		if old.Spec.Labels == nil {
			c, spec := *old, *old.Spec
			spec.Labels = map[string]string{"converted": ""}
			c.Spec = &spec
			changes = append(changes, store.Configs.Update(&c))
		}
	}
	return changes, nil
}

// withConfigs returns a state with n configs of a size.
func withConfigs(t *testing.T, format uint32, n, size int) *store.Store {
	t.Helper()
	st := stateIn(t, format)
	for i := range n {
		write(t, st, store.Configs.Create(&cluster.Config{ID: strconv.Itoa(i), Spec: &swarm.ConfigSpec{Data: make([]byte, size)}}))
	}
	return st
}

func unconverted(st *store.Store) int {
	changes, _ := markConfigs(st.View())
	return len(changes)
}

func TestMigrationsAreNumberedInOrder(t *testing.T) {
	all := table()
	for i, m := range all {
		if m.number != i+1 || m.format > store.Format || i > 0 && m.format < all[i-1].format {
			t.Errorf("row %d has the number %d and the format %d", i+1, m.number, m.format)
		}
	}
}

func TestTheNextLeaderCompletesAMigration(t *testing.T) {
	const configs = 20
	st := withConfigs(t, cluster.PreviousFormat, configs, store.MaxEntry/configs) // more than one entry takes
	all, log := []migration{{number: 1, format: store.Format, convert: markConfigs}}, slog.New(slog.DiscardHandler)

	lostAfterOne := func(ctx context.Context, changes ...store.Change) error {
		return errors.Join(logTo(st)(ctx, changes...), errs.ErrNotLeader)
	}
	if err := run(t.Context(), all, st, lostAfterOne, log); !errors.Is(err, errs.ErrNotLeader) || unconverted(st)%configs == 0 {
		t.Fatalf("the first leader has left %d configs: %v", unconverted(st), err)
	}

	if err := run(t.Context(), all, st, logTo(st), log); err != nil || unconverted(st) > 0 {
		t.Errorf("the second leader has left %d configs: %v", unconverted(st), err)
	}
}

func TestAMigrationRunsUntilTheStateHasItsFormat(t *testing.T) {
	for format, left := range map[uint32]int{store.InitialFormat: 0, cluster.PreviousFormat: 0, store.Format: 1} {
		st := withConfigs(t, format, 1, 1)

		all := []migration{{number: 1, format: store.Format, convert: markConfigs}}
		err := run(t.Context(), all, st, logTo(st), slog.New(slog.DiscardHandler))
		if err != nil || unconverted(st) != left {
			t.Errorf("format %d: %d configs are left: %v", format, unconverted(st), err)
		}
	}
}

func TestAStateThatCannotBeConvertedStaysAsItIs(t *testing.T) {
	st := withConfigs(t, 15, 1, 1)
	before := st.View().Index()
	fails := func(store.View) ([]store.Change, error) { return nil, errors.New("unreadable") }

	all := append(table(), migration{number: 99, format: store.Format, convert: fails})
	err := run(t.Context(), all, st, logTo(st), slog.New(slog.DiscardHandler))
	if err == nil || st.View().Index() != before {
		t.Errorf("%d entries were written: %v", st.View().Index()-before, err)
	}
}

func TestOldFormatsRiseToThatOfThePreviousRelease(t *testing.T) {
	for format, stale := range map[uint32]bool{0: true, 10: false, 15: false, 16: false} {
		st := stateIn(t, format)
		c := *st.View().Cluster()
		c.RemovedNodes = map[string]time.Time{"gone": {}}
		write(t, st, store.PutCluster(&c), store.Nodes.Create(&cluster.Node{
			ID: "n", Spec: &swarm.NodeSpec{}, Description: &swarm.NodeDescription{}, SupportedFormat: format,
		}))

		if err := Apply(st, time.Now()); err != nil {
			t.Fatal(err)
		}

		v := st.View()
		if v.Format() != cluster.PreviousFormat || v.Cluster().Gossip.Stale != stale || !v.Node("n").TooOld() {
			t.Errorf("from %d: format %d, stale key %t, node %+v", format, v.Format(), v.Cluster().Gossip.Stale, v.Node("n"))
		}
	}
}
