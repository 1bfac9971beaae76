// Package stack implements the stack commands, which deploy Compose files to a swarm. They read the
// files, build and upload, submit a revision to the leader, and show how that carries it out. They use only the
// Engine API. cmd/skep adds them to the command line.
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
func Commands(read Reader, readEnv EnvReader, builder Builder) func(docker command.Cli) []*cobra.Command {
	return func(docker command.Cli) []*cobra.Command {
		return append(WithoutFiles(docker), deployCommand(docker, read, builder),
			diffCommand(docker, read, builder), configCommand(docker, read), exportCommand(docker, read), setCommand(docker, readEnv),
			addCommand(docker, read))
	}
}

// WithoutFiles returns the commands that read no Compose files.
func WithoutFiles(docker command.Cli) []*cobra.Command {
	return []*cobra.Command{
		removeCommand(docker), restoreValuesCommand(docker),
		restartCommand(docker), keepCommand(docker), logsCommand(docker), historyCommand(docker), rollbackCommand(docker),
		copyCommand(docker), promoteCommand(docker),
		sealCommand(docker), unsealCommand(docker), followCommand(docker), unfollowCommand(docker), redeployCommand(docker),
		pauseCommand(docker), resumeCommand(docker), cancelCommand(docker), acceptCommand(docker), maintenanceCommand(docker),
	}
}

// checkName refuses invalid stack names. The name is the prefix of all names in the stack.
func checkName(name string) error {
	if strings.TrimFunc(name, func(r rune) bool { return unicode.IsSpace(r) || r == '"' || r == '\'' }) == "" {
		return errs.Invalidf("invalid stack name: %q", name)
	}
	return nil
}
