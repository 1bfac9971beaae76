package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// LastServed returns the newest revision that has served, whose content is kept, and for which fits holds. It returns a
// zero revision if there is none. This is the one rule for the target of an undo and of a rollback.
func (s *State) LastServed(fits func(*revision.Content) bool) *cluster.Revision {
	return s.lastServedBefore(math.MaxInt, fits)
}

func (s *State) lastServedBefore(number int, fits func(*revision.Content) bool) *cluster.Revision {
	return s.History.Find(func(r *cluster.Revision) bool {
		// One that has failed its watch counts while it runs, since it fits the data better than the one before.
		stands := r.Phase.Serves() || r.HasServed() && r.RolledBackBy == 0 && r == s.History.Live()
		c := s.Content(r.ConfigID)

		return r.Number < number && stands && c != nil && r.Cause != cluster.ByRestart && !s.History.Reverted(r) && fits(c)
	})
}

// Fallback returns the revision to which the failure of a content leads back, or 0. If several projects share the stack,
// that is the last one of the same project.
func (s *State) Fallback(next *revision.Content) int {
	related := func(c *revision.Content) bool {
		return slices.ContainsFunc(next.Stack.Services, func(x compose.Service) bool { return c.Service(x.Spec.Name) != nil })
	}

	return cmp.Or(s.LastServed(related).Number, s.LastServed(func(*revision.Content) bool { return true }).Number)
}

// RollbackTarget returns the revision of a rollback. If number is 0, it chooses the default.
func (s *State) RollbackTarget(stack string, number int, o cluster.OrderOptions) (*cluster.Revision, error) {
	if len(s.History) == 0 {
		if s.Empty() {
			return nil, errs.NotFoundf("nothing found in stack: %s", stack)
		}
		return nil, errs.NotFoundf("stack %s has no revisions: they begin with its next 'skep stack deploy'", stack)
	}

	// A script that rolls back after a failed deploy must not replace the version that works.
	attempt := s.History.Find(func(r *cluster.Revision) bool { return r.Cause != cluster.ByRestart })
	if number == 0 && attempt.FailedToBuildByHand() {
		return nil, errs.Invalidf("revision %d has failed to build, and has changed nothing: "+
			"to go back from what runs, name a revision of 'skep stack history %s'", attempt.Number, stack)
	}

	// After a rollback, --data is for its revision, and a restore that has failed is repeated as it was.
	last := s.History.Find(func(r *cluster.Revision) bool {
		return r.Cause != cluster.ByRestart && (r.Applied || len(r.Restores) > 0)
	})
	chosen := number != 0 || len(last.Restores) > 0
	swapped := !last.Entered(cluster.Restoring).IsZero()

	switch {
	case number != 0:
	case o.Data && last.Restored():
		return nil, errs.Conflictf("the data of revision %d has been restored already: name a revision to give up the writes since then", last.BackTo)
	case o.Data:
		number = last.BackTo
	case last.Cause == cluster.ByAutoRollback && slices.Contains([]cluster.Cause{cluster.ByHand, cluster.ByPromotion}, s.History.Get(last.RollsBack).Cause):
		number = last.BackTo // a script that rolls back after a failed deploy must not go back twice
	case swapped && !last.Restored():
		return nil, errs.Conflictf("the data of revision %d has not been restored: add --data to try again, or name a revision", last.BackTo)
	}

	target := s.History.Get(number)
	if live := s.History.Live(); o.Data && !chosen && live.BackTo == 0 && live.BackedUp() {
		// A change of values and a restart can migrate too, and the last migration is the one to undo.
		target = s.lastServedBefore(live.Number, func(*revision.Content) bool { return true })
	} else if number == 0 {
		target = s.LastServed(func(c *revision.Content) bool { return !s.deployed(c.Stack) })
	}
	if err := s.checkTarget(stack, number, target, o); err != nil {
		return nil, err
	}
	if o.Data && !chosen {
		return target, s.checkDataOf(target.Number)
	}

	return target, nil
}

// BeforeValues returns the revision that served before the live one, if that is a deploy that has changed only values, and
// no other code has served. A rollback can then only mean the values. Otherwise it returns a zero revision.
func (s *State) BeforeValues() *cluster.Revision {
	live := s.History.Live()
	otherCode := s.LastServed(func(c *revision.Content) bool { return !s.deployed(c.Stack) })
	if live.Cause != cluster.ByHand || len(live.Values) == 0 || !live.Phase.Serves() || otherCode.Number != 0 {
		return &cluster.Revision{}
	}

	return s.History.Find(func(r *cluster.Revision) bool {
		return r.Number < live.Number && r.Phase.Serves() && r.ConfigID == live.ConfigID
	})
}

// checkTarget returns an error if a stack cannot return to the revision that was found for a number.
func (s *State) checkTarget(stack string, number int, target *cluster.Revision, o cluster.OrderOptions) error {
	switch {
	case target.Number == 0 && number != 0:
		return errs.NotFoundf("stack %s has no revision %d: 'skep stack history %[1]s' lists them", stack, number)
	case target.Number == 0 && len(s.History) == 1:
		return errs.NotFoundf("stack %s has one revision only: there is none before it", stack)
	case target.Number == 0 && len(s.History.Live().Values) > 0:
		return errs.NotFoundf("stack %s has no other code to return to, and a rollback keeps the values: "+
			"store the former ones with 'skep stack set %[1]s NAME=VALUE --apply'", stack)
	case target.Number == 0:
		return errs.NotFoundf("all earlier revisions of stack %s have failed or equal the last: name one to deploy it anyway", stack)
	case s.Content(target.ConfigID) == nil:
		return errs.NotFoundf("the services of revision %d are not kept: only the last %d versions that were built are", number, cluster.MaxContents)
	case s.History.Reverted(target) && !o.RunJobs && !o.Data:
		return errs.Conflictf("the data has been restored to a time before revision %d: add --run-jobs to migrate it again", target.Number)
	}

	return nil
}

// checkDataOf returns an error if the default target of a rollback with data lies between two failed migrations. Its data
// then has the changes of the first one, and only the user knows whether these are worse than the loss of later writes.
func (s *State) checkDataOf(target int) error {
	// Follow the chain of rollbacks that did not restore data, back to the revision before the first failed migration.
	first := target
	for next := target; next != 0 && s.migrationFailedAfter(next); {
		first = next
		r := s.History.Get(next)
		if next = r.BackTo; r.Restored() {
			break
		}
	}

	if first == target {
		return nil
	}

	return errs.Conflictf("several deploys have failed during or after their migrations: name revision %d for the data from before "+
		"the first, or revision %d for the data from before the last", first, target)
}

// migrationFailedAfter reports whether a later revision has begun a migration with a restore point and has not served,
// while no revision in between has served.
func (s *State) migrationFailedAfter(number int) bool {
	at := slices.IndexFunc(s.History, func(r *cluster.Revision) bool {
		return r.Number > number && r.Cause != cluster.ByRestart && (r.Phase.Serves() || r.Applied && r.BackedUp())
	})

	return at >= 0 && !s.History[at].Phase.Serves()
}

// RestorePointsOf returns the backups that have the data of a revision: those made before the first migration of a later
// one. It fails if there are none, or if another migration or a restore may have changed the data before they were made.
func RestorePointsOf(h cluster.History, number int) (migration *cluster.Revision, _ error) {
	for _, r := range h {
		if r.Number <= number {
			continue
		}
		if r.Restored() || r.Copy.InPlace() || r.Applied && r.Migrates && !r.BackedUp() {
			break
		}
		if r.Applied && r.BackedUp() {
			return r, nil
		}
	}

	return nil, errs.NotFoundf("no deploy has made a backup of the data of revision %d. Roll back without --data, and choose a backup with "+
		"'skep backup restore --time'", number)
}

// ChooseRestores sets Restores to the backups of a migration's restore points. backups has all that the client may see.
func (s *State) ChooseRestores(migration *cluster.Revision, backups []cluster.Backup) error {
	var caches []cluster.Backup
	for _, point := range migration.RestorePoints {
		for _, id := range point.Backups {
			at := slices.IndexFunc(backups, func(b cluster.Backup) bool { return b.ID == id && b.Snapshot != "" })
			switch {
			case !point.Done:
				continue
			case at < 0:
				return errs.NotFoundf("the backup %.12s from before the migration no longer exists: see 'skep backup ls'", id)
			}

			b := backups[at]
			if live := s.Service(b.Owner); b.Kind == cluster.BackupDump && (live == nil || live.Spec.Labels[labels.BackupLoadCommand] == "") {
				return errs.Invalidf("the backup %.12s is a dump: give the service %s the label %s, with 'skep service update --label-add'",
					b.ID, b.Service, labels.BackupLoadCommand)
			}

			if s.isUntouchedRedis(b.Owner, migration) {
				caches = append(caches, b)
			} else {
				s.Restores = append(s.Restores, b)
			}
		}
	}

	if len(s.Restores) == 0 { // the migration can only have been about them
		s.Restores = caches
	}

	return nil
}

// isUntouchedRedis reports whether a service is a Redis that a revision has not written. Migrations do not change one,
// and its old queues would run jobs a second time.
func (s *State) isUntouchedRedis(service string, r *cluster.Revision) bool {
	names := s.Databases(service)
	other := func(v skepapi.NodeVolume) bool { return slices.Contains(names, v.Name) && v.Database != "Redis" }
	written := func(w cluster.ServiceWrite) bool { return w.Name == service }

	return len(names) > 0 && !slices.ContainsFunc(s.Volumes, other) && !slices.ContainsFunc(r.Writes, written)
}

// VolumeFor returns the volume that the restore of a dump replaces, if exactly one of its service has a database.
// Otherwise it returns "", which asks for the defaults.
func (s *State) VolumeFor(b cluster.Backup) string {
	if all := s.Databases(b.Owner); b.Kind == cluster.BackupDump && len(all) == 1 {
		return all[0]
	}

	return ""
}

// Losses says in sentences which writes a rollback with data gives up, and which volumes stay.
func (s *State) Losses() (lines []string) {
	for _, b := range s.Restores {
		lines = append(lines, fmt.Sprintf("%s gives up its writes since %s (backup %.12s). They are set aside in a volume *%s*.",
			cmp.Or(b.Owner, b.Service), b.Started.UTC().Format(cluster.BackupTime), b.ID, cluster.AsideMark))
	}

	for _, v := range s.Volumes {
		restored := slices.ContainsFunc(s.Restores, func(b cluster.Backup) bool {
			return slices.ContainsFunc(b.Sources(), func(x cluster.TransferVolume) bool { return x.Name == v.Name || x.ID != "" && x.ID == v.ID })
		})
		if v.Kept && !restored && slices.ContainsFunc(v.Services, func(name string) bool { return s.Service(name) != nil }) {
			lines = append(lines, "The volume "+v.Name+" is not restored, and stays as it is.")
		}
	}

	return lines
}
