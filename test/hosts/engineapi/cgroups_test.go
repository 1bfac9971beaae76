//go:build root

package engineapi

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestUnifiedCgroups pauses, inspects and stops a container with cgroups v2 only. It also runs
// where the kernel's controllers are bound to v1, so it does not test limits.
func TestUnifiedCgroups(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--cgroup-version=2", "solo")
	f.Load("busybox", "solo")
	if got := f.Do("solo", "info --format {{.CgroupVersion}}"); got != "2" {
		t.Fatalf("the host has cgroups v%s", got)
	}
	f.Do("solo", "run -d --name box busybox sleep 1000000")
	if got := f.Do("solo", "exec box tail -n 1 /proc/self/cgroup"); got != "0::/" {
		t.Errorf("a container has no cgroup namespace of its own: %s", got)
	}
	f.Do("solo", "pause box")
	if got := f.Do("solo", "ps --format {{.Status}}"); !strings.Contains(got, "(Paused)") {
		t.Errorf("paused, it is %s", got)
	}
	f.Inside("solo", "kill -9 $(cat /run/skep.pid)")
	f.Eventually("the daemon is back", func() string { return f.Try("solo", "unpause box").Err })
	if got := f.Do("solo", "top box -o pid,comm"); !strings.Contains(got, "sleep") {
		t.Errorf("it runs %s", got)
	}
	f.Do("solo", "stop -t 0 box")
	if got := f.Do("solo", "inspect --format {{.State.ExitCode}} box"); got != "137" {
		t.Errorf("it ended with %s", got)
	}
}

// TestTheGatewayRunsWithAnyControllers shows its point where the kernel's controllers are bound to cgroups v1.
func TestTheGatewayRunsWithAnyControllers(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "--cgroup-version=2", "solo")
	f.Swarm([]string{"solo"}, nil)

	f.Says("running on 1 of 1 nodes", "solo", "gateway enable --no-acme")
}
