package revisions

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// An upgrade gives PostgreSQL another major version. Each of its stages is a one-off command on the database's volume,
// which leaves the old files alone. The service keeps its old spec until all have succeeded, so a failure only has to let
// it run again.

// upgradeReason is the cluster.Service.Hold of a database during its dump and load.
const upgradeReason = "its data is being copied into a new major version"

var upgradeStages = []cluster.UpgradeStage{cluster.UpgradeCheck, cluster.UpgradeDump, cluster.UpgradeLoad, cluster.UpgradeLoaded}

// runUpgradeJob creates the job for the present stage of the upgrade that comes before a step.
type runUpgradeJob struct {
	applyStep
	stage cluster.UpgradeStage
}

func (runUpgradeJob) isOperation() {}

func hasUpgrade(w cluster.ServiceWrite) bool { return w.Upgrade.Stage != "" }

func awaitsUpgrade(w cluster.ServiceWrite) bool { return w.Upgrade.Active() && !w.Done }

// continueUpgrade continues the upgrade that comes before a step. It returns false if the revision has failed.
func continueUpgrade(s *step, p *plan.Plan, x plan.Step, u *cluster.Upgrade) bool {
	s.r.Waits = fmt.Sprintf("the %s of %s, for PostgreSQL %d", u.Stage, x.Name, u.To)
	fail := func(reason, task string) bool {
		s.failWith(cluster.Failure{
			Code: cluster.FailedMigration, Service: x.Name, TaskID: task,
			Detail: fmt.Sprintf("service %s stays at PostgreSQL %d, with all its data: the %s for version %d has failed: %s",
				x.Name, u.From, u.Stage, u.To, reason),
		})

		return false
	}

	service, job := s.service(x.Name), s.View.Service(u.Job)
	switch {
	case service == nil:
		return fail("the service was removed", "")
	case u.Stage != cluster.UpgradeCheck && s.hold(service, upgradeReason):
		return true
	case u.Job == "":
		s.do(runUpgradeJob{applyStep{x, p}, u.Stage})
		return true
	case job == nil:
		return fail("its job was removed", "")
	}

	for _, t := range s.View.TasksOf(job.ID) {
		switch {
		case t.Status.State == cluster.StateComplete:
			s.ledger.Write(store.Services.Delete(job))
			u.Stage, u.Job = upgradeStages[slices.Index(upgradeStages, u.Stage)+1], ""
			return true
		case t.Status.State.Terminal():
			return fail(cmp.Or(t.Status.Err, t.Status.Message), t.ID)
		case t.NodeID != "" && s.View.Node(t.NodeID).Down():
			return fail("its node is down", "")
		}
	}

	return true
}

// removeUpgradeJobs ends the jobs of a revision that will not go on.
func removeUpgradeJobs(l *Ledger, r *cluster.Revision) {
	for _, w := range r.Writes {
		if job := l.View.Service(w.Upgrade.Job); job != nil {
			l.Write(store.Services.Delete(job))
		}
	}
}
