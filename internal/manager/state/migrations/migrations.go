// Package migrations converts the replicated state that earlier releases have written, so that no other code has to
// know about them. A leader runs the migrations at the start of its term, before it accepts a write or starts a loop.
//
// A migration is done when the state has its format, which the leader raises only when all managers read it. Until
// then a manager of the previous release may lead and write old data again, so every new leader repeats the migration.
// That also completes one that a crash has interrupted, and converts the state of an old backup.
//
// No manager works with a state from before the previous release, so its migrations raise the format themselves.
package migrations

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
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
	// round is set in place of convert if the migration raises the format before it is done. It is called until it
	// returns nothing, and cluster.Cluster.Converted records that. The changes of each group are written in one entry.
	round func(time.Time, store.View) reconcile.Todo
}

// table returns the migrations in the order in which they run.
func table() []migration {
	return []migration{
		{number: 1, format: formatOf13, name: "formats before 1.3", convert: convertOldFormat},
		{number: 2, format: formatOf14, name: "renamed labels", convert: convertLabels},
		{number: 3, format: formatOf14, name: "tasks of specs with renamed labels", convert: convertTaskSpecs},
		{number: 4, format: formatOf14, name: "recovery without a list of restores", convert: convertRecovery},
		{number: 5, format: formatOf14, name: "backups of the registry", convert: convertRegistryBackup},
		{number: 6, format: formatOf14, name: "gateways enabled with 1.0.0", convert: convertGateway},
		{number: 7, format: formatOf14, name: "records of stacks", convert: convertStackRecords},
		{number: 8, format: formatOf14, name: "revisions of stacks", convert: convertStackRevisions},
		{number: 9, format: formatOf14, name: "previews in grants", convert: convertPreviewGrants},
		{number: 10, format: formatOf14, name: "confined grants, and histories and values of stacks", round: planLate},
	}
}

// maxBatch limits the number of changes in one entry.
const maxBatch = 256

// maxRounds ends a migration that would never be done. A round converts at least one content of each stack.
const maxRounds = 20_000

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

	now := time.Now()
	if err := apply(todo, st.Fork(), now); err != nil {
		return err
	}

	for _, m := range todo {
		n, err := m.write(st, now, func(batch []store.Change) error { return propose(ctx, batch...) })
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
		if _, err := m.write(st, now, write); err != nil {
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
		interrupted := m.round != nil && v.Cluster().Converted < m.format
		if v.Format() < m.format || interrupted {
			todo = append(todo, m)
		}
	}

	return todo
}

// write passes the changes of the migration to write, which must apply them to st, and returns their number.
func (m migration) write(st *store.Store, now time.Time, write func([]store.Change) error) (n int, err error) {
	if m.round != nil {
		n, err = m.writeRounds(st, now.UTC(), write)
	} else {
		n, err = m.writeBatches(st.View(), write)
	}
	if err != nil {
		return 0, fmt.Errorf("migration %d (%s): %w", m.number, m.name, err)
	}

	return n, nil
}

// writeBatches writes the result of convert in batches that fit into an entry.
func (m migration) writeBatches(v store.View, write func([]store.Change) error) (int, error) {
	changes, err := m.convert(v)

	for rest := changes; err == nil && len(rest) > 0; {
		n := store.Fit(rest, maxBatch)
		err = write(rest[:n])
		rest = rest[n:]
	}

	return len(changes), err
}

// writeRounds writes the groups of one round after the other.
func (m migration) writeRounds(st *store.Store, now time.Time, write func([]store.Change) error) (n int, _ error) {
	for range maxRounds {
		groups := m.round(now, st.View())
		if len(groups) == 0 {
			return n, nil
		}

		for _, group := range groups {
			if err := write(group); err != nil {
				return n, err
			}
			n += len(group)
		}
	}

	return n, errors.New("it does not end")
}
