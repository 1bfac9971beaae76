package cli

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	_ "github.com/docker/cli/cli/command/stack" // as internal/client/stack links it
	"github.com/spf13/cobra"
)

// treeFor returns the commands that are created for args.
func treeFor(t *testing.T, args ...string) *cobra.Command {
	t.Helper()
	docker, err := command.NewDockerCli(command.WithInputStream(io.NopCloser(strings.NewReader(""))), command.WithCombinedStreams(io.Discard))
	if err != nil {
		t.Fatal(err)
	}
	inv := Invocation{Name: NameSkep}
	root, _ := inv.root(docker)
	inv.addCommands(root, docker, args)
	return root
}

// usage returns the help of a command and of all its subcommands.
func usage(c *cobra.Command) string {
	var text bytes.Buffer
	c.SetOut(&text)
	_ = c.Usage()
	text.WriteString(c.Short + c.Long)
	for _, sub := range c.Commands() {
		text.WriteString(usage(sub))
	}
	return text.String()
}

// Arguments resolve to the same command whether all commands were created or only that one.
func TestTypedCommandIsCreated(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	all := treeFor(t).Commands()
	if len(all) < 50 {
		t.Fatalf("only %d commands", len(all))
	}
	for _, c := range all {
		want := usage(c)
		for _, word := range append([]string{c.Name()}, c.Aliases...) {
			for _, args := range [][]string{{word, "x"}, {cobra.ShellCompRequestCmd, word, ""}} {
				root := treeFor(t, args...)
				got, _, err := root.Find([]string{word})
				if err != nil || got.Name() != c.Name() || usage(got) != want {
					t.Errorf("%v: %v %v\n%s\nwant\n%s", args, got.Name(), err, usage(got), want)
				}
			}
		}
	}
}

// Arguments that list commands create all of them.
func TestAllCommandsAreCreated(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	all := len(treeFor(t).Commands())
	for _, args := range [][]string{{"help"}, {"nosuch"}, {"manifest"}, {"completion", "bash"}, {cobra.ShellCompRequestCmd, ""}, {"install"}} {
		if got := len(treeFor(t, args...).Commands()); got != all {
			t.Errorf("%v: %d commands were created, want %d", args, got, all)
		}
	}
	if got := len(treeFor(t, "version").Commands()); got > 5 {
		t.Errorf("for version alone %d commands were made", got)
	}
}
