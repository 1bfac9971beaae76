package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
	"github.com/skep-dev/skep/internal/volumedata/restic"
)

// Loop runs Plan and the runs that it starts. The leader runs it.
type Loop struct {
	Store   *store.Store
	Propose reconcile.Propose
	NewID   func() string
	Nodes   datacall.Connect
	Restic  *restic.Runner
	// WriteState writes the state of the swarm as `skep swarm restore` reads it.
	WriteState func(context.Context, io.Writer) error
	// ReadState reads what WriteState has written, also that of earlier versions.
	ReadState func(io.Reader) (*store.Store, error)
	Log       *slog.Logger

	keys  sync.Map // cluster.Repository.KeyID of the repositories that are known to work, by target id and path
	owned sync.Map // of time.Time: when the swarm was last found to own a target, by its id
}

// maxAttempts is how often a run starts if leaders are lost or its data moves during it. The run may be the cause.
const maxAttempts = 3

// Run plans and writes until ctx ends or this manager stops leading (errs.ErrNotLeader).
func (l *Loop) Run(ctx context.Context) error {
	if err := l.edit(ctx, func(v store.View) []store.Change { return Interrupted(v, time.Now()) }); errors.Is(err, errs.ErrNotLeader) {
		return err
	}
	workers := reconcile.NewWorkers()
	defer workers.Close()
	services := reconcile.ServiceSet{Has: mayHaveBackups}
	return reconcile.Loop{
		Name: "backup", Store: l.Store, Log: l.Log, Propose: l.Propose, Wake: workers.Ended,
		Kinds: []store.Kind{
			store.KindService, store.KindNode, store.KindCluster, store.KindTransfer, store.KindBackupTarget, store.KindBackup,
			store.KindLocalVolume, store.KindGrant,
		},
		Plan: func(now time.Time) (reconcile.Todo, time.Time) {
			v, work := l.Store.View(), map[string]func(context.Context){}
			for _, b := range store.Backups.List(v) {
				if b.State == cluster.BackupRunning {
					work[b.ID] = func(ctx context.Context) { l.drive(ctx, b.ID) }
				}
			}
			if r := v.Recovery(); r != nil && r.Started {
				work["recovery"] = l.recover
			}
			l.addLoads(v, work)
			workers.Sync(ctx, work)
			return Plan(now, v, services.In(v), l.NewID)
		},
	}.Run(ctx)
}

// Interrupted returns the writes that queue the runs of a former leader again.
func Interrupted(v store.View, now time.Time) (changes []store.Change) {
	for _, old := range store.Backups.List(v) {
		if old.State != cluster.BackupRunning {
			continue
		}
		b := *old
		if b.State = cluster.BackupPending; b.Attempts >= maxAttempts {
			b.State, b.Ended, b.Err = cluster.BackupFailed, now.UTC(), fmt.Sprintf("the leader was lost %d times while it ran", maxAttempts)
		}
		changes = append(changes, store.Backups.Update(&b))
	}
	return changes
}

func (l *Loop) edit(ctx context.Context, f func(store.View) []store.Change) error {
	return reconcile.Edit(ctx, l.Store, l.Propose, func(v store.View) ([]store.Change, error) { return f(v), nil })
}

// Cancel returns the matching runs that wait or run as failed, and the writes for that. The loop then stops their work.
func Cancel(v store.View, now time.Time, match func(*cluster.Backup) bool) (cancelled []*cluster.Backup, changes []store.Change) {
	for _, old := range store.Backups.List(v) {
		if b := *old; !b.Over() && match(old) {
			b.State, b.Ended, b.Err = cluster.BackupFailed, now.UTC(), "it was cancelled"
			cancelled, changes = append(cancelled, &b), append(changes, store.Backups.Update(&b))
		}
	}
	return cancelled, changes
}

// movedDuring reports whether a transfer has taken the volumes of a run away since its start, or is doing so.
func movedDuring(v store.View, b *cluster.Backup) bool {
	return slices.ContainsFunc(store.Transfers.List(v), func(t *cluster.Transfer) bool {
		return touches(t, b) && t.Phase != cluster.TransferRequested && t.Phase != cluster.TransferCopying && !t.Since.Before(b.Started)
	})
}

// drive executes a run and records its result.
func (l *Loop) drive(ctx context.Context, id string) {
	v := l.Store.View()
	backup := store.Backups.Get(v, id)
	if backup == nil || backup.State != cluster.BackupRunning {
		return
	}
	r := &run{Loop: l, b: *backup, target: v.Target(backup.Target)}
	r.b.State = cluster.BackupDone
	if err := r.do(ctx); err != nil {
		r.b.State, r.b.Err = cluster.BackupFailed, datacall.Clip(err.Error())
	}
	r.b.Ended = time.Now().UTC()
	if r.b.State == cluster.BackupFailed && r.b.Attempts < maxAttempts && movedDuring(l.Store.View(), backup) {
		r.b = *backup
		r.b.State = cluster.BackupPending
	}
	// If the cause of a failure is that this manager has stopped leading, the write fails, and the next leader repeats
	// the run.
	err := l.edit(ctx, func(v store.View) []store.Change {
		if current := store.Backups.Get(v, id); current == nil || current.Version != backup.Version {
			return nil
		}
		return []store.Change{store.Backups.Update(&r.b)}
	})
	switch log := l.Log.With("kind", r.b.Kind, "repository", r.b.Repository, "service", r.b.Service); {
	case err != nil:
		reconcile.Sleep(ctx, time.Minute) // the run still counts as running, so the loop would start it again at once
	case r.b.Err != "":
		log.Warn("backup has failed", "err", r.b.Err)
	case r.b.Suspect != "":
		log.Warn("backup may lack data", "reason", r.b.Suspect)
	case r.b.State == cluster.BackupPending:
		log.Info("backup starts again, since its data has moved")
	default:
		log.Debug("backup is done")
	}
}
