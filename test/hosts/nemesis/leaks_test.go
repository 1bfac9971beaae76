//go:build root

package nemesis

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/workload"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// usageOf lists a machine's resources that could leak. It excludes the host's own network
// namespaces, which are visible in the machine and change independently.
type resourceUsage struct {
	things              []string // links, mounts (including namespaces), cgroups and container processes
	descriptors, memory int      // of the daemon; memory is anonymous RSS in KiB
}

// Allowed growth of a daemon during the test, in addition to the writes that it stores. The number
// of connections varies, and the heap releases freed memory slowly.
const (
	moreDescriptors = 30
	moreMemory      = 96 << 10 // KiB
	memoryPerWrite  = 8        // KiB
)

func usageOf(f *fleet.Fleet, machine string) (h resourceUsage) {
	f.T.Helper()
	h.things = strings.Fields(f.Inside(machine, `ip -o link | cut -d' ' -f2; cut -d' ' -f2 /proc/self/mounts | grep -v ^/run/netns
		find /sys/fs/cgroup -type d -path "*/`+f.Bridge()+"/"+machine+`/containers/*" ! -name backup
		cat /proc/[0-9]*/comm 2>/dev/null | grep -E 'shim|runc|whoami'; true`))
	use := strings.Fields(f.Inside(machine, `p=$(cat /run/skep.pid); ls /proc/$p/fd | wc -l; sed -n 's/^RssAnon:\s*\([0-9]*\).*/\1/p' /proc/$p/status`))
	if len(use) == 2 {
		h.descriptors, _ = strconv.Atoi(use[0])
		h.memory, _ = strconv.Atoi(use[1])
	}
	if h.descriptors == 0 || h.memory == 0 {
		f.T.Fatalf("what the daemon of %s uses: %q", machine, use)
	}
	return h
}

// leaked describes what h has in excess of before, or returns "".
func (h resourceUsage) leaked(before resourceUsage, writes int) string {
	rest := slices.Clone(before.things)
	new := slices.DeleteFunc(slices.Clone(h.things), func(x string) bool {
		i := slices.Index(rest, x)
		if i >= 0 {
			rest = slices.Delete(rest, i, i+1)
		}
		return i >= 0
	})
	switch {
	case len(h.things) > len(before.things):
		return fmt.Sprintf("it held %d things, and these are new: %v", len(before.things), new)
	case h.descriptors > before.descriptors+moreDescriptors:
		return fmt.Sprintf("its daemon had %d descriptors and has %d", before.descriptors, h.descriptors)
	case h.memory > before.memory+moreMemory+writes*memoryPerWrite:
		return fmt.Sprintf("its daemon had %d KiB and has %d, with %d writes", before.memory, h.memory, writes)
	}
	return ""
}

// measureBaseline runs and removes one task on every host, then records the host's resource usage.
func (n *nemesis) measureBaseline() {
	n.f.Do("m1", "network create -d overlay inner")
	n.f.Do("m1", "service create --detach --name first --mode global --network inner --publish 80 skep/whoami")
	n.f.Running("m1", "first", len(n.nodes))
	n.f.Do("m1", "service rm first")
	n.before = map[string]resourceUsage{}
	for _, m := range n.nodes {
		n.f.Eventually(m+" is empty", func() string { return n.f.Do(m, "ps -aq") })
		n.before[m] = usageOf(n.f, m)
	}
}

// checkNoLeaks removes all services and checks that each host returns to its baseline.
func (n *nemesis) checkNoLeaks(writes int) {
	n.f.T.Helper()
	for _, name := range strings.Fields(n.retry("", "service ls --format {{.Name}}")) {
		n.retry("", "service rm "+name)
	}
	for _, m := range n.nodes {
		var now resourceUsage
		n.f.Eventually(m+" holds no more than before", func() string {
			if ps := n.f.Do(m, "ps -aq"); ps != "" {
				return "containers " + ps
			}
			now = usageOf(n.f, m)
			return now.leaked(n.before[m], writes)
		})
		n.f.T.Logf("the daemon of %s had %d descriptors and %d MiB, and has %d and %d", m,
			n.before[m].descriptors, n.before[m].memory>>10, now.descriptors, now.memory>>10)
	}
	n.retry("", "network rm inner")
}

// stallMonitor records when the test process was starved of CPU. The machines share the host, so
// they stalled too.
type stallMonitor struct {
	end  func()
	mu   sync.Mutex
	held []workload.Span // intervals in which a tick was overdue
}

const (
	lateTick = 20 * time.Millisecond
	tooLate  = 500 * time.Millisecond // a longer stall excuses a timeout
)

func watchStalls() *stallMonitor {
	stop := make(chan struct{})
	l := &stallMonitor{end: sync.OnceFunc(func() { close(stop) })}
	go func() {
		tick := time.NewTicker(lateTick)
		defer tick.Stop()
		for last := time.Now(); ; {
			select {
			case <-tick.C:
			case <-stop:
				return
			}
			now := time.Now()
			if now.Sub(last) > 5*lateTick {
				l.mu.Lock()
				l.held = append(l.held, workload.Span{From: last.Add(lateTick), Until: now})
				l.mu.Unlock()
			}
			last = now
		}
	}()
	return l
}

// worst returns the longest stall that overlaps an interval.
func (l *stallMonitor) worst(from, until time.Time) (d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.held {
		if s.From.Before(until) && s.Until.After(from) {
			d = max(d, s.Until.Sub(s.From))
		}
	}
	return d
}

// timedOut reports whether a request timed out, as opposed to being refused or reset.
func timedOut(a workload.Answer) bool { return strings.Contains(a.Err, "timeout") }
