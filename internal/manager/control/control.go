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
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/filters"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/manager/raftlog"
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/swarm/pki"
)

// Raft is this manager's member of the Raft group; see raftlog.Log.
type Raft interface {
	// IsLeader reports whether this manager leads, as far as it knows.
	IsLeader() bool
	// VerifyLeader returns nil if this manager leads and its store has everything that was confirmed
	// before the call.
	VerifyLeader(ctx context.Context) error
	// Complete returns nil if the store can be read without a leader. OnDisk returns the state
	// with all entries in this manager's log.
	Complete() error
	OnDisk() (store.Frozen, error)
	// Propose writes all changes or none; see raftlog.Log.Propose.
	Propose(ctx context.Context, changes ...store.Change) error
	Members() []raftlog.Member
	// CheckRemove returns errdefs.ErrFailedPrecondition if the group would lose its quorum without
	// a manager.
	CheckRemove(ctx context.Context, nodeID string) error
}

// Forwarder sends a call to the leader. During an election it waits for a while and then returns
// errdefs.ErrUnavailable. Errors keep their kinds and texts. A call that writes is not repeated if
// the leader is lost before it answers.
type Forwarder interface {
	Forward(ctx context.Context, method string, writes bool, body []byte) ([]byte, error)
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
	grants
	audit
	gateway
}

// manager is this manager's access to the state. All kinds of objects use it.
type manager struct {
	Store   *store.Store
	Raft    Raft
	Forward Forwarder
	// Identity is the certificate of this manager, for requests to external CAs.
	Identity *pki.Identity
	// Measured returns what nodes have reported to this manager. It returns errs.ErrNotLeader on
	// followers.
	Measured func(cluster.UsageQuery) (cluster.Usage, error)
	Log      *slog.Logger

	calls map[string]call // by name
	disk  onDisk
}

// proposeWait limits how long a write may take.
const proposeWait = 15 * time.Second

// maxForwarded limits the size of a forwarded call.
const maxForwarded = 4 << 20

// New returns the API of a manager.
func New(st *store.Store, raft Raft, forward Forwarder, log *slog.Logger) *API {
	m := &manager{Store: st, Raft: raft, Forward: forward, Log: log, calls: map[string]call{}}
	m.disk.ioLock = keylock.NewMutex()
	a := &API{
		manager: m, swarmObject: swarmObject{m}, nodes: nodes{m}, services: services{m}, jobs: jobs{m}, tasks: tasks{m},
		networks: networks{m}, volumes: volumes{m}, secrets: newSecrets(m), configs: newConfigs(m), grants: grants{m}, audit: audit{m},
		gateway: gateway{m},
	}
	a.register()
	return a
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

// propose writes changes. Its errors have Docker's texts.
func (m *manager) propose(ctx context.Context, changes ...store.Change) error {
	ctx, cancel := context.WithTimeout(ctx, proposeWait)
	defer cancel()
	return dockerError(m.Raft.Propose(ctx, changes...))
}

// edits limits how often edit retries.
const edits = 20

// edit writes the changes that f returns, and calls f again if the state has changed meanwhile. It
// is for writes that do not depend on the exact version of an object.
func (m *manager) edit(ctx context.Context, f func(v store.View) ([]store.Change, error)) error {
	ctx, cancel := context.WithTimeout(ctx, proposeWait)
	defer cancel()
	for i := 0; ; i++ {
		changes, err := f(m.Store.View())
		if err != nil {
			return err
		}
		err = m.Raft.Propose(ctx, changes...)
		if !errors.Is(err, errs.ErrStale) || i == edits {
			return dockerError(err)
		}
	}
}

// stale reports whether the spec has changed since the user read the object. Control loops also
// create versions of an object, for example with the state of a node, but they do not change its
// spec.
func stale(read, spec, now uint64) bool { return read < spec || read > now }

func dockerError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errs.ErrStale):
		return outOfSequence()
	case errors.Is(err, raftlog.ErrLost):
		// Clients must not simply retry, because the write may have succeeded.
		return errs.Unavailablef("rpc error: code = Unavailable desc = %v", err)
	case errors.Is(err, context.DeadlineExceeded):
		return errs.Unavailablef("rpc error: code = DeadlineExceeded desc = the managers did not confirm the write in time; it may have been made")
	case errdefs.IsAlreadyExists(err):
		return alreadyExists("%s", err.Error())
	}
	return err
}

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

func outOfSequence() error { return unknown("update out of sequence") }
