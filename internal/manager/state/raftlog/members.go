package raftlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/raft"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// Member is a manager in the Raft group.
type Member struct {
	ID     string
	Addr   string
	Voter  bool
	Leader bool
	// Reachable is known on the leader. Other managers know it only of the leader and themselves.
	Reachable bool
}

// joinWait limits how long a new manager may take to answer and to catch up.
const joinWait = 20 * time.Second

// Members returns the members of the group according to this manager.
func (l *Log) Members() []Member {
	f := l.raft.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	leader, _ := l.Leader()
	var out []Member
	for _, s := range f.Configuration().Servers {
		id := string(s.ID)
		out = append(out, Member{
			ID: id, Addr: string(s.Address), Voter: s.Suffrage == raft.Voter,
			Leader: id == leader, Reachable: id == leader || l.reachable(s.ID),
		})
	}
	return out
}

func (l *Log) reachable(id raft.ServerID) bool {
	return string(id) == l.cfg.ID || time.Since(l.transport.contact(id).answered) < l.cfg.Tick
}

func (l *Log) voters() (n int) {
	for _, m := range l.Members() {
		if m.Voter {
			n++
		}
	}
	return n
}

// AddVoter adds a manager to the group. It first gets the log without a vote, so that a manager
// that is unreachable or far behind never affects the quorum. AddVoter is idempotent and also
// changes the address of a member. It returns errs.ErrNotLeader, or errdefs.ErrUnavailable if the
// manager does not answer.
//
// admit, if it is not nil, is called when a new manager has caught up. If it returns an error, or if
// RemoveServer has removed the manager meanwhile, the manager gets no vote.
func (l *Log) AddVoter(ctx context.Context, id, addr string, admit func() error) error {
	if !l.IsLeader() {
		return errs.ErrNotLeader
	}
	for _, m := range l.Members() {
		if m.ID == id && m.Addr == addr && m.Voter {
			return nil
		}
		if m.Addr == addr && m.ID != id {
			return errs.Conflictf("the address %s belongs to the manager %s", addr, m.ID)
		}
	}
	sid, saddr := raft.ServerID(id), raft.ServerAddress(addr)
	l.transport.forget(sid) // so that catchUp does not rely on an answer from before this call
	if id != l.cfg.ID && !l.isVoter(id) {
		if err := l.wait(l.raft.AddNonvoter(sid, saddr, 0, enqueueWait)); err != nil {
			return err
		}
		err := l.catchUp(ctx, sid)
		if err == nil && admit != nil {
			err = admit()
		}
		if err != nil {
			// Remove the non-voter again. If that fails too, the next call of AddVoter continues with it.
			return errors.Join(err, l.wait(l.raft.RemoveServer(sid, 0, enqueueWait)))
		}
	}
	unlock, err := l.changing.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	if !slices.ContainsFunc(l.Members(), func(m Member) bool { return m.ID == id }) {
		return errs.Conflictf("manager %s was removed while it joined", id)
	}
	return l.wait(l.raft.AddVoter(sid, saddr, 0, enqueueWait))
}

func (l *Log) isVoter(id string) bool {
	for _, m := range l.Members() {
		if m.ID == id && m.Voter {
			return true
		}
	}
	return false
}

// catchUp waits until a member has all entries that were committed when it was added.
func (l *Log) catchUp(ctx context.Context, id raft.ServerID) error {
	ctx, cancel := context.WithTimeout(ctx, joinWait)
	defer cancel()
	goal := l.raft.CommitIndex()
	for l.transport.contact(id).lastEntry < goal {
		if poll.Sleep(ctx, l.cfg.Tick/100) != nil {
			return errs.Unavailablef("manager %s does not answer the leader", id)
		}
		if !l.IsLeader() {
			return errs.ErrNotLeader
		}
	}
	return nil
}

// CheckRemove returns errdefs.ErrFailedPrecondition if the group would lose its quorum without a
// manager. A new leader waits for the answers of the others first.
func (l *Log) CheckRemove(ctx context.Context, id string) error {
	for {
		voters, alive := l.without(id)
		if voters > 0 && alive >= voters/2+1 {
			return nil
		}
		if voters == 0 || !l.recentlyElected() {
			return precondition("can't remove member from the raft: this would result in a loss of quorum")
		}
		if poll.Sleep(ctx, l.cfg.Tick/100) != nil {
			return ctx.Err()
		}
	}
}

// recentlyElected reports whether this manager became the leader so recently that others may not
// have answered yet.
func (l *Log) recentlyElected() bool {
	since := l.since.Load()
	return l.IsLeader() && (since == nil || time.Since(*since) < l.cfg.Tick)
}

// without returns the number of voters without one manager, and how many of them answer.
func (l *Log) without(id string) (voters, alive int) {
	for _, m := range l.Members() {
		if !m.Voter || m.ID == id {
			continue
		}
		voters++
		if m.Reachable {
			alive++
		}
	}
	return voters, alive
}

func precondition(text string) error {
	return errdefs.ErrFailedPrecondition.WithMessage("rpc error: code = FailedPrecondition desc = " + text)
}

// RemoveServer removes a manager from the group, unless the group would lose its quorum. The
// leader does not remove itself. It transfers the leadership and returns ErrNotLeader, so that the
// caller asks the next leader. Idempotent.
func (l *Log) RemoveServer(ctx context.Context, id string) error {
	if !l.IsLeader() {
		return errs.ErrNotLeader
	}
	unlock, err := l.changing.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	found := false
	for _, m := range l.Members() {
		found = found || m.ID == id
	}
	if !found {
		return nil
	}
	if err := l.CheckRemove(ctx, id); err != nil {
		return err
	}
	if id == l.cfg.ID {
		if err := l.StepDown(); err != nil {
			return fmt.Errorf("leadership transfer: %w", err)
		}
		return errs.ErrNotLeader
	}
	l.transport.forget(raft.ServerID(id))
	return l.wait(l.raft.RemoveServer(raft.ServerID(id), 0, enqueueWait))
}
