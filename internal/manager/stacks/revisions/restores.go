package revisions

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	obstacleWait = 2 * time.Minute  // for a restore that cannot begin
	stopTime     = 2 * time.Minute  // for the tasks that a restore waits for
	loadTime     = 15 * time.Minute // for the task into which a dump is loaded, and for a swap that reports an obstacle
)

// holdReason is the cluster.Service.Hold of the services that a rollback with data or a copy has stopped.
const holdReason = "the data of its stack is being restored"

// restoring reports whether a rollback with data has stopped services, and has not written all of them again. Nothing may
// take its place then.
func restoring(r *cluster.Revision) bool {
	pending := slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool { return !w.Done })
	return r.Phase == cluster.Restoring || r.Phase.UnderWay() && r.Restored() && pending
}

// replacesData reports whether a revision is a rollback with data or a copy.
func replacesData(r *cluster.Revision) bool { return len(r.Restores) > 0 || r.Copy != nil }

// describeSwap names what a restore of a revision brings.
func describeSwap(r *cluster.Revision, x cluster.Restore) string {
	if x.Backup == "" {
		return "the data of " + r.Copy.From
	}

	return fmt.Sprintf("backup %.12s", x.Backup)
}

// fetch has the nodes fetch and verify all backups while the stack still runs. A failure changes nothing.
func (s *step) fetch() {
	r := s.r

	// Just after an election no node would be suitable.
	reconnects := func(n *cluster.Node) bool { return !n.Up() && !n.Down() && s.Now.Sub(n.Status.Since) < obstacleWait }
	if slices.ContainsFunc(s.View.Nodes(), reconnects) {
		r.Waits = "the nodes to connect"
		return
	}

	if r.Copy != nil && !r.Copy.Staged {
		stageCopy(s)
		return
	}

	fetched := true
	for i := range r.Swaps() {
		x := &r.Swaps()[i]
		if x.Transfer == "" { // one at a time, since each must see the ones before it
			s.stage(x)
			return
		}

		t := store.Transfers.Get(s.View, x.Transfer)
		switch {
		case t == nil:
			s.failRestore(*x, "its transfer was removed")
			return
		case t.Phase == cluster.TransferFailed, t.Phase == cluster.TransferRequested && t.Err != "" && s.Now.Sub(t.Since) > obstacleWait:
			s.failRestore(*x, t.Err)
			return
		case !t.Fetched && len(t.After) == 0 && fetched:
			fetched, r.Waits = false, "the download of "+describeSwap(r, *x)
			if x.Backup == "" {
				r.Waits = "a copy of " + describeSwap(r, *x)
			}
		}
	}

	if fetched {
		r.Enter(cluster.Restoring, s.Now)
	}
}

// stage begins the transfer of a restore.
func (s *step) stage(x *cluster.Restore) {
	have := s.state()
	at := slices.IndexFunc(have.Restores, func(b cluster.Backup) bool { return b.ID == x.Backup })
	if at < 0 {
		s.failRestore(*x, "it no longer exists")
		return
	}

	b := have.Restores[at]
	id, changes, err := volumes.StageRestore(s.View, b.ID, have.VolumeFor(b), s.r.Restores, s.r.Order.Rights)
	if err != nil {
		s.failRestore(*x, err.Error())
		return
	}

	x.Transfer = id
	s.ledger.Write(changes...)
}

func (s *step) failRestore(x cluster.Restore, reason string) {
	f := cluster.Failure{Code: cluster.FailedRestore, Detail: describeSwap(s.r, x) + " was not restored: " + reason}
	if x.Backup == "" {
		f.Detail = describeSwap(s.r, x) + " was not copied: " + reason
	}
	if s.r.Phase == cluster.Fetching && s.Stack.Temporary == nil {
		f.Detail += "\nnothing was changed"
	}
	if t := store.Transfers.Get(s.View, x.Transfer); t != nil && t.NoRoom {
		f.Code = cluster.FailedNoRoom
	}

	s.failWith(f)
}

// restore stops the services that the revision replaces, so that they cannot touch the restored data, and then lets the
// transfers swap the data. The services stay stopped until they have their older specs.
func (s *step) restore() {
	r := s.r
	if s.holdServices() && s.Now.Sub(r.Entered(cluster.Restoring)) < stopTime {
		r.Waits = "the newer version to stop"
		if r.Copy != nil {
			r.Waits = "the services to stop"
		}
		return
	}

	r.Waits = ""
	for i := range r.Swaps() {
		x := &r.Swaps()[i]
		if x.Done {
			continue
		}

		if reason := s.followRestore(x); reason != "" {
			s.failRestore(*x, reason)
			return
		}
		if !x.Done {
			r.Waits = cmp.Or(r.Waits, "the restore of "+describeSwap(r, *x))
		}
	}

	if r.Restored() || r.Copy.InPlace() {
		if p := s.plan(); p != nil {
			s.apply(p)
		}
	}
}

// holdServices holds the services that the revision updates or removes, and reports whether one of their tasks may still run.
func (s *step) holdServices() (running bool) {
	for _, w := range s.r.Writes {
		service := s.service(w.Name)
		loadsDump := slices.ContainsFunc(s.state().Restores, func(b cluster.Backup) bool { return b.Kind == cluster.BackupDump && b.Owner == w.Name })
		if service == nil || service.Spec.Mode.Replicated == nil || loadsDump { // a dump needs its server
			continue
		}

		running = s.hold(service, holdReason) || running
	}

	return running
}

// hold stops a replicated service, and reports whether one of its tasks may still run.
func (s *step) hold(service *cluster.Service, reason string) (running bool) {
	if service.Hold == "" {
		next := *service
		next.Hold = reason
		s.ledger.Write(store.Services.Update(&next))

		return true
	}

	return slices.ContainsFunc(s.View.TasksOf(service.ID), func(t *cluster.Task) bool {
		return t.MayBeAlive() && !s.View.Node(t.NodeID).Down()
	})
}

// stopsServices reports whether a revision may hold services.
func stopsServices(r *cluster.Revision) bool {
	return replacesData(r) || slices.ContainsFunc(r.Writes, hasUpgrade)
}

// followRestore releases the transfer of a restore, and sets x.Done once its data is in place. It returns why that will
// not happen, or "".
func (s *step) followRestore(x *cluster.Restore) string {
	t := store.Transfers.Get(s.View, x.Transfer)
	overdue := s.Now.Sub(s.r.Entered(cluster.Restoring)) > loadTime

	switch {
	case t == nil:
		return "its transfer was removed"
	case t.Phase == cluster.TransferFailed, t.Busy() && t.Err != "" && overdue:
		return t.Err
	case t.Staged:
		next := *t
		next.Staged = false
		s.ledger.Write(store.Transfers.Update(&next))
		return ""
	case t.Busy():
		return ""
	}

	at := slices.IndexFunc(s.state().Restores, func(b cluster.Backup) bool { return b.ID == x.Backup && b.Load != nil })
	if x.Done = at < 0; x.Done { // no dump is left to load
		return ""
	}

	// The load has failed, is left to the user, or has not started in time.
	b := s.state().Restores[at]
	if !b.Load.Active() || b.Load.State == cluster.BackupPending && overdue {
		return advice.LoadDumpHint(b.Owner, &b, *b.Load)
	}

	return ""
}

// releaseHolds lets the held services of a revision's stack run again if free holds for their names.
func (l *Ledger) releaseHolds(r *cluster.Revision, free func(name string) bool) {
	if !stopsServices(r) {
		return
	}

	removed := func(name string) bool {
		return slices.ContainsFunc(r.Writes, func(w cluster.ServiceWrite) bool { return w.Name == name && w.Verb == string(skepapi.Remove) })
	}
	for _, s := range store.ServicesOf(l.View, r.Stack) {
		if s.Hold != "" && free(s.Spec.Name) && (r.Phase.Ended() || !removed(s.Spec.Name)) {
			next := *s
			next.Hold = ""
			l.Write(store.Services.Update(&next))
		}
	}
}

// abandon ends what a revision that will not go on has begun for its restores and upgrades. It replaces the ledger's writes
// of other objects, which may be about the same ones.
func (l *Ledger) abandon(r *cluster.Revision) {
	if !stopsServices(r) {
		return
	}

	l.others = slices.DeleteFunc(l.others, func(c store.Change) bool { return c.Kind == store.KindService || c.Kind == store.KindTransfer })
	for _, x := range r.Swaps() {
		if t := store.Transfers.Get(l.View, x.Transfer); t != nil && t.Staged && t.Busy() {
			l.Write(store.Transfers.Update(t.Fail("its revision has ended", l.Now)))
		}
	}

	removeUpgradeJobs(l, r)

	ended := *r
	ended.Phase = cluster.Failed
	l.releaseHolds(&ended, func(string) bool { return true })
}
