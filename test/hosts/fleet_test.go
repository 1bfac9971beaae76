// Package hosts tests skep end to end: the built binary, several hosts made by `skep machine`, real
// containers, and both command lines, skep's own and the real docker.
package hosts

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/machine"
	"github.com/skep-dev/skep/internal/testenv"
)

const (
	cmdTimeout  = 5 * time.Minute
	pollEvery   = 100 * time.Millisecond
	patience    = 3 * time.Minute // no test asserts a time; this only ends a hang
	fleetPrefix = "/var/lib/skep-test-"
)

// TestMain runs three tests for each core: on average, a test keeps a core busy for a third of its time.
func TestMain(m *testing.M) {
	flag.Parse()
	if f, cores := flag.Lookup("test.parallel"), runtime.GOMAXPROCS(0); f.Value.String() == strconv.Itoa(cores) {
		_ = f.Value.Set(strconv.Itoa(3 * cores))
	}
	os.Exit(m.Run())
}

// writeFile writes text to path, for example a file of a build context.
func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func repo() string {
	dir, err := filepath.Abs("../..")
	if err != nil {
		panic(err)
	}
	return dir
}

// skepBin returns the program under test, which runs the skepd beside it. SKEP_BIN overrides it.
func skepBin() string { return cmp.Or(os.Getenv("SKEP_BIN"), filepath.Join(repo(), "bin", "skep")) }

// fleet is the set of machines of one test. They are removed when the test ends, however it ends.
// Leftovers of an earlier run are removed first.
type fleet struct {
	t    *testing.T
	root string
	cli  string   // "skep" or "docker": the command line that try runs
	env  []string // of all commands, as NAME=VALUE; the last value of a name counts

	commands *commandLog
}

func newFleet(t *testing.T, names ...string) *fleet {
	t.Helper()
	testenv.NeedRoot(t)
	if _, err := os.Stat(skepBin()); err != nil {
		t.Fatalf("%v: run `make build` first", err)
	}
	safe := regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(t.Name()), "")
	safe = safe[:min(len(safe), 40)] // paths of sockets are short
	f := &fleet{t: t, root: fmt.Sprintf("%s%s-%d", fleetPrefix, safe, os.Getpid()), cli: "skep"}
	f.leftovers(fleetPrefix + safe + "-")
	f.removeAll()
	t.TempDir() // the first call orders the removal of all: after that of the machines, which may write there
	t.Cleanup(func() {
		if t.Failed() {
			f.logs()
		}
		if os.Getenv("SKEP_KEEP") == "" {
			f.removeAll()
		}
	})
	f.commands = newCommandLog(t)
	if len(names) > 0 {
		f.skep("machine", append([]string{"create"}, names...)...)
	}
	return f
}

// in returns the same fleet for a subtest.
func (f *fleet) in(t *testing.T) *fleet {
	g := *f
	g.t, g.commands = t, newCommandLog(t)
	return &g
}

// leftovers removes the machines that killed runs of this test left behind. A fleet's name ends
// with the PID of its run.
func (f *fleet) leftovers(prefix string) {
	f.t.Helper()
	old, _ := filepath.Glob(prefix + "*")
	for _, root := range old {
		pid, err := strconv.Atoi(strings.TrimPrefix(root, prefix))
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			(&fleet{t: f.t, root: root}).removeAll()
		}
	}
}

func (f *fleet) removeAll() {
	f.t.Helper()
	f.skep("machine", "rm", "-f", "--all")
}

// logs shows the end of every daemon's log, for a failed test.
func (f *fleet) logs() {
	files, _ := filepath.Glob(filepath.Join(f.root, "*", "daemon.log"))
	for _, file := range files {
		b, _ := os.ReadFile(file)
		lines := strings.Split(string(b), "\n")
		if len(lines) > 60 {
			lines = lines[len(lines)-60:]
		}
		f.t.Logf("--- %s\n%s", file, strings.Join(lines, "\n"))
	}
}

// result is a command's output and exit code.
type result struct {
	out, err string
	exit     int
}

func (f *fleet) exec(env []string, name string, args ...string) result {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), cmdTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = slices.Concat(os.Environ(), f.env, env, []string{"SKEP_MACHINES=" + f.root})
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err := cmd.Run()
	if ctx.Err() != nil {
		f.t.Fatalf("%s %s: hangs\n%s%s", name, strings.Join(args, " "), out.String(), errOut.String())
	}
	if cmd.ProcessState == nil {
		f.t.Fatalf("%s: %v", name, err)
	}
	return result{out.String(), errOut.String(), cmd.ProcessState.ExitCode()}
}

// skep runs the binary itself, without a machine; it must succeed.
func (f *fleet) skep(cmd string, args ...string) string {
	f.t.Helper()
	r := f.exec(nil, skepBin(), append([]string{cmd}, args...)...)
	if r.exit != 0 {
		f.t.Fatalf("skep %s %s: exit %d\n%s%s", cmd, strings.Join(args, " "), r.exit, r.out, r.err)
	}
	return r.out
}

// try runs a skep or docker command line against a machine's engine.
func (f *fleet) try(machine, line string, more ...string) result {
	f.t.Helper()
	bin := "docker"
	if f.cli == "skep" {
		bin = skepBin()
	}
	host := "DOCKER_HOST=unix://" + filepath.Join(f.root, machine, "skep.sock")
	r := f.exec([]string{host}, bin, append(strings.Fields(line), more...)...)
	f.commands.add(fmt.Sprintf("%s $ %s %s %q", machine, f.cli, line, more), r)
	return r
}

// do runs a command that must succeed and returns its trimmed output.
func (f *fleet) do(machine, line string, more ...string) string {
	f.t.Helper()
	r := f.try(machine, line, more...)
	if r.exit != 0 {
		f.t.Fatalf("%s $ %s %s %q: exit %d\n%s%s", machine, f.cli, line, more, r.exit, r.out, r.err)
	}
	return strings.TrimSpace(r.out)
}

// refused runs a command that must fail with the given exit code and with words in its output.
func (f *fleet) refused(exit int, words, machine, line string, more ...string) {
	f.t.Helper()
	r := f.try(machine, line, more...)
	if r.exit != exit || !strings.Contains(r.err+r.out, words) {
		f.t.Fatalf("%s $ %s %s %q: exit %d (want %d)\nwant %q in:\n%s%s", machine, f.cli, line, more, r.exit, exit, words, r.out, r.err)
	}
}

// eventually polls until check returns "". On timeout it fails the test with check's last result.
// It backs off because a check starts processes, and other tests run at the same time.
func (f *fleet) eventually(what string, check func() string) {
	f.t.Helper()
	began := time.Now()
	for {
		complaint := check()
		if complaint == "" {
			return
		}
		waited := time.Since(began)
		if waited > patience {
			f.t.Fatalf("%s: %s", what, complaint)
		}
		time.Sleep(min(max(pollEvery, waited/20), time.Second)) // polls other processes
	}
}

// record returns what `skep machine` has stored of a machine. Tests need it too often to start that command.
func (f *fleet) record(name string) *machine.Machine {
	f.t.Helper()
	all, err := machine.OpenFleet(f.root)
	if err != nil {
		f.t.Fatal(err)
	}
	m, err := all.Get(name)
	if err != nil {
		f.t.Fatal(err)
	}
	return m
}

// ip returns a machine's address.
func (f *fleet) ip(machine string) string { return f.record(machine).Addr.String() }

// swarm initializes a swarm on the first manager, with flags, and joins the other machines to it.
func (f *fleet) swarm(managers, workers []string, flags ...string) {
	f.t.Helper()
	f.do(managers[0], "swarm init --advertise-addr eth0", flags...)
	for _, group := range []struct {
		role  string
		names []string
	}{{"manager", managers[1:]}, {"worker", workers}} {
		token := f.do(managers[0], "swarm join-token -q "+group.role)
		for _, n := range group.names {
			f.do(n, "swarm join --advertise-addr eth0 --token "+token+" "+f.ip(managers[0])+":2377")
		}
	}
}

// load loads an image from .cache/images on the machines.
func (f *fleet) load(image string, machines ...string) {
	f.t.Helper()
	tar := filepath.Join(repo(), ".cache", "images", image+".tar")
	if _, err := os.Stat(tar); err != nil {
		f.t.Fatalf("%v: run `make images` first", err)
	}
	for _, m := range machines {
		f.do(m, "load -q -i "+tar)
	}
}

// task is a row of service ps.
type task struct{ id, name, node, desired, state, err string }

func (f *fleet) tasks(machine, service string, filters ...string) []task {
	f.t.Helper()
	args := []string{"--format", "{{.ID}}|{{.Name}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}|{{.Error}}"}
	for _, x := range filters {
		args = append(args, "--filter", x)
	}
	r := f.try(machine, "service ps --no-trunc "+service, args...)
	var ts []task
	for line := range strings.Lines(r.out) {
		p := strings.SplitN(strings.TrimSuffix(line, "\n"), "|", 6)
		if len(p) == 6 {
			ts = append(ts, task{p[0], p[1], p[2], p[3], p[4], p[5]})
		}
	}
	return ts
}

// running waits until exactly n tasks of a service have the desired state running, and all of them run.
func (f *fleet) running(machine, service string, n int) []task {
	f.t.Helper()
	var up []task
	f.eventually(fmt.Sprintf("%s at %d running tasks", service, n), func() string {
		up = nil
		all := f.tasks(machine, service, "desired-state=running")
		for _, t := range all {
			if strings.HasPrefix(t.state, "Running") {
				up = append(up, t)
			}
		}
		if len(up) == n && len(all) == n {
			return ""
		}
		return fmt.Sprintf("%d running of %d wanted: %+v", len(up), len(all), all)
	})
	return up
}

// perNode counts tasks by node.
func perNode(ts []task) map[string]int {
	n := map[string]int{}
	for _, t := range ts {
		n[t.node]++
	}
	return n
}

// both runs a walkthrough once with each command line.
func both(t *testing.T, walk func(t *testing.T, cli string)) {
	for _, cli := range []string{"skep", "docker"} {
		t.Run(cli, func(t *testing.T) { walk(t, cli) })
	}
}
