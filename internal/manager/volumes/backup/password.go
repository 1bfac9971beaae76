package backup

import (
	"context"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/dbpassword"
)

// stopForPassword returns the write that has the task of a dump's replica replaced, if its database takes its password at
// each start. The dump may have brought a former password.
func stopForPassword(v store.View, s *cluster.Service, dumpID string) []store.Change {
	dump := store.Backups.Get(v, dumpID)
	if s == nil || dump == nil || dbpassword.ServerOf(s.Spec.Labels, s.Spec.TaskTemplate.ContainerSpec) == nil {
		return nil
	}

	t := replicaOf(v, s, dump)
	if t == nil || t.ID == "" || !t.Active() {
		return nil
	}

	stopped := *t
	stopped.Desired = cluster.StateShutdown

	return []store.Change{store.UpdateTask(&stopped)}
}

// resetPassword replaces the task into which the dump was loaded, if stopForPassword asks for that, and waits until the
// next one is healthy.
func (l *load) resetPassword(ctx context.Context) error {
	var stops []store.Change
	err := l.edit(ctx, func(v store.View) []store.Change {
		stops = stopForPassword(v, v.Service(l.serviceID), l.dumpID)
		return stops
	})
	if err != nil || stops == nil {
		return err
	}

	return reconcile.Await(ctx, l.Store, func(v store.View) (bool, error) {
		s, dump := v.Service(l.serviceID), store.Backups.Get(v, l.dumpID)
		if s == nil || dump == nil {
			return true, nil
		}

		t := replicaOf(v, s, dump)

		return t != nil && t.Desired == cluster.StateRunning && t.Status.State == cluster.StateRunning, nil
	}, store.KindTask, store.KindService)
}
