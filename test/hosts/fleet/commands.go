package fleet

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// Result is a command's output and exit code.
type Result struct {
	Out, Err string
	Exit     int
}

// Exec runs a program on the test's own host, with more variables. The test fails only if it hangs or cannot start.
func (f *Fleet) Exec(env []string, name string, args ...string) Result {
	f.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(f.Timeout, CmdTimeout))
	defer cancel()
	var out, errOut bytes.Buffer
	exit := f.Start(ctx, env, append([]string{name}, args...), &out, &errOut)()
	if ctx.Err() != nil {
		f.T.Fatalf("%s %s: hangs\n%s%s", name, strings.Join(args, " "), out.String(), errOut.String())
	}
	return Result{out.String(), errOut.String(), exit}
}

// Run is like Exec, for a program that must succeed.
func (f *Fleet) Run(name string, args ...string) {
	f.T.Helper()
	if r := f.Exec(nil, name, args...); r.Exit != 0 {
		f.T.Fatalf("%s %q: %s%s", name, args, r.Out, r.Err)
	}
}

// Output runs a program that must succeed and returns what it printed, trimmed.
func Output(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var complaint strings.Builder
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, out, complaint.String())
	}
	return strings.TrimSpace(string(out))
}

// Skep runs the binary itself, without a machine; it must succeed.
func (f *Fleet) Skep(cmd string, args ...string) string {
	f.T.Helper()
	r := f.Exec(nil, SkepBin(), append([]string{cmd}, args...)...)
	if r.Exit != 0 {
		f.T.Fatalf("skep %s %s: exit %d\n%s%s", cmd, strings.Join(args, " "), r.Exit, r.Out, r.Err)
	}
	return r.Out
}

// Try runs a skep or docker command line against a machine's engine.
func (f *Fleet) Try(machine, line string, more ...string) Result {
	f.T.Helper()
	host := "DOCKER_HOST=unix://" + f.Socket(machine)
	r := f.Exec([]string{host}, f.program(), append(strings.Fields(line), more...)...)
	f.commands.add(fmt.Sprintf("%s $ %s %s %q", machine, f.CLI, line, more), r)
	return r
}

func (f *Fleet) program() string {
	if f.CLI == "skep" {
		return SkepBin()
	}
	return f.CLI
}

// Do runs a command that must succeed and returns its trimmed output.
func (f *Fleet) Do(machine, line string, more ...string) string {
	f.T.Helper()
	r := f.Try(machine, line, more...)
	if r.Exit != 0 {
		f.T.Fatalf("%s $ %s %s %q: exit %d\n%s%s", machine, f.CLI, line, more, r.Exit, r.Out, r.Err)
	}
	return strings.TrimSpace(r.Out)
}

// Refused runs a command that must fail with the given exit code and with words in its output.
func (f *Fleet) Refused(exit int, words, machine, line string, more ...string) {
	f.T.Helper()
	r := f.Try(machine, line, more...)
	if r.Exit != exit || !strings.Contains(r.Err+r.Out, words) {
		f.T.Fatalf("%s $ %s %s %q: exit %d (want %d)\nwant %q in:\n%s%s", machine, f.CLI, line, more, r.Exit, exit, words, r.Out, r.Err)
	}
}

// Says runs a command that must succeed with the words in its output or its warnings.
func (f *Fleet) Says(words, machine, line string, more ...string) {
	f.T.Helper()
	f.Refused(0, words, machine, line, more...)
}

// OutputIs fails the test unless a command prints exactly that.
func (f *Fleet) OutputIs(want, machine, line string, more ...string) {
	f.T.Helper()
	if got := f.Do(machine, line, more...); got != want {
		f.T.Errorf("%s $ %s %q: %q, want %q", machine, line, more, got, want)
	}
}

// Prints waits until the output of a command has all the words.
func (f *Fleet) Prints(machine, line string, words ...string) {
	f.T.Helper()
	f.Eventually(line, func() string {
		r := f.Try(machine, line)
		for _, w := range words {
			if !strings.Contains(r.Out+r.Err, w) {
				return fmt.Sprintf("no %q in:\n%s%s", w, r.Out, r.Err)
			}
		}
		return ""
	})
}

// Shell types a line in a shell, in which $CLI is the command line for a machine.
func (f *Fleet) Shell(machine, line string) Result {
	f.T.Helper()
	return f.Exec([]string{"CLI=" + f.program(), "DOCKER_HOST=unix://" + f.Socket(machine)}, "sh", "-c", line)
}

// LogCommand adds a command that has not run through Try to those that a failed test shows.
func (f *Fleet) LogCommand(command string, r Result) {
	f.T.Helper()
	f.commands.add(command, r)
}

// Call sends an API request directly to a machine's engine. It may be called from any goroutine.
func (f *Fleet) Call(machine, method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://skep"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return f.Dial(ctx, "unix", f.Socket(machine))
	}}}
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		why, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s: %s: %s %s", machine, path, resp.Status, why)
	}
	if out == nil {
		return nil
	}
	return json.NewDecoder(resp.Body).Decode(out)
}
