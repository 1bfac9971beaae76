package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

// terminal opens a pseudo-terminal. Data written to tty can be read from screen.
func terminal(t *testing.T) (screen, tty *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { screen.Close() })
	if err := unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	tty, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tty.Close() })
	return screen, tty
}

// shown runs a command on a terminal and returns its output.
func shown(t *testing.T, inv Invocation) string {
	t.Helper()
	screen, tty := terminal(t)
	inv.Name, inv.Version, inv.Stdin, inv.Stdout, inv.Stderr = NameSkep, "1.2.3", io.NopCloser(strings.NewReader("")), tty, tty
	inv.Run(t.Context())
	tty.Close()
	var all []byte
	for buf := make([]byte, 4096); ; {
		n, err := screen.Read(buf)
		all = append(all, buf[:n]...)
		if err != nil { // EIO: no process has the terminal open any more
			return string(all)
		}
	}
}

func TestControlCharactersAreReplaced(t *testing.T) {
	const node = `{"ID":"n0","Description":{"Hostname":"\u001b]0;owned\u0007evil\u009b2J"},"Status":{"State":"ready"},"Spec":{"Availability":"active"}}`
	host := daemonOf(t, map[string]string{"GET /nodes": "[" + node + "]", "GET /nodes/n0": node, "GET /info": `{"Swarm":{"NodeID":"n0"}}`})
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	t.Setenv("DOCKER_HOST", host)
	for _, args := range [][]string{{"node", "ls"}, {"node", "inspect", "--format", "{{.Description.Hostname}}", "n0"}} {
		if text := shown(t, Invocation{Args: args}); strings.ContainsAny(text, "\x1b\x07\u009b") || !strings.Contains(text, "?]0;owned?evil?2J") {
			t.Errorf("%q prints %q, want control characters replaced", args, text)
		}
	}
}

func TestADiffOfAStackKeepsItsColours(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	t.Setenv("DOCKER_HOST", daemonOf(t, nil))
	const line = "\x1b[32m+ service  web\x1b[0m"
	text := shown(t, Invocation{Args: []string{"stack", "diff"}, Stacks: func(docker command.Cli) []*cobra.Command {
		return []*cobra.Command{{Use: "diff", RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(docker.Out(), line)
			return err
		}}}
	}})
	if !strings.Contains(text, line) {
		t.Errorf("output = %q, want the coloured lines", text)
	}
}
