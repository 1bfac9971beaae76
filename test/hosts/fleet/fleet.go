// Package fleet is the harness of the tests on hosts: the built programs, machines of `skep machine`, real containers,
// and both command lines, skep's own and the real docker. docs/internals/testing.md describes it.
package fleet

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/testenv"
)

// No test asserts a time. The limits only end a hang.
const (
	CmdTimeout = 5 * time.Minute        // the limit of a command
	Patience   = 3 * time.Minute        // the limit of a wait
	PollEvery  = 100 * time.Millisecond // the first interval of a poll
)

const fleetPrefix = "/var/lib/skep-test/"

// Fleet is the set of machines of one test. They are removed when the test ends, however it ends.
// Leftovers of an earlier run are removed first.
type Fleet struct {
	// Timeout limits each command. If it is zero, CmdTimeout does.
	Timeout time.Duration

	T    *testing.T
	Root string   // has a directory for each machine
	CLI  string   // "skep", "docker" or a path: the command line that Try runs
	Env  []string // of all commands, as NAME=VALUE; the last value of a name counts

	commands *commandLog
	sim      Simulation // nil if the machines are real
}

// New creates machines, and removes them when the test ends. The names may include flags of `skep machine create`.
// The test must have called Parallel, ParallelLong or Alone.
func New(t *testing.T, names ...string) *Fleet {
	t.Helper()
	testenv.NeedRoot(t)
	needSlot(t)
	if _, err := os.Stat(SkepBin()); err != nil {
		t.Fatalf("%v: run `make build` first", err)
	}
	safe := regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(t.Name()), "")
	safe = safe[:min(len(safe), 40)] // paths of sockets are short
	f := &Fleet{T: t, Root: fmt.Sprintf("%s%s-%d", fleetPrefix, safe, os.Getpid()), CLI: "skep"}
	f.leftovers(fleetPrefix + safe + "-")
	f.RemoveAll()
	t.TempDir() // the first call orders the removal of all: after that of the machines, which may write there
	t.Cleanup(func() {
		if t.Failed() {
			f.logs()
		}
		if os.Getenv("SKEP_KEEP") == "" {
			f.RemoveAll()
		}
	})
	f.commands = newCommandLog(t)
	if len(names) > 0 {
		f.Skep("machine", append([]string{"create"}, names...)...)
	}
	return f
}

// In returns the same fleet for a subtest.
func (f *Fleet) In(t *testing.T) *Fleet {
	g := *f
	g.T, g.commands = t, newCommandLog(t)
	return &g
}

// Step runs a subtest that later ones depend on. If it fails, the test ends.
func (f *Fleet) Step(name string, run func(f *Fleet)) {
	if !f.T.Run(name, func(t *testing.T) { run(f.In(t)) }) {
		f.T.FailNow()
	}
}

// leftovers removes the machines that killed runs of this test left behind. A fleet's name ends
// with the PID of its run.
func (f *Fleet) leftovers(prefix string) {
	f.T.Helper()
	old, _ := filepath.Glob(prefix + "*")
	for _, root := range old {
		pid, err := strconv.Atoi(strings.TrimPrefix(root, prefix))
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			(&Fleet{T: f.T, Root: root}).RemoveAll()
		}
	}
}

// RemoveAll removes all machines.
func (f *Fleet) RemoveAll() {
	f.T.Helper()
	f.Skep("machine", "rm", "-f", "--all")
}

// logs shows the end of every daemon's log, for a failed test.
func (f *Fleet) logs() {
	files, _ := filepath.Glob(filepath.Join(f.Root, "*", "daemon.log"))
	for _, file := range files {
		b, _ := os.ReadFile(file)
		lines := strings.Split(string(b), "\n")
		if len(lines) > 60 {
			lines = lines[len(lines)-60:]
		}
		f.T.Logf("--- %s\n%s", file, strings.Join(lines, "\n"))
	}
}

// Eventually polls until check returns "". On timeout it fails the test with check's last result.
// It backs off because a check starts processes, and other tests run at the same time.
func (f *Fleet) Eventually(what string, check func() string) {
	f.T.Helper()
	began := time.Now()
	for {
		complaint := check()
		if complaint == "" {
			return
		}
		waited := time.Since(began)
		if waited > Patience {
			f.T.Fatalf("%s: %s", what, complaint)
		}
		time.Sleep(min(max(PollEvery, waited/20), time.Second)) // polls other processes
	}
}

// ErrorText returns the text of an error, or "" for nil, as a check of Eventually does.
func ErrorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// Wants returns a complaint for Eventually if two numbers differ.
func Wants(want, got int, what string) string {
	if want == got {
		return ""
	}
	return fmt.Sprintf("%d %s, not %d", got, what, want)
}

// BothCLIs runs a walkthrough once with each command line.
func BothCLIs(t *testing.T, walk func(t *testing.T, cli string)) {
	for _, cli := range []string{"skep", "docker"} {
		t.Run(cli, func(t *testing.T) { walk(t, cli) })
	}
}

// OneCLI runs a walkthrough with one command line, and with both if SKEP_LONG is set. It is for commands whose code
// the two share.
func OneCLI(t *testing.T, cli string, walk func(t *testing.T, cli string)) {
	if os.Getenv("SKEP_LONG") != "" {
		BothCLIs(t, walk)
	} else {
		t.Run(cli, func(t *testing.T) { walk(t, cli) })
	}
}
