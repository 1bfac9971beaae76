package dockerlib

import (
	"bufio"
	"io"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/sanitize"
)

// Names, labels and errors come from other clients and from containers, so control characters are replaced in the output
// of every command that the two sets below do not name. That also holds without a terminal, since the output of a pipe,
// of ssh or of a CI job is shown on one in the end. A name stands for a command or a group; see commandPath.

// printsRaw are the commands that print the output of programs, archives or files, or only text of this host and of the
// admin's servers.
var printsRaw = map[string]bool{
	"attach": true, "build": true, "cp": true, "create": true, "exec": true, "export": true, "import": true, "load": true,
	"login": true, "logs": true, "pull": true, "push": true, "run": true, "save": true, "start": true, "stats": true,
	"backup dump": true, "context export": true, "plugin install": true, "plugin push": true, "plugin upgrade": true,
	"service logs": true, "service run": true, "swarm backup": true, "swarm ca": true, "system dial-stdio": true,
	"stack config": true, "stack deploy": true, "stack export": true, "stack logs": true,
	"daemon": true, "machine": true, "migrate": true, "node add": true, "swarm upgrade": true,
}

// draws are the commands that use colours or move the cursor on a terminal. They replace control characters in the text
// that they show, or sanitizeStatuses does it for them.
var draws = map[string]bool{
	"images": true, "service create": true, "service rollback": true, "service scale": true, "service update": true,
	"stack": true, "stack history": false, "stack ls": false, "stack ps": false, "stack services": false,
}

// printsHints are the commands that print hints to standard output. None of them prints the output of containers.
var printsHints = map[string]bool{
	"swarm init": true, "swarm join-token": true, "swarm unlock-key": true, "swarm update": true,
	"service create": true, "service update": true, "service scale": true, "service rollback": true,
}

// printsErrors are the commands and groups whose standard output has errors of the API, and no output of containers.
// The groups stack and node print such errors only as warnings.
var printsErrors = map[string]bool{
	"info": true, "system info": true, "status": true, "doctor": true, "network doctor": true, "migrate": true, "node add": true,
	"access log": true,
}

// printsList are the names of commands that print a list and exit.
var printsList = map[string]bool{"ls": true, "ps": true, "images": true, "services": true}

// commandPath returns the words of a command without the program's name. A command that docker has both in a group and
// at the top level has the path of the second, such as "run" for `container run`.
func commandPath(cmd *cobra.Command) string {
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	if path == "image ls" {
		return "images"
	}

	switch group, rest, _ := strings.Cut(path, " "); group {
	case "builder", "container", "image":
		return rest
	}
	return path
}

// inSet returns the entry of a command in a set, or that of its group if it has none.
func inSet(set map[string]bool, path string) bool {
	if in, found := set[path]; found {
		return in
	}

	group, _, _ := strings.Cut(path, " ")
	return set[group]
}

// WrapOutput filters the output of the command that will run: its control characters, hints and errors. It buffers
// lists, which docker/cli writes word by word. The caller must call end when the command has returned.
func WrapOutput(name string, root *cobra.Command, args []string, docker *command.DockerCli, stdout io.Writer,
) (end func(), err error) {
	end = func() {}
	cmd, _, err := root.Find(args)
	if err != nil {
		return end, nil // the command reports the error
	}

	path := commandPath(cmd)
	group, _, _ := strings.Cut(path, " ")
	onTerminal, errOnTerminal := docker.Out().IsTerminal(), docker.Err().IsTerminal()
	var outEdits, errEdits []func(string) string

	if name != Name && cmd.Name() != "logs" {
		if inSet(printsErrors, path) {
			outEdits = append(outEdits, sanitize.WithoutRPC)
		}
		if inSet(printsErrors, path) || group == "stack" || group == "node" {
			errEdits = append(errEdits, sanitize.WithoutRPC)
		}
		if printsHints[path] {
			outEdits = append(outEdits, func(text string) string { return Hint(name, text) })
		}
	}

	if needsSanitizing(path, onTerminal) {
		outEdits = append(outEdits, func(text string) string {
			if !onTerminal && printsData(cmd, docker) { // the flags are parsed by now
				return text
			}
			return sanitize.Text(text)
		})
	}
	if needsSanitizing(path, errOnTerminal && group == "stack") { // only these draw on standard error
		errEdits = append(errEdits, sanitize.Text)
	}

	buffered := printsList[cmd.Name()] && !onTerminal
	if buffered {
		all := bufio.NewWriterSize(stdout, 64<<10)
		stdout, end = all, func() { _ = all.Flush() } // docker/cli ignores write errors too
	}

	// A stream without edits stays as it is, since a new one has no file descriptor. The options only set a field.
	if buffered || len(outEdits) > 0 {
		_ = command.WithOutputStream(filter{stdout, outEdits})(docker)
		docker.Out().SetIsTerminal(onTerminal)
	}
	if len(errEdits) > 0 {
		_ = command.WithErrorStream(filter{docker.Err(), errEdits})(docker)
		docker.Err().SetIsTerminal(errOnTerminal)
	}
	return end, nil
}

// needsSanitizing reports whether control characters must be replaced in a stream of a command.
func needsSanitizing(path string, canDraw bool) bool {
	drawsNow := canDraw && inSet(draws, path)
	return !drawsNow && !inSet(printsRaw, path)
}

// printsData reports whether a command prints JSON or the result of a template other than a table. Scripts need these
// unchanged.
func printsData(cmd *cobra.Command, docker command.Cli) bool {
	if pretty, _ := cmd.Flags().GetBool("pretty"); pretty {
		return false
	}

	format, _ := cmd.Flags().GetString("format")
	if format == "" && commandPath(cmd) == "service inspect" {
		format = docker.ConfigFile().ServiceInspectFormat
	}
	if format == "" {
		return cmd.Name() == "inspect"
	}

	return format != "pretty" && !strings.HasPrefix(format, "table")
}

// filter edits each write separately: docker/cli prints a hint with a single write.
type filter struct {
	w     io.Writer
	edits []func(string) string
}

func (f filter) Write(p []byte) (int, error) {
	text := string(p)
	for _, edit := range f.edits {
		text = edit(text)
	}

	if _, err := io.WriteString(f.w, text); err != nil {
		return 0, err
	}
	return len(p), nil
}
