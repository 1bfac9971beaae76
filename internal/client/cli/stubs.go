package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/limit/gctune"
)

// Go initialises every linked package when a program starts. So the command line is also a separate program,
// without the libraries of the daemon and of builds. Commands that need these are stubs
// there: they appear in the help, and execute the full program.

// FullProgram is the name of the program that has all commands. If it is called by this name, it is the daemon.
const FullProgram = "skepd"

// stubKey is the annotation of a stub, and ownKey that of a command below a stub that the small
// program runs itself.
const (
	stubKey = "skepd"
	ownKey  = "skep"
)

// stub returns a command that the full program executes. Help lists a command as a group only if it has a
// subcommand.
func stub(name, short string, group bool) *cobra.Command {
	c := &cobra.Command{
		Use: name, Short: short, Annotations: map[string]string{stubKey: ""},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fmt.Errorf("%s: is for %s", cmd.CommandPath(), FullProgram)
		},
	}
	if group {
		c.AddCommand(&cobra.Command{Hidden: true})
	}
	return c
}

// Stubs returns the invocation with stubs for the commands that only the full program has. The small program runs
// some stack commands itself: those that lists returns and, if it is called as skep, also those that more returns.
func (inv Invocation) Stubs(lists func(command.Cli) []*cobra.Command, more func(command.Cli) []*cobra.Command) Invocation {
	inv.stubs = true
	inv.Build = func(command.Cli) *cobra.Command {
		c := stub("build", "Build an image from a Dockerfile", false)
		c.Annotations["category-top"] = "4"
		return c
	}
	inv.Registry = func(command.Cli) *cobra.Command {
		return stub("registry", "Run an image registry for this host or its swarm", true)
	}
	inv.Dashboard = func(command.Cli) *cobra.Command {
		return stub("dashboard", "Open the web dashboard of the swarm", false)
	}
	for _, s := range []struct {
		name, short string
		group       bool
	}{
		{"daemon", "Run containers on this host and take part in a swarm", false},
		{"install", "Install skep on this host and start it at each boot", false},
		{"licenses", "Print the licences of skep and of the software in it", false},
		{"machine", "Run virtual hosts on this machine, to try a swarm", true},
		{"uninstall", "Remove what 'skep install' installed", false},
	} {
		inv.Extra = append(inv.Extra, func() *cobra.Command { return stub(s.name, s.short, s.group) })
	}
	inv.Extra = append(inv.Extra, func() *cobra.Command {
		c := stub("package", "Steps of skep's packages", true)
		c.Hidden = true
		return c
	})
	inv.stacks = func(docker command.Cli) *cobra.Command {
		c := stub("stack", "Manage Swarm stacks", true) // the text and annotations are those of docker's group
		c.Annotations["version"], c.Annotations["swarm"] = "1.25", "manager"
		own := lists(docker)
		if inv.Name == NameSkep {
			own = append(own, more(docker)...)
		}
		for _, sub := range own {
			sub.Annotations = map[string]string{ownKey: ""}
			c.AddCommand(sub)
		}
		return c
	}
	return inv
}

// asksForHelp reports whether args ask for help or completion, or have the flag --orchestrator. The full program has to
// answer these, since a stub has no options.
func asksForHelp(args []string) bool {
	return args[0] == "help" || strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) || slices.Contains(args, "--help") || slices.Contains(args, "-h") ||
		slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--orchestrator") }) // an old option of the group of stacks
}

// execIfStub executes the full program if args run a stub, show its help or complete its arguments. Otherwise
// it returns.
func (inv Invocation) execIfStub(root *cobra.Command, args []string) error {
	if !inv.stubs || len(args) == 0 {
		return nil
	}
	if inv.isPage(args) {
		return execFull(inv.Name+" top", inv.Args)
	}
	help := asksForHelp(args)
	switch {
	case args[0] == "help":
		args = args[1:]
	case strings.HasPrefix(args[0], cobra.ShellCompRequestCmd):
		args = args[1:max(1, len(args)-1)] // without the last word, which is being completed
	}
	cmd, _, err := root.Find(args)
	if err != nil {
		return nil // the command itself reports it
	}
	if _, own := cmd.Annotations[ownKey]; own && !help {
		return nil
	}
	for c := cmd; c != nil; c = c.Parent() {
		if _, ok := c.Annotations[stubKey]; ok {
			return execFull(c.CommandPath(), inv.Args)
		}
	}
	return nil
}

// execFull replaces this process by the full program, which is in the same directory. It passes the name of
// this program on, so that texts are the same.
func execFull(command string, args []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	full := filepath.Join(filepath.Dir(self), FullProgram)
	if to, _ := filepath.EvalSymlinks(full); to == self {
		err = fmt.Errorf("%s is a link to this program", full)
	} else {
		environ := os.Environ()
		if !slices.Contains(args, "daemon") { // the daemon runs for long and starts other processes
			environ = gctune.DelayedGCEnviron(environ)
		}
		err = syscall.Exec(full, append([]string{os.Args[0]}, args...), environ)
	}
	return fmt.Errorf(`%s is run by the program %s: %w

Install all of skep, or put %[2]s of the same version beside %[4]s`, command, FullProgram, err, self)
}
