// Package migrations converts the replicated state that earlier releases have written, so that no other code has to
// know about them. A leader runs the migrations at the start of its term, before it accepts a write or starts a loop.
//
// A migration is done when the state has its format, which the leader raises only when all managers read it. Until
// then a manager of the previous release may lead and write old data again, so every new leader repeats the migration.
// That also completes one that a crash has interrupted, and converts the state of an old backup.
//
// A late migration writes what the previous release cannot use, so Loop runs it after the format has been raised.
package migrations

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/store"
)

// migration is one conversion of the state.
type migration struct {
	number int
	// format is the first format in which the old data cannot occur.
	format uint32
	name   string
	// convert is pure, and returns no changes for a converted state. Its changes are written in order, in several
	// entries if they are large, so it must also complete a state that has only the first of them. It changes an object
	// at most once, and its result must be right for a manager of the previous release.
	convert func(store.View) ([]store.Change, error)
}

// table returns the migrations in the order in which they run.
func table() []migration {
	return []migration{
		{1, 16, "formats before 1.3", convertOldFormat},
		{2, 17, "renamed labels", convertLabels},
		{3, 17, "tasks of specs with renamed labels", convertTaskSpecs},
		{4, 17, "recovery without a list of restores", convertRecovery},
		{5, 17, "backups of the registry", convertRegistryBackup},
		{6, 17, "gateways enabled with 1.0.0", convertGateway},
		{7, 17, "records of stacks", convertStackRecords},
		{8, 17, "revisions of stacks", convertStackRevisions},
		{9, 17, "previews in grants", convertPreviewGrants},
	}
}

// maxBatch limits the number of changes in one entry.
const maxBatch = 256

// Propose writes changes as one entry, and returns when the store has applied it.
type Propose func(ctx context.Context, changes ...store.Change) error

// Run converts the state in st through propose. Nothing else may write meanwhile. It first converts a copy, so that a
// state that cannot be converted stays as its release has left it.
func Run(ctx context.Context, st *store.Store, propose Propose, log *slog.Logger) error {
	return run(ctx, table(), st, propose, log)
}

// Apply converts a state that belongs to no log, such as that of a backup.
func Apply(st *store.Store, now time.Time) error {
	return apply(pending(table(), st.View()), st, now)
}

func run(ctx context.Context, all []migration, st *store.Store, propose Propose, log *slog.Logger) error {
	todo := pending(all, st.View())
	if len(todo) == 0 {
		return nil
	}

	if err := apply(todo, st.Fork(), time.Now()); err != nil {
		return err
	}

	for _, m := range todo {
		n, err := m.write(st.View(), func(batch []store.Change) error { return propose(ctx, batch...) })
		if err != nil {
			return err
		}
		if n > 0 {
			log.Info("replicated state converted", "migration", m.number, "name", m.name, "changes", n)
		}
	}

	return nil
}

func apply(todo []migration, st *store.Store, now time.Time) error {
	write := func(batch []store.Change) error {
		return st.Apply(st.View().Index()+1, store.Entry{At: now, Changes: batch})
	}

	for _, m := range todo {
		if _, err := m.write(st.View(), write); err != nil {
			return err
		}
	}

	return nil
}

// pending returns the migrations that are not done in a state.
func pending(all []migration, v store.View) []migration {
	if v.Cluster() == nil {
		return nil // a new swarm
	}

	var todo []migration
	for _, m := range all {
		if v.Format() < m.format {
			todo = append(todo, m)
		}
	}

	return todo
}

// write passes the changes of the migration to write, in batches that fit into an entry, and returns their number.
func (m migration) write(v store.View, write func([]store.Change) error) (int, error) {
	changes, err := m.convert(v)

	for rest := changes; err == nil && len(rest) > 0; {
		n := store.Fit(rest, maxBatch)
		err = write(rest[:n])
		rest = rest[n:]
	}
	if err != nil {
		return 0, fmt.Errorf("migration %d (%s): %w", m.number, m.name, err)
	}

	return len(changes), nil
}
