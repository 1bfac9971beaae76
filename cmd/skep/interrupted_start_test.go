//go:build root

package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// process identifies a process by its start time and parent.
type process struct{ began, parent string }

func look(pid string) (p process, ok bool) {
	raw, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return p, false
	}
	f := strings.Fields(string(raw[strings.LastIndexByte(string(raw), ')')+1:]))
	return process{began: f[19], parent: f[1]}, f[0] != "Z"
}

// shimChildren returns the children of this host's shims: the main process of each container and of each exec.
func (h *host) shimChildren() map[string]process {
	found := map[string]process{}
	procs, _ := filepath.Glob("/proc/[0-9]*/cgroup")
	for _, path := range procs {
		groups, _ := os.ReadFile(path)
		pid := filepath.Base(filepath.Dir(path))
		p, ok := look(pid)
		if !ok || !strings.Contains(string(groups), "/"+filepath.Base(h.dir)+"/") {
			continue
		}
		if parent, _ := os.ReadFile("/proc/" + p.parent + "/cmdline"); strings.Contains(string(parent), "skep-shim") {
			found[pid] = p
		}
	}
	return found
}

// TestStoppedAtAnyMoment stops the daemon at fifty points of its start, alternately gracefully and with
// SIGKILL. Containers of every kind keep their process and their shim, and none is duplicated.
func TestStoppedAtAnyMoment(t *testing.T) {
	h := newHost(t)
	h.importBusybox(t)
	for name, args := range map[string]string{
		"terminal": "-t|busybox:1|sh",
		"reaped":   "--init|busybox:1|sleep|1000",
		"deaf":     "--restart|always|busybox:1|sh|-c|trap '' TERM; while :; do sleep 1000; done",
		"frozen":   "busybox:1|sleep|1000",
		"entered":  "--rm|busybox:1|sleep|1000",
		"sick":     "--restart|unless-stopped|--health-cmd|false|--health-interval|300ms|--health-retries|1|busybox:1|sleep|1000",
	} {
		h.out(t, append([]string{"run", "-d", "--name", name}, strings.Split(args, "|")...)...)
	}
	h.out(t, "pause", "frozen")
	h.out(t, "exec", "-d", "entered", "sleep", "2000")
	until(t, "the probe fails", h.log, func() bool { return h.out(t, "inspect", "-f", "{{.State.Health.Status}}", "sick") == "unhealthy" })
	was := map[string]process{} // without the short-lived processes of health checks
	until(t, "the exec runs", h.log, func() bool { was = h.shimChildren(); return len(was) == 7 })
	h.stop(t)
	began := time.Now()
	h.start(t)
	whole := time.Since(began)
	h.stop(t)

	const moments = 50
	for i := range moments {
		sig := []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}[i%2]
		h.stopAfter(t, whole*time.Duration(i)/(moments-10), sig)
		for pid, p := range was {
			if now, ok := look(pid); !ok || now != p {
				t.Fatalf("moment %d, %v: process %s was %+v and is %+v, %t\n%s", i, sig, pid, p, now, ok, h.log())
			}
		}
	}
	h.start(t)
	for _, name := range []string{"terminal", "reaped", "deaf", "frozen", "entered", "sick"} {
		if pid := h.out(t, "inspect", "-f", "{{.State.Pid}}", name); was[pid] == (process{}) {
			t.Errorf("%s has the new PID %s, want its old process", name, pid)
		}
		if name != "frozen" {
			h.out(t, "exec", name, "true")
		}
	}
	if got := h.out(t, "inspect", "-f", "{{.State.Status}}", "frozen"); got != "paused" {
		t.Errorf("frozen: %s", got)
	}
	until(t, "no process more or less than before", func() string { return fmt.Sprint(was, h.shimChildren()) }, func() bool { return maps.Equal(was, h.shimChildren()) })
}

// stopAfter starts the daemon and stops it after a delay, whether or not it is ready.
func (h *host) stopAfter(t *testing.T, after time.Duration, sig syscall.Signal) {
	t.Helper()
	log, err := os.OpenFile(filepath.Join(h.dir, "daemon.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	skep, err := exec.LookPath("skep")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("nsenter", append([]string{"--net=" + filepath.Join(h.dir, "netns"), skep}, h.args...)...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	<-time.After(after)
	_ = cmd.Process.Signal(sig)
	select {
	case <-ended:
	case <-time.After(2 * time.Minute):
		_ = cmd.Process.Kill()
		<-ended
		t.Errorf("the daemon does not exit after a signal sent at %v", after)
	}
}
