//go:build root

package engine

import (
	"fmt"
	"testing"

	"golang.org/x/sys/unix"
)

// TestProcessesStartWithoutIgnoredSignals checks the first process of containers and their execs. It repeats, because
// runc resets the signals that it has inherited in about one start of ten.
func TestProcessesStartWithoutIgnoredSignals(t *testing.T) {
	r := newRig(t)
	check := func(name, line string) {
		var mask uint64
		const standard = 1<<31 - 1 // glibc's posix_spawn, which make uses, leaves two higher ones ignored
		if _, err := fmt.Sscanf(line, "SigIgn: %x", &mask); err != nil || mask&standard != 0 {
			t.Errorf("%s starts with %q", name, line)
		}
	}
	ignored := []string{"grep", "SigIgn", "/proc/self/status"}
	running := r.run([]string{"sleep", "1000"}, nil)
	for range 3 {
		for name, change := range map[string]func(*CreateRequest){
			"a container":                 nil,
			"a container with an init":    withInit(true),
			"a container with a terminal": func(req *CreateRequest) { req.Request.Config.Tty = true },
		} {
			id := r.run(ignored, change)
			r.end(id)
			check(name, r.logs(id))
		}
		line, _ := r.exec(running, ignored...)
		check("an exec", line)
	}
}

// TestShimSurvivesSignals sends a shim the signals of a closed terminal or pipe, and then interrupts its container.
func TestShimSurvivesSignals(t *testing.T) {
	r := newRig(t)
	id := r.run([]string{"sh", "-c", `trap "exit 7" INT; echo ready; while sleep 0.1; do :; done`}, nil)
	eventually(t, "the trap is set", func() bool { return r.logs(id) == "ready\n" })
	for _, s := range []unix.Signal{unix.SIGINT, unix.SIGHUP, unix.SIGPIPE} {
		r.must(unix.Kill(parentOf(r.inspect(id).State.Pid), s))
	}
	if got, _ := r.exec(id, "echo", "served"); got != "served\n" {
		t.Errorf("an exec after the signals printed %q", got)
	}
	r.must(r.Kill(t.Context(), id, "INT"))
	if code := r.end(id); code != 7 {
		t.Errorf("exit code %d, want 7 from the trap", code)
	}
}
