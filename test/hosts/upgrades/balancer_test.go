//go:build root

package upgrades

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestVirtualIPsFollowTasksAfterUpgrade upgrades a daemon of 1.0.0, which selects the task of a connection with
// eBPF programs. If these outlived it, containers would keep connecting to the tasks from before the upgrade.
func TestVirtualIPsFollowTasksAfterUpgrade(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	old := releases.Build(t, releases.V100)
	f, replace := releases.NewFleet(t, old, []string{"m1"})
	f.CLI = old
	f.Swarm([]string{"m1"}, nil)
	f.Load("busybox", "m1")
	f.Do("m1", "network create -d overlay --attachable app")
	f.Do("m1", "service create --detach --name web --network app --update-order start-first skep/whoami")
	f.Do("m1", "run --detach --name client --network app busybox sleep 1000000")
	ask := func() string {
		return webclient.ParseWhoami(f.Try("m1", "exec client timeout 5 wget -q -O - http://web/").Out)["Task"]
	}
	var first string
	f.Eventually("the service answers", func() string {
		if first = ask(); first == "" {
			return "no answer"
		}
		return ""
	})
	if !strings.Contains(f.Inside("m1", "ls -l /proc/$(cat /run/skep.pid)/fd || true"), "bpf_link") {
		t.Skip("1.0.0 does not use eBPF on this kernel")
	}

	daemons.WaitNew(f, "m1", func() { // the daemon gets no chance to clean up
		pid := strings.TrimSpace(f.Inside("m1", "cat /run/skep.pid"))
		f.Inside("m1", "kill -STOP "+pid)
		replace("m1")
		f.Inside("m1", "kill -KILL "+pid)
	})
	f.CLI = "skep"
	if got := ask(); got != first {
		t.Errorf("after the upgrade %q answers, want %q", got, first)
	}
	f.Do("m1", "service update --detach --force web") // the old task still has its address when the new one gets one
	f.Eventually("the new task answers", func() string {
		if got := ask(); got == "" || got == first {
			return "the answer is from " + got
		}
		return ""
	})
}
