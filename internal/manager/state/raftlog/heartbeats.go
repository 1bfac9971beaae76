package raftlog

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// pacer makes a leader send its heartbeats to all members together, every fifth of a tick. Raft has a random timer for each
// member, of a tenth to a fifth of a tick, which wakes an idle leader nearly three times as often.
//
// Raft sends heartbeats at once when it is asked to verify its leadership. So pacer asks for that, and doubles Raft's timeouts
// meanwhile, which makes Raft's own timers a fallback. If a member does not answer or Raft is busy, it leaves the timing to Raft.
type pacer struct {
	log *Log

	pacing  bool        // the timeouts are doubled
	pending atomic.Bool // Raft has not answered the last request
}

// beat sends heartbeats if this manager leads a healthy group, and returns when to call it again. Only one goroutine may call it.
func (p *pacer) beat() time.Duration {
	l := p.log
	p.setPacing(l.raft.State() == raft.Leader && !p.pending.Load() && p.othersAnswer())
	if !p.pacing {
		return l.cfg.Tick
	}
	p.pending.Store(true)
	go func() { // ends with the leadership at the latest
		_ = l.wait(l.raft.VerifyLeader()) // Raft reports the loss of the leadership itself
		p.pending.Store(false)
	}()
	return l.cfg.Tick / 5
}

// othersAnswer reports whether the group has other members, and all have answered their last heartbeat.
func (p *pacer) othersAnswer() bool {
	l := p.log
	members := l.Members()
	for _, m := range members {
		if m.ID != l.cfg.ID && time.Since(l.transport.contact(raft.ServerID(m.ID)).answered) >= l.silence() {
			return false
		}
	}
	return len(members) > 1
}

// setPacing doubles Raft's timeouts, or restores them.
func (p *pacer) setPacing(pacing bool) {
	if pacing == p.pacing {
		return // a manager that has never led may have other timeouts; see Log.restoreVote
	}
	timeout := p.log.cfg.Tick
	if pacing {
		timeout *= 2
	}
	if err := p.log.reload(func(c *raft.ReloadableConfig) { c.HeartbeatTimeout, c.ElectionTimeout = timeout, timeout }); err != nil {
		p.log.cfg.Log.Warn("cannot change the timeouts of Raft", "err", err)
		return
	}
	p.pacing = pacing
}
