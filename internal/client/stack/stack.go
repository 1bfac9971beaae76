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

// Commands returns a function that makes skep's commands for docker's group of stacks. The commands that list stacks,
// services and tasks stay docker's.
func Commands(read Reader, readEnv EnvReader, builder Builder) func(docker command.Cli, call Call) []*cobra.Command {
	return func(docker command.Cli, call Call) []*cobra.Command {
		return append(WithoutFiles(docker, call), deployCommand(docker, read, builder, call),
			diffCommand(docker, read, builder, call), configCommand(docker, read), exportCommand(docker, read), setCommand(docker, readEnv))
	}
}

// WithoutFiles returns the commands that read no Compose files.
func WithoutFiles(docker command.Cli, call Call) []*cobra.Command {
	return []*cobra.Command{
		removeCommand(docker), restartCommand(docker), logsCommand(docker), historyCommand(docker), rollbackCommand(docker, call),
		sealCommand(docker), unsealCommand(docker), followCommand(docker), unfollowCommand(docker), redeployCommand(docker),
	}
}

// checkName refuses invalid stack names. The name is the prefix of all names in the stack.
func checkName(name string) error {
	if strings.TrimFunc(name, func(r rune) bool { return unicode.IsSpace(r) || r == '"' || r == '\'' }) == "" {
		return errs.Invalidf("invalid stack name: %q", name)
	}
	return nil
}
