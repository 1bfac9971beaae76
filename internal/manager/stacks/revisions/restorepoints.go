package revisions

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/readiness"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	// backupWait is how long a revision tries to make its restore points before it is held.
	backupWait = 10 * time.Minute
	// backupRetry is the shortest time between two attempts. The pause grows to a fifth of the time so far.
	backupRetry = 10 * time.Second
)

// restorePoints returns those that a migration needs. They are local for the services that have no target.
func restorePoints(v store.View, p *plan.Plan) []cluster.RestorePoint {
	points := p.RestorePoints(func(id string) bool { return slot.WantsBackups(v, v.Service(id)) })
	for i := range points {
		points[i].Local = v.Target("") == nil || !slot.HasBackups(v, v.ServiceByName(points[i].Service))
	}

	return points
}

// awaitsDatabases starts the databases of a returning stack before its migration, and reports whether they have yet to
// run. One that does not start fails the revision.
func (s *step) awaitsDatabases(p *plan.Plan) bool {
	r, early := s.r, p.EarlySteps()
	for _, x := range early {
		if !slices.Contains(r.Order.Early, x.Name) {
			r.Order.Early = append(r.Order.Early, x.Name)
		}
	}

	if len(early) > 0 {
		for _, x := range slices.Concat(p.MissingObjects(), early) {
			s.do(applyStep{x, p})
		}
		r.Waits = "its databases to start, for their backups"

		return true
	}

	for _, name := range r.Order.Early {
		switch status, observed := s.services[name]; {
		case status.failure != nil:
			s.failWith(*status.failure)
			return true
		case !observed, status.serves:
		case s.Now.Sub(r.Entered(cluster.Waiting)) < readiness.DefaultTimeout:
			r.Waits = "its databases to start, for their backups"
			return true
		}
	}

	return false
}

// backUp makes the restore points of a migration. It never lets the migration run without one, unless a user has
// accepted that. A local one is tried only once while its node is up, since a stack without backups is not blocked.
func (s *step) backUp() {
	r := s.r
	waited := s.Now.Sub(r.Entered(cluster.BackingUp))
	var missing []cluster.Risk
	running := false

	r.Waits = ""
	for i := range r.RestorePoints {
		point := &r.RestorePoints[i]
		risk := plan.NoRestorePoint(point.Service, "", "")
		if point.Done || slices.ContainsFunc(r.Accepted, risk.Is) || s.service(point.Service) == nil {
			continue
		}

		running = s.followBackups(point) || running
		if point.Done {
			continue
		}

		isIdle := point.Local && len(point.Backups) == 0
		awaitsNode := isIdle && dataIsAway(s.View, s.service(point.Service))
		if awaitsNode {
			point.Tried, point.Err = time.Time{}, "the node with its data is down"
		}
		if isIdle && !point.Tried.IsZero() {
			warn(r, "service "+point.Service+" has no restore point, so the migration cannot be undone for it: "+point.Err)
			continue
		}
		if !awaitsNode && len(point.Backups) == 0 && s.Now.Sub(point.Tried) >= max(backupRetry, waited/5) {
			s.do(backUp{point.Service, point.Local})
		}

		r.Waits = cmp.Or(r.Waits, strings.TrimSuffix("the backup of "+point.Service+": "+point.Err, ": "))
		missing = append(missing, plan.NoRestorePoint(point.Service, cmp.Or(point.Err, "it has not begun"), "Correct the cause and deploy again"))
	}

	switch {
	case len(missing) == 0:
		if p := s.plan(); p != nil {
			s.apply(p)
		}
	case waited >= backupWait && !running: // a large backup may take longer
		r.Blocked = missing
		r.Enter(cluster.Blocked, s.Now)
	}
}

// dataIsAway reports whether a volume of a service is on a node that is not up.
func dataIsAway(v store.View, s *cluster.Service) bool {
	return slices.ContainsFunc(slot.FirstUses(v, s), func(u slot.Use) bool {
		home := v.Node(slot.Home(v, u.Volume))
		return u.Keep && home != nil && !home.Up()
	})
}

// followBackups updates a restore point from its backups, and reports whether one of them is being made. After a failure,
// the point has none.
func (s *step) followBackups(point *cluster.RestorePoint) (running bool) {
	var stored []string
	pending := false

	for _, id := range point.Backups {
		b := store.Backups.Get(s.View, id)
		switch {
		case b == nil:
			point.Backups, point.Err = nil, "it was cancelled"
			return false
		case b.Stored() && b.Spare: // a dump that is not needed, since the same request has copied all volumes
		case b.Stored(), b.Local() && b.State == cluster.BackupDone:
			stored = append(stored, id)
		case b.Over():
			point.Backups, point.Err = nil, sanitize.Shorten(sanitize.Line(b.Err), maxWarning)
			return false
		default:
			pending, running = true, running || b.State == cluster.BackupRunning
			point.Err = cmp.Or(sanitize.Shorten(sanitize.Line(b.Err), maxWarning), point.Err)
		}
	}

	if len(point.Backups) > 0 && !pending {
		point.Backups, point.Done, point.Err = stored, true, ""
	}

	return running
}
