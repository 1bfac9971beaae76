// Package calls runs the reads and writes of a manager's clients on the manager that can answer them: this one, or
// the leader. Managers of different versions call each other, so a call keeps its name and the JSON of its request
// and its answer.
package calls

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/keylock"
	"github.com/skep-dev/skep/internal/manager/state/store"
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
}

// Forwarder sends a call to the leader. During an election it waits for a while and then returns
// errdefs.ErrUnavailable. Errors keep their kinds and texts. A call that writes is not repeated if
// the leader is lost before it answers.
type Forwarder interface {
	Forward(ctx context.Context, method string, writes bool, body []byte) ([]byte, error)
}

// Table has the calls of one manager. All are registered before the first one runs.
type Table struct {
	Store *store.Store

	raft Raft
	// Forwarder reaches the leader.
	Forwarder Forwarder
	// TrialRaft returns a group that applies proposals only to a copy of the state. If it is nil, dry runs fail.
	TrialRaft func(fork *store.Store) Raft

	calls    map[string]call // by name
	parts    []func(*Table)  // register the calls; see Add
	disk     onDisk
	isDryRun bool
}

// ErrNoCluster is the error of a call that finds the store empty.
var ErrNoCluster = errs.Unavailablef("this manager does not have the swarm's state yet")

// maxForwarded limits the size of a forwarded call.
const maxForwarded = 4 << 20

// New returns the table of a manager.
func New(st *store.Store, raft Raft, forward Forwarder) *Table {
	t := &Table{Store: st, raft: raft, Forwarder: forward, calls: map[string]call{}}
	t.disk.ioLock = keylock.NewMutex()
	Register(t, "swarm.index", LeaderOnly, t.index)
	Register(t, dryRunCall, LeaderOnly, t.dryRun)
	return t
}

// Add returns build(t), which registers the calls of a package. build runs again with another table when reads are
// answered from the state on disk.
func Add[T any](t *Table, build func(*Table) T) T {
	t.parts = append(t.parts, func(other *Table) { build(other) })
	return build(t)
}

// Kinds returns the kind of each call by its name.
func (t *Table) Kinds() map[string]Kind {
	all := map[string]Kind{}
	for name, c := range t.calls {
		all[name] = c.Kind
	}
	return all
}

// Kind says which managers can answer a call.
type Kind struct {
	// Writes changes the state. The call is not repeated if the leader was lost before it
	// answered.
	Writes bool
	// Replicated reads only replicated state. Followers can answer it when they have everything
	// that the leader has.
	Replicated bool
	// StaleOK means that any manager can answer the call while there is no leader.
	StaleOK bool
}

// Kinds of calls.
var (
	Writes        = Kind{Writes: true}
	ReadsObserved = Kind{StaleOK: true}                   // reads what the leader observes
	Reads         = Kind{StaleOK: true, Replicated: true} // reads what is in the log
	LeaderOnly    = Kind{}                                // needs the leader
)

// call is a call that managers forward to the leader.
type call struct {
	Kind
	answer func(ctx context.Context, body []byte) ([]byte, error)
}

// Register registers f as a call.
func Register[Req, Resp any](t *Table, name string, k Kind, f func(context.Context, Req) (Resp, error)) {
	t.calls[name] = call{k, func(ctx context.Context, body []byte) ([]byte, error) {
		var req Req
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, errs.Invalidf("%s: %v", name, err)
		}
		resp, err := f(ctx, req)
		if err != nil {
			return nil, err
		}
		if raw, is := any(resp).(json.RawMessage); is {
			return raw, nil
		}
		return json.Marshal(resp)
	}}
}

// Handle handles a call from another manager. It returns errs.ErrNotLeader if this manager does
// not lead.
func (t *Table) Handle(ctx context.Context, name string, body []byte) ([]byte, error) {
	c, known := t.calls[name]
	if !known {
		return nil, errs.NotImplementedf("the leader does not know the call %q: finish the upgrade with 'skep swarm upgrade'", name)
	}
	if len(body) > maxForwarded {
		return nil, errs.Invalidf("%s: a call of %d bytes is too long", name, len(body))
	}
	// A write needs no confirmation: its entry is only committed if this manager still leads.
	if !t.raft.IsLeader() || !c.Writes && t.raft.VerifyLeader(ctx) != nil {
		return nil, errs.ErrNotLeader
	}
	return c.answer(ctx, body)
}

// Ask runs a call of this manager's clients here or on the leader, depending on its kind.
func Ask[Req, Resp any](ctx context.Context, t *Table, name string, req Req, f func(context.Context, Req) (Resp, error)) (Resp, error) {
	k := t.calls[name].Kind
	if writes, isDryRun := ctx.Value(dryRunKey{}).(*[]dryCall); isDryRun && k.Writes {
		return askDryRun[Resp](ctx, t, writes, name, req)
	}

	if t.raft.IsLeader() && (k.Writes || t.raft.VerifyLeader(ctx) == nil) {
		if resp, err := f(ctx, req); !errors.Is(err, errs.ErrNotLeader) {
			return resp, err
		}
	}
	var resp Resp
	var err error
	if k.Writes {
		if err := t.checkLeaderRelease(ctx); err != nil {
			return resp, err
		}
	}
	if k.Replicated {
		var caughtUp bool
		if caughtUp, err = t.Follow(ctx, followWait); caughtUp {
			return f(ctx, req)
		}
	}
	if !noLeader(err) { // if Follow has found no leader, forwarding would only wait as long again
		err = t.forward(ctx, name, k.Writes, req, &resp)
	}
	if !k.StaleOK || !noLeader(err) {
		return resp, err
	}
	if err := t.raft.Complete(); err != nil {
		err = t.fromDisk(ctx, name, req, &resp)
		return resp, err
	}
	return f(ctx, req)
}

// checkLeaderRelease returns an error if the swarm is still led by a release before the previous one, which would
// misunderstand the writes of this manager.
func (t *Table) checkLeaderRelease(ctx context.Context) error {
	isOld := func(v store.View) bool { return v.Cluster() != nil && v.Format() < cluster.PreviousFormat }
	if !isOld(t.Store.View()) {
		return nil
	}

	// This manager may only lack the entry that has raised the format.
	if _, err := t.Follow(ctx, followWait); err != nil && t.raft.Complete() != nil {
		return err
	}
	if v := t.Store.View(); isOld(v) {
		return store.RequireFormat(v, cluster.PreviousFormat, "changing the swarm")
	}

	return nil
}

// noLeader reports whether err means that a manager could reach no leader.
func noLeader(err error) bool {
	return errdefs.IsUnavailable(err) && !errors.Is(err, errs.ErrDemoted) || errdefs.IsDeadlineExceeded(err)
}

// diskCacheTime is how long the state from disk is used before it is read again. Without a leader it
// does not change.
const diskCacheTime = 5 * time.Second

// onDisk caches the state with all entries in this manager's log.
type onDisk struct {
	ioLock keylock.Mutex // held while reading
	state  *Table
	until  time.Time
}

// fromDisk answers a read on a manager that has not heard from a leader since its start. Its store is only as new as the
// last snapshot, so the answer comes from the state on disk, which includes the log and is cached for diskCacheTime.
func (t *Table) fromDisk(ctx context.Context, name string, req, resp any) error {
	if err := t.disk.ioLock.LockContext(ctx); err != nil {
		return err
	}
	defer t.disk.ioLock.Unlock()
	if now := time.Now(); !now.Before(t.disk.until) {
		t.disk.state = nil
		state, err := t.raft.OnDisk()
		if err != nil {
			return err
		}
		st, err := state.Thaw()
		if err != nil {
			return err
		}
		t.disk.state, t.disk.until = New(st, t.raft, t.Forwarder), now.Add(diskCacheTime)
		for _, build := range t.parts {
			build(t.disk.state)
		}
	}
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	out, err := t.disk.state.calls[name].answer(ctx, body)
	if err != nil {
		return err
	}
	return decode(name, out, resp)
}

// decode decodes the answer of a call into what resp points to.
func decode(name string, out []byte, resp any) error {
	if raw, is := resp.(*json.RawMessage); is {
		*raw = out
	} else if err := json.Unmarshal(out, resp); err != nil {
		return fmt.Errorf("%s: the answer: %w", name, err)
	}
	return nil
}

// Timeouts and intervals of followers.
const (
	followWait    = 500 * time.Millisecond // to catch up with the leader, which can answer instead
	minFollowPoll = time.Millisecond       // between two checks of the store; doubles up to maxFollowPoll
	maxFollowPoll = 50 * time.Millisecond
)

// index returns the number of the leader's last entry.
func (t *Table) index(context.Context, struct{}) (uint64, error) { return t.Store.View().Index(), nil }

// Follow waits until this manager's store has everything that was confirmed before the call. It
// returns false after the timeout, and an error if no leader answers.
func (t *Table) Follow(ctx context.Context, within time.Duration) (bool, error) {
	index, err := Ask(ctx, t, "swarm.index", struct{}{}, t.index)
	if err != nil {
		return false, err
	}
	end := time.Now().Add(within)
	for poll := minFollowPoll; t.Store.View().Index() < index; poll = min(2*poll, maxFollowPoll) {
		if time.Now().Add(poll).After(end) {
			return false, nil
		}
		select {
		case <-time.After(poll):
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	return true, nil
}

// forward has the leader answer a call, and decodes the answer into what resp points to. writes means that the call changes
// the state, so that it is not repeated if the leader is lost.
func (t *Table) forward(ctx context.Context, name string, writes bool, req, resp any) error {
	body, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	out, err := t.Forwarder.Forward(ctx, name, writes, body)
	if err != nil {
		return err
	}
	return decode(name, out, resp)
}
