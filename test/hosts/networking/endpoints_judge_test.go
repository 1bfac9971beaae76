//go:build root

package networking

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
)

// staleAfter is how long an answer may point at a task that is gone.
const staleAfter = time.Second

// lifespan is what is known of one task.
type lifespan struct {
	id, node string
	addrs    []string // in the overlay network
	// gone is when the task's process exited, or zero while it runs. If the task was lost with its host, it
	// is when the cluster marked the host as down, the earliest time at which that is known.
	gone time.Time
	cut  bool
	up   time.Time // when it was first seen running
}

// end records the task's end, unless an earlier one is known. cut says that the leader has marked its host as down
// without having heard of an end. That replaces an earlier exit, whose report the power cut has prevented.
func (l *lifespan) end(at time.Time, cut bool) {
	if !l.cut && (cut || l.gone.IsZero() || at.Before(l.gone)) {
		l.gone, l.cut = at, cut
	}
}

// timeline records what really happened. Answers are judged against it.
type timeline struct {
	tasks map[string]*lifespan
	// disconnected holds, by host name, the intervals in which a node had no session with a leader: from the
	// loss of a leader until the node finds the next, and from a power cut until the node is ready again. The
	// node gets no updates then, and exits of its tasks are reported only afterwards.
	disconnected map[string][]workload.Span
	vip          string
	done         []event // what the test did
}

type event struct {
	at   time.Time
	what string
}

// around describes the events near the time of an answer, for a failure message.
func (h *timeline) around(a workload.Answer) string {
	all := []event{{a.At(), fmt.Sprintf("-> %s asked on %s", a.Kind, a.Node)}}
	add := func(at time.Time, what string, args ...any) {
		if d := at.Sub(a.At()); d > -4*time.Second && d < 2*time.Second {
			all = append(all, event{at, fmt.Sprintf(what, args...)})
		}
	}
	for _, e := range h.done {
		add(e.at, "%s", e.what)
	}
	for _, l := range h.tasks {
		add(l.up, "%s on %s (%v) is seen to run", l.id, l.node, l.addrs)
		add(l.gone, "%s on %s (%v) is gone", l.id, l.node, l.addrs)
	}
	for node, spans := range h.disconnected {
		for _, s := range spans {
			add(s.From, "%s hears no leader", node)
			add(s.Until, "%s hears a leader", node)
		}
	}
	slices.SortFunc(all, func(a, b event) int { return a.at.Compare(b.at) })
	text := ""
	for _, e := range all {
		text += e.at.Format(workload.TimeFormat) + " " + e.what + "\n"
	}
	return text
}

// known returns the earliest time at which the swarm could know that a task was gone. A node that loses its session within
// staleAfter of an exit may not have reported it yet, and does so only when it has the next one.
func (h *timeline) known(l *lifespan) (time.Time, bool) {
	if l.gone.IsZero() {
		return time.Time{}, false
	}
	at := l.gone
	if l.cut {
		return at, true
	}
	for _, s := range h.disconnected[l.node] {
		unreported := workload.Span{From: s.From.Add(-staleAfter), Until: s.Until}
		if unreported.Contains(at) {
			if s.Until.IsZero() {
				return time.Time{}, false
			}
			at = s.Until
		}
	}
	return at, true
}

// age returns for how long the answering node could have known that a task was gone. It returns a
// negative duration or false if the node could not know.
func (h *timeline) age(a workload.Answer, l *lifespan) (time.Duration, bool) {
	at, ok := h.known(l)
	if !ok {
		return 0, false
	}
	for _, s := range h.disconnected[a.Node] {
		if s.Contains(a.At()) {
			return 0, false
		}
		if s.From.Before(a.At()) && s.Until.After(at) {
			at = s.Until
		}
	}
	return a.At().Sub(at), true
}

// judge returns how stale an answer is, or a complaint if the answer is invalid. Each part of the
// answer counts with the least stale task that it can refer to, and the stalest part decides.
func (h *timeline) judge(a workload.Answer) (worst time.Duration, task, complaint string) {
	for _, got := range a.Got {
		var meant []*lifespan
		if at, err := netip.ParseAddr(got); err == nil && at.Is6() {
			got = pairedIPv4(at)
		}
		switch strings.TrimSuffix(a.Kind, "6") {
		case "name":
			if got != h.vip {
				return 0, "", fmt.Sprintf("the name's address is %s, the service's is %s", got, h.vip)
			}
			continue
		case "tasks":
			for _, l := range h.tasks {
				if slices.Contains(l.addrs, got) {
					meant = append(meant, l)
				}
			}
		default:
			if l := h.tasks[got]; l != nil {
				meant = append(meant, l)
			}
		}
		if len(meant) == 0 {
			return 0, "", got + " was never a task's"
		}
		age, id := time.Duration(1<<62), ""
		for _, l := range meant {
			d, gone := h.age(a, l)
			if !gone {
				age = 0
				break
			}
			if d < age {
				age, id = d, l.id
			}
		}
		if age > worst {
			worst, task = age, id
		}
	}
	return worst, task, ""
}

// dying is how long before its recorded end a process may have closed its sockets.
const dying = 250 * time.Millisecond

// calm reports whether a failed connection has no excuse: from a second before the attempt, no task
// started, stopped or was about to, and the node was connected to the leader.
func (h *timeline) calm(a workload.Answer) bool {
	from, until := a.At().Add(-staleAfter), a.At().Add(time.Duration(a.Took))
	meets := func(s workload.Span) bool { return s.From.Before(until) && (s.Until.IsZero() || s.Until.After(from)) }
	if slices.ContainsFunc(h.disconnected[a.Node], meets) {
		return false
	}
	for _, l := range h.tasks {
		// A task runs shortly before it listens, and is seen running shortly after.
		if !l.up.IsZero() && meets(workload.Span{From: l.up.Add(-staleAfter), Until: l.up.Add(staleAfter)}) {
			return false
		}
		if l.gone.IsZero() {
			continue
		}
		began := l.gone.Add(-dying)
		for _, s := range h.disconnected[l.node] {
			if s.Contains(l.gone) { // it was unreachable from the moment its host was disconnected
				began = s.From
			}
		}
		if at, _ := h.known(l); meets(workload.Span{From: began, Until: at}) {
			return false
		}
	}
	return true
}

// TestStaleAnswerDetection tests TestNoStaleEndpoints's verdicts on synthetic timelines.
func TestStaleAnswerDetection(t *testing.T) {
	start := time.Unix(1000, 0)
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	h := &timeline{vip: "10.0.0.2", disconnected: map[string][]workload.Span{"n2": {{From: at(4000), Until: at(6000)}}, "n3": {{From: at(9000)}}},
		tasks: map[string]*lifespan{
			"live":  {id: "live", node: "n1", addrs: []string{"10.0.0.3"}},
			"dead":  {id: "dead", node: "n1", addrs: []string{"10.0.0.4"}, gone: at(1000)},
			"again": {id: "again", node: "n1", addrs: []string{"10.0.0.5"}, gone: at(1000)},
			"heir":  {id: "heir", node: "n2", addrs: []string{"10.0.0.5"}},
			"mute":  {id: "mute", node: "n2", addrs: []string{"10.0.0.6"}, gone: at(4500)},
			"lost":  {id: "lost", node: "n3", addrs: []string{"10.0.0.7"}, gone: at(9500), cut: true},
		}}
	for _, c := range []struct {
		what       string
		node, kind string
		asked      int
		got        string
		stale      bool
		wrong      bool
	}{
		{"a living task", "n1", "tasks", 5000, "10.0.0.3", false, false},
		{"gone for half a second", "n1", "tasks", 1500, "10.0.0.4", false, false},
		{"gone for longer", "n1", "tasks", 2100, "10.0.0.4", true, false},
		{"an address with a new owner", "n1", "tasks", 9000, "10.0.0.5", false, false},
		{"an address nobody had", "n1", "tasks", 1500, "10.0.0.9", false, true},
		{"a task nobody had", "n1", "vip", 1500, "stranger", false, true},
		{"a gone task answers", "n1", "mesh", 2100, "dead", true, false},
		{"asked on a deaf node", "n2", "tasks", 5500, "10.0.0.4", false, false},
		{"asked on a node that just hears again", "n2", "tasks", 6500, "10.0.0.4", false, false},
		{"asked on a node that hears again", "n2", "tasks", 7100, "10.0.0.4", true, false},
		{"ended on a deaf node", "n1", "tasks", 6900, "10.0.0.6", false, false},
		{"ended on a node that was deaf", "n1", "tasks", 7100, "10.0.0.6", true, false},
		{"on a lost host, just noticed", "n1", "tasks", 10400, "10.0.0.7", false, false},
		{"on a lost host, noticed", "n1", "tasks", 10600, "10.0.0.7", true, false},
		{"the service's address", "n1", "name", 1500, "10.0.0.2", false, false},
		{"another address", "n1", "name", 1500, "10.0.0.3", false, true},
	} {
		age, _, complaint := h.judge(workload.Answer{Asked: at(c.asked).UnixNano(), Node: c.node, Kind: c.kind, Got: []string{c.got}})
		if stale := age > staleAfter; stale != c.stale || (complaint != "") != c.wrong {
			t.Errorf("%s: stale by %v, %q", c.what, age, complaint)
		}
	}
	for _, c := range []struct {
		what  string
		node  string
		asked int
		calm  bool
	}{
		{"long before", "n1", 500, false}, // the request takes a second, in which the first tasks exit
		{"all quiet", "n1", 2500, true},
		{"on a deaf node", "n2", 4500, false},
		{"something ends on a deaf node", "n1", 5500, false},
		{"a host is down", "n1", 9200, false},
		{"a host was down", "n1", 10600, true},
	} {
		if got := h.calm(workload.Answer{Asked: at(c.asked).UnixNano(), Took: int64(time.Second), Node: c.node}); got != c.calm {
			t.Errorf("%s: calm is %v", c.what, got)
		}
	}
}

// TestAnExitJustBeforeItsNodeFails: the report of an exit can be lost with its node's daemon or power, the more likely the
// busier the machine is. Other nodes then rightly answer with the task until that node is back or down.
func TestAnExitJustBeforeItsNodeFails(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(1000, 0).Add(time.Duration(ms) * time.Millisecond) }
	for _, c := range []struct {
		what                string
		exit, down, staleAt int // milliseconds; the node fails at 2000 and is back at 6000
	}{
		{"its daemon is killed", 1900, 0, 7000},
		{"its power is cut", 1900, 4600, 5600},
		{"it had time to report", 900, 0, 1900},
	} {
		task := &lifespan{id: "t", node: "n2", addrs: []string{"10.0.0.3"}}
		task.end(at(c.exit), false)
		if c.down > 0 {
			task.end(at(c.down), true)
			task.end(at(c.down+500), true) // the next poll
		}
		h := &timeline{
			tasks:        map[string]*lifespan{"t": task},
			disconnected: map[string][]workload.Span{"n2": {{From: at(2000), Until: at(6000)}}},
		}

		for asked, stale := range map[int]bool{c.staleAt - 50: false, c.staleAt + 50: true} {
			age, _, _ := h.judge(workload.Answer{Asked: at(asked).UnixNano(), Node: "n1", Kind: "tasks", Got: task.addrs})
			if (age > staleAfter) != stale {
				t.Errorf("%s: at %d ms, the answer is stale by %v", c.what, asked, age)
			}
		}
	}
}
