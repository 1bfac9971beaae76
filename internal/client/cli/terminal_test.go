package cli

import (
	"bufio"
	"context"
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

// withEscapes returns the address of a daemon whose objects have the escape sequence "\x1b[2J" in their texts.
func withEscapes(t *testing.T) string {
	const (
		text    = `"a\u001b[2J` + "\u009b" + `b"` // as encoding/json writes it
		labels  = `"Labels":{"k":` + text + `}`
		service = `{"ID":"s1","Spec":{"Name":"web",` + labels + `,"Mode":{"Replicated":{"Replicas":1}},
			"TaskTemplate":{"ContainerSpec":{"Image":"app","Args":[` + text + `]}}}}`
		object = `{"ID":"o1","Spec":{"Name":"o",` + labels + `}}`
	)
	return daemonOf(t, map[string]string{
		"GET /services": "[" + service + "]", "GET /services/web": service, "GET /services/s1": service,
		"GET /secrets/o": object, "GET /configs/o": object, "GET /secrets": "[" + object + "]",
		"GET /nodes/o": object, "GET /nodes": `[{"ID":"n1","Status":{"State":"ready"}}]`,
		"GET /tasks": `[{"ID":"t1","ServiceID":"s1","Slot":1,"NodeID":"n1","DesiredState":"running",
			"Spec":{"ContainerSpec":{}},"Status":{"State":"running","Err":` + text + `}}]`,
		"GET /containers/c/top":     `{"Titles":["CMD"],"Processes":[[` + text + `]]}`,
		"GET /containers/c/changes": `[{"Path":` + text + `}]`,
		"GET /containers/c/export":  "a\x1b[2J\u009bb",
		"GET /images/i/history":     `[{"Comment":` + text + `}]`,
		"GET /events":               `{"Type":"container","Action":"start","Actor":{"Attributes":{"k":` + text + `}}}`,
		"POST /volumes/prune":       `{"VolumesDeleted":[` + text + `]}`,
		"POST /services/s1/update":  `{"Warnings":[` + text + `]}`,
	})
}

func TestControlCharactersAreReplacedWithoutATerminal(t *testing.T) {
	env := map[string]string{"DOCKER_HOST": withEscapes(t)}
	for _, name := range []string{NameSkep, NameDocker} {
		for _, line := range []string{
			"service inspect --pretty web", "service inspect --format pretty web", "secret inspect --pretty o",
			"config inspect --pretty o", "node inspect --pretty o", "secret ls --format table{{.Labels}}",
			"service ps --no-resolve web", "top c", "container diff c", "image history i", "events", "volume prune -f",
			"service update -d web",
		} {
			got := typed(t, name, env, strings.Fields(line)...)
			if text := got.out + got.err; strings.ContainsAny(text, "\x1b\u009b") || !strings.Contains(text, "a?[2J?b") {
				t.Errorf("%s %s prints %q, want control characters replaced", name, line, text)
			}
		}
	}
}

func TestProgressOnATerminalHasNoControlCharactersOfTasks(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	t.Setenv("DOCKER_HOST", daemonOf(t, map[string]string{
		"GET /services/web": `{"ID":"s1","UpdateStatus":{"State":"rollback_started","Message":"hook\u001b[2J"},
			"Spec":{"Mode":{"Replicated":{"Replicas":1}},"UpdateConfig":{"Monitor":1},"TaskTemplate":{"ContainerSpec":{}}}}`,
		"GET /nodes":               `[{"ID":"n1","Status":{"State":"ready"}}]`,
		"GET /tasks":               `[{"Slot":1,"NodeID":"n1","DesiredState":"running","Status":{"State":"running","Err":"task\u001b[2J"}}]`,
		"POST /services/s1/update": "{}",
	}))

	ctx, cancel := context.WithCancel(t.Context())
	screen, tty := terminal(t)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer tty.Close()
		args := []string{"service", "update", "web"}
		Invocation{Name: NameDocker, Args: args, Stdin: io.NopCloser(strings.NewReader("")), Stdout: tty, Stderr: tty}.Run(ctx)
	}()

	var text string
	for lines := bufio.NewScanner(screen); lines.Scan(); {
		text += lines.Text()
		if strings.Contains(text, "hook") && strings.Contains(text, "task?") || strings.Contains(text, "\x1b[2J") {
			cancel()
		}
	}
	cancel()
	<-done

	if !strings.Contains(text, "hook?[2J") || !strings.Contains(text, "task?[2J") {
		t.Errorf("output = %q, want control characters replaced", text)
	}
}

func TestScriptsGetDataUnchanged(t *testing.T) {
	env := map[string]string{"DOCKER_HOST": withEscapes(t)}
	for _, line := range []string{
		"service inspect web", "service inspect --format {{.Spec.Labels.k}} web", "secret ls --format json", "container export c",
	} {
		if got := typed(t, NameSkep, env, strings.Fields(line)...); !strings.Contains(got.out, "[2J\u009bb") {
			t.Errorf("%s: %+v, want the text as it is", line, got)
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
