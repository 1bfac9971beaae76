package hosts

import (
	"strings"
	"testing"
)

// TestUnifiedCgroups pauses, inspects and stops a container with cgroups v2 only. It also runs
// where the kernel's controllers are bound to v1, so it does not test limits.
func TestUnifiedCgroups(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "--cgroup-version=2", "solo")
	f.load("busybox", "solo")
	if got := f.do("solo", "info --format {{.CgroupVersion}}"); got != "2" {
		t.Fatalf("the host has cgroups v%s", got)
	}
	f.do("solo", "run -d --name box busybox sleep 1000000")
	if got := f.do("solo", "exec box tail -n 1 /proc/self/cgroup"); got != "0::/" {
		t.Errorf("a container has no cgroup namespace of its own: %s", got)
	}
	f.do("solo", "pause box")
	if got := f.do("solo", "ps --format {{.Status}}"); !strings.Contains(got, "(Paused)") {
		t.Errorf("paused, it is %s", got)
	}
	f.inside("solo", "kill -9 $(cat /run/skep.pid)")
	f.eventually("the daemon is back", func() string { return f.try("solo", "unpause box").err })
	if got := f.do("solo", "top box -o pid,comm"); !strings.Contains(got, "sleep") {
		t.Errorf("it runs %s", got)
	}
	f.do("solo", "stop -t 0 box")
	if got := f.do("solo", "inspect --format {{.State.ExitCode}} box"); got != "137" {
		t.Errorf("it ended with %s", got)
	}
}
