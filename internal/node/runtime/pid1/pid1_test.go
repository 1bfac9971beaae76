package pid1

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "docker-init" {
		os.Exit(Main(os.Args[1:]))
	}
	os.Exit(m.Run())
}

// command returns a command that runs a shell script under the init.
func command(script string) *exec.Cmd {
	cmd := exec.Command("/proc/self/exe")
	cmd.Args = []string{"docker-init", "--", "sh", "-c", script}
	return cmd
}

func TestExitCodes(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		want int
	}{
		{[]string{"--", "sh", "-c", "exit 7"}, 7},
		{[]string{"--", "sh", "-c", "kill -KILL $$"}, 137},
		{[]string{"--", "no-such-program"}, 127},
		{[]string{"--", "/no/such/program"}, 127},
		{[]string{"--", secret}, 126},
		{[]string{"--"}, 1},
		{nil, 1},
	} {
		cmd := exec.Command("/proc/self/exe")
		cmd.Args = append([]string{"docker-init"}, c.args...)
		out, _ := cmd.CombinedOutput()
		if got := cmd.ProcessState.ExitCode(); got != c.want {
			t.Errorf("%q: exit code %d, want %d: %s", c.args, got, c.want, out)
		}
	}
}

func TestSignalsReachTheCommand(t *testing.T) {
	cmd := command(`trap 'echo told; exit 3' TERM; echo ready; while :; do sleep 0.05; done`)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	lines.Scan()
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	lines.Scan()
	_ = cmd.Wait()
	if lines.Text() != "told" || cmd.ProcessState.ExitCode() != 3 {
		t.Errorf("output %q and exit code %d, want told and 3", lines.Text(), cmd.ProcessState.ExitCode())
	}
}

// TestTheCommandHasTheTerminal: the kernel stops a background process that reads from its terminal.
func TestTheCommandHasTheTerminal(t *testing.T) {
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip("no terminal: ", err)
	}
	defer master.Close()
	if err := unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer tty.Close()
	cmd := command("read -r word; echo got $word")
	var out bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = tty, &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if _, err := master.WriteString("hello\n"); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Run(); err != nil || strings.TrimSpace(out.String()) != "got hello" {
		t.Errorf("%v: %q", err, out.String())
	}
}
