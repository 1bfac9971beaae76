package raftlog

import (
	"testing"
	"testing/synctest"
	"time"
)

// heartbeatsOf returns when a leader gets the answers of a member to its heartbeats in the next ten seconds.
func heartbeatsOf(leader, member *manager) (answers []time.Time) {
	last := leader.transport.contact(member.self().ID).answered
	for range 1000 {
		time.Sleep(10 * time.Millisecond)
		if at := leader.transport.contact(member.self().ID).answered; at.After(last) {
			answers, last = append(answers, at), at
		}
	}
	return answers
}

func TestHeartbeatsAreSentTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := three(t, &network{hosts: map[string]*host{}})
		time.Sleep(2 * DefaultTick)
		answers := heartbeatsOf(ms[0], ms[1])
		if len(answers) != 25 {
			t.Errorf("%d heartbeats in ten seconds, want 25", len(answers))
		}
		synctest.Wait()
		if a, b := ms[0].transport.contact("m2").answered, ms[0].transport.contact("m3").answered; !a.Equal(b) {
			t.Errorf("the last heartbeats were %v apart", a.Sub(b))
		}
		for _, m := range ms {
			m.end()
		}
	})
}

// TestTimeoutsAreLongOnlyInAHealthyGroup: doubled timeouts would delay elections and the calls to a member that returns.
func TestTimeoutsAreLongOnlyInAHealthyGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ms := three(t, &network{hosts: map[string]*host{}})
		expect := func(state string, after, want time.Duration) {
			t.Helper()
			time.Sleep(after)
			if c := ms[0].raft.ReloadableConfig(); c.HeartbeatTimeout != want || c.ElectionTimeout != want {
				t.Errorf("%s: the timeouts are %v and %v, want %v", state, c.HeartbeatTimeout, c.ElectionTimeout, want)
			}
		}
		expect("all answer", 2*DefaultTick, 2*DefaultTick)
		ms[2].host.unplug(true)
		expect("one is silent", DefaultTick/2, DefaultTick)
		ms[2].host.unplug(false)
		expect("it is back", 5*DefaultTick, 2*DefaultTick)
		must(t, ms[0].StepDown())
		expect("another one leads", DefaultTick/4, DefaultTick)
		for _, m := range ms {
			m.end()
		}
	})
}
