// Package control implements reads and writes of the swarm for users. It validates specs, fills in
// defaults, creates ids and proposes changes, and it returns objects as types of the Engine API.
// It runs on every manager. Followers forward calls to the leader. Control loops decide which
// tasks exist and where they run.
package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// Raft is this manager's member of the Raft group; see raftlog.Log.
type Raft interface {
	calls.Raft
	Members() []raftlog.Member
	// CheckRemove returns errdefs.ErrFailedPrecondition if the group would lose its quorum without
	// a manager.
	CheckRemove(ctx context.Context, nodeID string) error
}

// Filters are the Engine API's filters.
type Filters = filters.Filters

// API has the calls of users on one manager, by kind of object. The exported fields of a kind are set before the first
// call; after that all methods are safe for concurrent use.
//
// A kind has an exported method for each call (Services.Update), which asks the leader if necessary, and an unexported
// one that does the work there (Services.update).
type API struct {
	Swarm     *Swarm
	Nodes     *Nodes
	Services  *Services
	Jobs      *Jobs
	Tasks     *Tasks
	Networks  *Networks
	Volumes   *Volumes
	Secrets   *Secrets
	Configs   *Configs
	Proposals *Proposals
	Usage     *Usage

	// Store and Raft are this manager's own view of the swarm, for readers that must not wait for the leader.
	Store *store.Store
	Raft  Raft
	// Calls has the calls of this package, and those of other packages that run on the leader.
	Calls *calls.Table
}

// New returns the API of a manager.
func New(st *store.Store, raft Raft, forward calls.Forwarder, log *slog.Logger) *API {
	table := calls.New(st, raft, forward)
	table.TrialRaft = func(fork *store.Store) calls.Raft { return trialRaft{fork} }

	return calls.Add(table, func(t *calls.Table) *API {
		services := &Services{calls: t, store: t.Store, log: log}
		a := &API{
			Swarm:     &Swarm{calls: t, store: t.Store, raft: raft, log: log},
			Nodes:     &Nodes{calls: t, store: t.Store, raft: raft},
			Services:  services,
			Jobs:      &Jobs{calls: t, store: t.Store},
			Tasks:     &Tasks{calls: t, store: t.Store},
			Networks:  &Networks{calls: t, store: t.Store},
			Volumes:   &Volumes{calls: t, store: t.Store, raft: raft},
			Secrets:   newSecrets(t),
			Configs:   newConfigs(t),
			Proposals: &Proposals{calls: t, store: t.Store, rules: &services.Rules},
			Usage:     &Usage{calls: t, store: t.Store},
			Store:     t.Store,
			Raft:      raft,
			Calls:     t,
		}
		a.register()
		return a
	})
}

// WithDryRun returns a context whose writes change only a copy of the state; see calls.WithDryRun.
func WithDryRun(ctx context.Context) context.Context { return calls.WithDryRun(ctx) }

// none is an empty request or answer.
type none struct{}

// listReq, refReq and updateReq are the requests of most lists, reads and updates.
type listReq struct{ Filters Filters }

type refReq struct{ Ref string }

type updateReq[Spec any] struct {
	Ref     string
	Version uint64
	Spec    Spec
}

// stale reports whether the spec has changed since the user read the object. Control loops also
// create versions of an object, for example with the state of a node, but they do not change its
// spec. The arguments are versions of the object: the one that the user read, the one that last
// changed the spec, and the current one.
func stale(read, spec, current uint64) bool { return read < spec || read > current }

// Errors of Docker's managers start with the gRPC code, because Docker's daemon passes them on
// unchanged.

func invalid(format string, args ...any) error {
	return errs.Invalidf("rpc error: code = InvalidArgument desc = "+format, args...)
}

func alreadyExists(format string, args ...any) error {
	return errdefs.ErrAlreadyExists.WithMessage("rpc error: code = AlreadyExists desc = " + fmt.Sprintf(format, args...))
}

func precondition(format string, args ...any) error {
	return errdefs.ErrFailedPrecondition.WithMessage("rpc error: code = FailedPrecondition desc = " + fmt.Sprintf(format, args...))
}

// unknown returns an error without a kind (status 500), as in Docker.
func unknown(format string, args ...any) error {
	return errors.New("rpc error: code = Unknown desc = " + fmt.Sprintf(format, args...))
}

func outOfSequence() error { return calls.DockerError(errs.ErrStale) }

// IsOutOfSequence reports whether an update has failed because its object had changed.
func IsOutOfSequence(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), outOfSequence().Error())
}
