package stopsignal

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/testenv"
)

// project has the programs of the tests. A worker needs a moment for its last job, whose result it prints and logs.
var project = map[string]string{
	"worker": `#!/usr/bin/env dash
trap 'sleep 0.1; echo "$1"; echo "$1 ended" >>log; exit' TERM INT
echo >>ready
while :; do sleep 0.02; done`,
	"start":        "#!/usr/bin/env dash\n./worker a\necho next >>log",
	"package.json": `{"scripts": {"start": "./worker a"}}`,
	".npmrc":       "script-shell=dash\nupdate-notifier=false\noffline=true",
}

// session stands for a container.
type session struct {
	t     *testing.T
	dir   string
	first int
}

// start runs a command, and waits for its workers.
func start(t *testing.T, workers int, words ...string) session {
	programs := []string{"dash", words[0]}
	if slices.Contains(words, "npm start") {
		programs = append(programs, "npm")
	}
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%v", err)
		}
	}

	s := session{t: t, dir: t.TempDir()}
	for name, text := range project {
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir, cmd.SysProcAttr = s.dir, &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.first = cmd.Process.Pid
	t.Cleanup(func() {
		_ = syscall.Kill(-s.first, syscall.SIGKILL)
		_ = cmd.Wait()
	})

	s.await("the workers run", func() bool { return len(s.file("ready")) == workers })
	return s
}

func (s session) file(name string) string { return content(filepath.Join(s.dir, name)) }

func (s session) await(what string, done func() bool) {
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatal("waited in vain until", what)
		}
	}
}

func (s session) members() map[string]bool {
	all := map[string]bool{}
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if id, _ := unix.Getsid(pid); err == nil && id == s.first {
			all[entry.Name()] = true
		}
	}

	return all
}

func (s session) runs(program string) bool {
	for pid := range s.members() {
		if content("/proc/"+pid+"/comm") == program+"\n" {
			return true
		}
	}

	return false
}

// stop relays a signal, and returns the sorted lines of the log.
func (s session) stop(members Members, signal syscall.Signal) string {
	relay := Begin(members, s.first, signal)
	if relay == nil {
		s.t.Fatal("the signal is left to the first process")
	}
	defer relay.Close()

	ctx, cancel := context.WithTimeout(s.t.Context(), 30*time.Second)
	defer cancel()
	if err := relay.Run(ctx); err != nil {
		s.t.Fatal(err)
	}

	for _, shell := range relay.shells {
		s.await("the shell is suspended", func() bool {
			return strings.Contains(content("/proc/"+strconv.Itoa(shell.pid)+"/status"), "State:\tT")
		})
	}

	lines := strings.Split(strings.TrimSpace(s.file("log")), "\n")
	return strings.Join(slices.Sorted(slices.Values(lines)), ", ")
}

func TestProgramsBelowShellsEndAndNothingFollows(t *testing.T) {
	for _, c := range []struct {
		words   []string
		workers int
		want    string
	}{
		{[]string{"dash", "-c", "true && ./worker a && echo next >>log"}, 1, "a ended"},
		{[]string{"bash", "-ec", "while :; do ./worker a; echo next >>log; done"}, 1, "a ended"},
		{[]string{"dash", "-c", "./worker a & (./worker b; :) & wait"}, 2, "a ended, b ended"},
		{[]string{"dash", "-c", "./worker a | cat >>log"}, 1, "a, a ended"},
		{[]string{"dash", "-c", "sleep 1000 | ./worker a"}, 1, "a ended"},
		{[]string{"dash", "-c", "./start now"}, 1, "a ended"},
		{[]string{"dash", "start"}, 1, "a ended"},
		{[]string{"npm", "start"}, 1, "a ended"},
		{[]string{"dash", "-c", "npm start"}, 1, "a ended"},
	} {
		t.Run(strings.Join(c.words, " "), func(t *testing.T) {
			s := start(t, c.workers, c.words...)
			if strings.Contains(t.Name(), "cat") {
				s.await("the shell has started cat too", func() bool { return s.runs("cat") })
			}

			if got := s.stop(s.members, syscall.SIGTERM); got != c.want {
				t.Errorf("the log has %q, want %q", got, c.want)
			}
		})
	}
}

func TestAShellsOwnHandlerOfAnInterruptIsNoTrap(t *testing.T) {
	s := start(t, 1, "dash", "-c", "./worker a; :")
	if got := s.stop(s.members, syscall.SIGINT); got != "a ended" {
		t.Errorf("the log has %q", got)
	}
}

func TestOnlyMembersGetSignals(t *testing.T) {
	s := start(t, 1, "dash", "-c", "./worker a; :")

	// The worker is listed once, as a process is whose PID then goes to one outside the container.
	next := s.members()
	members := func() map[string]bool {
		listed := next
		next = map[string]bool{strconv.Itoa(s.first): true}
		return listed
	}

	if got := s.stop(members, syscall.SIGTERM); got != "" {
		t.Errorf("the log has %q", got)
	}
}

func TestTheFirstProcessKeepsTheSignal(t *testing.T) {
	for name, words := range map[string][]string{
		"a trap":               {"dash", "-c", "trap : TERM; ./worker a & wait"},
		"an ignored signal":    {"dash", "-c", "trap '' TERM; ./worker a; :"},
		"an entrypoint script": {"dash", "start", "mariadbd"},
		"another program":      {"timeout", "1000", "dash", "-c", "./worker a; :"},
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t, 1, words...)
			if Begin(s.members, s.first, syscall.SIGTERM) != nil {
				t.Error("the signal goes past it")
			}
		})
	}
}

func TestShellsGoOnIfTheStopIsGivenUp(t *testing.T) {
	s := start(t, 1, "dash", "start")
	relay := Begin(s.members, s.first, syscall.SIGTERM)
	defer relay.Close()

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if relay.Run(ctx) != nil { // unless this process was held up until the worker had ended
		s.await("the shell goes on", func() bool { return strings.Contains(s.file("log"), "next") })
	}
}
