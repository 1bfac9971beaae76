package standby

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/volumedata/datacall"
)

var (
	validSnapshot = regexp.MustCompile(`^[a-z0-9]{1,64}$`)
	errNoSnapshot = errors.New("its node has named no snapshot")
)

// pass is one makePass under way.
type pass struct {
	*Loop
	makePass
	history *history // Loop.mu guards it
	cpu     time.Duration
}

func (l *Loop) makePass(ctx context.Context, j makePass) {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()

	p := &pass{Loop: l, makePass: j}
	req := datacall.Request{
		Op: datacall.Snapshot, Standbys: p.standbys, Pause: j.set.pauseLimit(), Automatic: j.set.Unit.isAutomatic(l.Store.View()),
	}
	if j.target != nil {
		req.Peer = datacall.Peer{NodeID: j.target.ID, Addr: j.target.Status.Addr}
	}

	began := time.Now()
	l.edit(func() {
		p.history = l.facts.history(j.set)
		p.history.running, p.history.began = true, began
		req.Thorough, req.Bases = p.history.thorough, l.facts.basesOn(j.set, req.Peer.NodeID)
	})
	defer l.edit(func() {
		p.history.running, p.history.cpu = false, [2]time.Duration{p.cpu, p.history.cpu[0]}
	})

	reply, err := l.Nodes.Call(ctx, l.Store.View().Node(j.set.Unit.Home), req, nil, nil)
	if err == nil && !validSnapshot.MatchString(reply.Snapshot) {
		err = errNoSnapshot
	}
	p.cpu = max(reply.CPU, 0)
	l.edit(func() { p.history.noteSnapshot(began, reply, err) })

	if err == nil && j.target != nil {
		p.feedStandby(ctx, reply, reply.TakenAt(began), req.Bases)
	}
}

// pauseLimit returns for how long a pass may freeze the tasks of the set.
func (s *Set) pauseLimit() time.Duration {
	limit := cluster.MaxPassPause
	for _, service := range s.Services {
		limit = min(limit, cmp.Or(service.Options().BackupFreezeLimit, limit))
	}

	return limit
}

// basesOn returns the snapshot of each volume of a set that a node has a complete standby of.
func (f *facts) basesOn(s *Set, nodeID string) map[string]string {
	bases := map[string]string{}
	if have := f.nodes[nodeID]; have != nil {
		for _, o := range s.Volumes {
			if x := have.standbys[o.Name]; x.Copy == o.Copy && validSnapshot.MatchString(x.Snapshot) {
				bases[o.Name] = x.Snapshot
			}
		}
	}

	return bases
}

// noteSnapshot records the result of a datacall.Snapshot that began at a time.
func (h *history) noteSnapshot(began time.Time, reply datacall.Reply, err error) {
	h.obstacle, h.pause = reply.Obstacle, reply.Pause
	if reply.Obstacle == datacall.TooSlow {
		h.slow, h.thorough = h.slow+1, true
	}
	if err != nil {
		h.err = err.Error()
		return
	}

	h.slow, h.err, h.same = 0, "", reply.TakenAt(began)
	if reply.Snapshot != h.snapshot {
		h.snapshot, h.changed = reply.Snapshot, h.same
	}
}

// feedStandby makes the standby the snapshot of a reply, which is of a time. had has the snapshots that it was of.
func (p *pass) feedStandby(ctx context.Context, snapshot datacall.Reply, at time.Time, had map[string]string) {
	unchanged := true
	for i := range p.standbys {
		x := &p.standbys[i]
		x.Snapshot, x.At = snapshot.Snapshot, at
		unchanged = unchanged && had[x.Name] == x.Snapshot
	}

	var sent, received datacall.Reply
	var err error
	if unchanged {
		received, err = p.call(ctx, callTimeout, p.target.ID, datacall.Request{Op: datacall.Confirm, Standbys: p.standbys})
	} else {
		req := datacall.Request{Standbys: p.standbys, Bases: snapshot.Bases, Size: snapshot.Size}
		pair := datacall.Pair{From: p.Store.View().Node(p.set.Unit.Home), To: p.target, Send: req, Receive: req}
		pair.Send.Op, pair.Receive.Op = datacall.Offer, datacall.Mirror
		sent, received, err = p.Nodes.CallPair(ctx, pair)
	}
	p.cpu += max(sent.CPU, 0) + max(received.CPU, 0)

	if err != nil {
		p.outdate(p.target.ID)
		p.edit(func() { p.history.noteFailure(p.target.ID, cmp.Or(received.Obstacle, sent.Obstacle), err) })
		return
	}

	p.edit(func() {
		p.history.failures = 0
		delete(p.history.refusals, p.target.ID)
		if have := p.facts.nodes[p.target.ID]; have != nil {
			for _, x := range p.standbys {
				have.standbys[x.Name] = x
			}
		}
	})
}

// noteFailure records that a pass has not reached the standby on a node. Other nodes are tried if that lacks room, or fails again.
func (h *history) noteFailure(nodeID string, obstacle datacall.Obstacle, err error) {
	h.err = err.Error()
	h.failures++

	if obstacle == datacall.NoRoom || h.failures > 1 {
		h.refusals[nodeID] = refusal{time.Now(), obstacle == datacall.NoRoom}
	} else {
		h.obstacle = datacall.Outdated
	}
}
