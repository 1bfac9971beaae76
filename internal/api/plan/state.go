package plan

import (
	"iter"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// State is what a plan knows of a stack.
type State struct {
	revision.State
	// Record is nil only in the plans of clients, which then have no settings.
	Record *cluster.Stack
	// Obstacle is asked about the host names of the record. If it is nil, all are free.
	Obstacle Obstacle
	// RoutesAfter returns the routes of the whole swarm after some writes, by the names of their services. The writes
	// are by name too, with nil for a removal.
	RoutesAfter func(writes map[string]*swarm.ServiceSpec) map[string]*route.Service

	History cluster.History
	Now     time.Time

	// Tasks has those of all specs, by the id of their service.
	Tasks map[string][]swarm.Task
	// FailedJobs has the jobs whose last run has failed, and Ended the services that restart only after failures and
	// have a completed replica. Both are by id.
	FailedJobs, Ended map[string]bool
	// OneOffs are the specs of one-off commands, which keep their networks, secrets and configs.
	OneOffs []swarm.ServiceSpec
	// Visited has the names of the services whose sites have had requests recently, and Uncounted those of
	// which that is not known.
	Visited, Uncounted []string
	// LayerDatabases are those of the services that have not been released.
	LayerDatabases []cluster.LayerDatabase
	// Restores are the backups that a rollback with data restores.
	Restores []cluster.Backup
}

// Specs returns a copy of the spec of each service. The copies share their maps and lists with the state.
func (s *State) Specs() (all []*swarm.ServiceSpec) {
	for _, live := range s.Services {
		all = append(all, &live.Spec)
	}

	return all
}

// deployed reports whether a stack runs like the live content.
func (s *State) deployed(stack *compose.Stack) bool {
	live := s.Live().Stack
	return live != nil && revision.RunAlike(live, stack)
}

// applied returns the revisions that have written services and whose content is kept, each with that, the newest first.
func (s *State) applied() iter.Seq2[*cluster.Revision, *revision.Content] {
	return func(yield func(*cluster.Revision, *revision.Content) bool) {
		for _, r := range slices.Backward(s.History) {
			if c := s.Content(r.ConfigID); c != nil && r.Applied && !yield(r, c) {
				return
			}
		}
	}
}
