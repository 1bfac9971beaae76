//go:build root

package main

import (
	"os"
	"path/filepath"
	"testing"
)

// TestHostShutdown: when the host shuts down, containers get their stop signal and grace period before the
// daemon exits, and no shim remains. The next daemon starts containers according to their restart policies.
func TestHostShutdown(t *testing.T) {
	h := newHost(t)
	h.importBusybox(t)
	h.out(t, "run", "-d", "--name", "polite", "--stop-signal", "USR1", "busybox:1", "sh", "-c", "trap 'echo bye; exit 7' USR1; echo up; while :; do sleep 0.1; done")
	h.out(t, "run", "-d", "--name", "deaf", "--stop-timeout", "1", "busybox:1", "sh", "-c", "trap '' TERM; while :; do sleep 0.1; done")
	h.out(t, "run", "-d", "--name", "again", "--restart", "unless-stopped", "--stop-timeout", "1", "busybox:1", "sleep", "1000")
	until(t, "the trap is set", h.log, func() bool { return h.out(t, "logs", "polite") == "up" })
	was := h.out(t, "inspect", "-f", "{{.State.Pid}}", "again")
	if err := os.WriteFile(filepath.Join(h.dir, "run", "host-goes-down"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	h.stop(t)
	if left := h.shimChildren(); len(left) > 0 {
		t.Errorf("still running: %v", left)
	}
	if left, err := os.ReadDir(filepath.Join(h.dir, "run", "shims")); err != nil || len(left) > 0 {
		t.Errorf("shims left after shutdown: %v %v, want none", left, err)
	}
	h.start(t)
	for name, want := range map[string]string{"polite": "exited 7", "deaf": "exited 137"} {
		if got := h.out(t, "inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", name); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	if got := h.out(t, "logs", "polite"); got != "up\nbye" {
		t.Errorf("container log = %q, want up and bye", got)
	}
	until(t, "the restart policy restarts the container", h.log, func() bool {
		got := h.out(t, "inspect", "-f", "{{.State.Status}} {{.State.Pid}}", "again")
		return got != "running "+was && got[:7] == "running"
	})
}
