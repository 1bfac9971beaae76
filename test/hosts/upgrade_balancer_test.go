package hosts

import (
	"strings"
	"testing"
)

// release100 is the commit of skep 1.0.0.
const release100 = "7109e262d7439a319f34f31b7c498a83b7383e9b"

// TestVirtualIPsFollowTasksAfterUpgrade upgrades a daemon of 1.0.0, which selects the task of a connection with
// eBPF programs. If these outlived it, containers would keep connecting to the tasks from before the upgrade.
func TestVirtualIPsFollowTasksAfterUpgrade(t *testing.T) {
	t.Parallel()
	f, replace := fleetOf(t, release(t, release100), []string{"m1"})
	f.swarm([]string{"m1"}, nil)
	f.load("busybox", "m1")
	f.do("m1", "network create -d overlay --attachable app")
	f.do("m1", "service create --detach --name web --network app --update-order start-first skep/whoami")
	f.do("m1", "run --detach --name client --network app busybox sleep 1000000")
	ask := func() string {
		return answer(f.try("m1", "exec client timeout 5 wget -q -O - http://web/").out)["Task"]
	}
	var first string
	f.eventually("the service answers", func() string {
		if first = ask(); first == "" {
			return "no answer"
		}
		return ""
	})
	if !strings.Contains(f.inside("m1", "ls -l /proc/$(cat /run/skep.pid)/fd || true"), "bpf_link") {
		t.Skip("SKIPPED: 1.0.0 does not use eBPF on this kernel")
	}

	f.waitNewDaemon("m1", func() { // the daemon gets no chance to clean up
		pid := strings.TrimSpace(f.inside("m1", "cat /run/skep.pid"))
		f.inside("m1", "kill -STOP "+pid)
		replace("m1")
		f.inside("m1", "kill -KILL "+pid)
	})
	if got := ask(); got != first {
		t.Errorf("after the upgrade %q answers, want %q", got, first)
	}
	f.do("m1", "service update --detach --force web") // the old task still has its address when the new one gets one
	f.eventually("the new task answers", func() string {
		if got := ask(); got == "" || got == first {
			return "the answer is from " + got
		}
		return ""
	})
}
