// Package stack implements the stack commands, which deploy Compose files to a swarm. It compares a
// stack with the objects in the swarm, prints and applies the resulting plan, waits for services
// and stores revisions. It only uses the Engine API, and stores all of its data as configs and
// labels in the swarm. cmd/skep adds the commands to the command line.
package stack

import (
	"strings"
	"unicode"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/errs"
)

// Extend returns a function that adds skep's commands to docker's group of stack commands, or
// replaces them. The commands that list stacks, services and tasks stay docker's.
func Extend(read Reader, builder Builder) func(docker command.Cli, group *cobra.Command, call Call) {
	return func(docker command.Cli, group *cobra.Command, call Call) { extend(docker, group, read, builder, call) }
}

func extend(docker command.Cli, group *cobra.Command, read Reader, builder Builder, call Call) {
	names := group.Commands()
	for _, c := range names {
		switch c.Name() {
		case "deploy", "config", "rm":
			group.RemoveCommand(c)
		}
	}
	complete := cobra.NoFileCompletions
	for _, c := range names {
		if c.Name() == "services" {
			complete = c.ValidArgsFunction
		}
	}
	own := []*cobra.Command{deployCommand(docker, read, builder, call), diffCommand(docker, read, builder, call)}
	for _, c := range append(own, WithoutBuilds(read)(docker, call)...) {
		c.DisableFlagsInUseLine = true
		if c.ValidArgsFunction == nil {
			c.ValidArgsFunction = complete
		}
		group.AddCommand(c)
	}
}

// WithoutBuilds returns a function that makes the commands that need no Builder.
func WithoutBuilds(read Reader) func(command.Cli, Call) []*cobra.Command {
	return func(docker command.Cli, call Call) []*cobra.Command {
		return []*cobra.Command{
			configCommand(docker, read), exportCommand(docker, read), removeCommand(docker),
			logsCommand(docker), historyCommand(docker), rollbackCommand(docker, call),
		}
	}
}

// checkName refuses invalid stack names. The name is the prefix of all names in the stack.
func checkName(name string) error {
	if strings.TrimFunc(name, func(r rune) bool { return unicode.IsSpace(r) || r == '"' || r == '\'' }) == "" {
		return errs.Invalidf("invalid stack name: %q", name)
	}
	return nil
}
