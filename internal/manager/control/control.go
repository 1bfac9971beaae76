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

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/calls"
	"github.com/skep-dev/skep/internal/manager/raftlog"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/swarm/pki"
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

// API implements the calls of users on one manager. Each kind of object is a type in the file of
// its name, and API embeds them all. All methods are safe for concurrent use.
//
// A kind has an exported method for each call (UpdateService), which asks the leader if
// necessary, and an unexported one that does the work there (services.update).
type API struct {
	*manager
	swarmObject
	nodes
	services
	jobs
	tasks
	networks
	volumes
	secrets
	configs
}

// manager is this manager's access to the state. All kinds of objects use it.
type manager struct {
	Store *store.Store
	Raft  Raft
	// Calls has the calls of this package, and those of other packages that run on the leader.
	Calls *calls.Table
	// Identity is the certificate of this manager, for requests to external CAs.
	Identity *pki.Identity
	// Measured returns what nodes have reported to this manager. It returns errs.ErrNotLeader on
	// followers.
	Measured func(cluster.UsageQuery) (cluster.Usage, error)
	Rules    Rules
	Log      *slog.Logger
}

// New returns the API of a manager.
func New(st *store.Store, raft Raft, forward calls.Forwarder, log *slog.Logger) *API {
	return calls.Add(calls.New(st, raft, forward), func(t *calls.Table) *API {
		m := &manager{Store: t.Store, Raft: raft, Calls: t, Log: log}
		a := &API{
			manager: m, swarmObject: swarmObject{m}, nodes: nodes{m}, services: services{m}, jobs: jobs{m}, tasks: tasks{m},
			networks: networks{m}, volumes: volumes{m}, secrets: newSecrets(m), configs: newConfigs(m),
		}
		a.register()
		return a
	})
}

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

func (m *manager) propose(ctx context.Context, changes ...store.Change) error {
	return m.Calls.Propose(ctx, changes...)
}

func (m *manager) edit(ctx context.Context, f func(v store.View) ([]store.Change, error)) error {
	return m.Calls.Edit(ctx, f)
}

// stale reports whether the spec has changed since the user read the object. Control loops also
// create versions of an object, for example with the state of a node, but they do not change its
// spec.
func stale(read, spec, now uint64) bool { return read < spec || read > now }

func dockerError(err error) error { return calls.DockerError(err) }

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

func outOfSequence() error { return dockerError(errs.ErrStale) }
