// Package swarmcmd has what skep adds to docker's `swarm`: backup, restore, upgrade, and flags for its labels.
package swarmcmd

import (
	"errors"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/nodecmd"
)

// Extend adds skep's flags and commands to docker's group.
func Extend(docker *command.DockerCli, group *cobra.Command) {
	takesUnderlay(docker, dockerlib.Child(group, "init"))
	takesSwarmLabels(docker, dockerlib.Child(group, "update"))
	nodecmd.WarnOfLostVolumes(docker, dockerlib.Child(group, "leave"))
	needsTokens(docker, dockerlib.Child(group, "join-token"))
	dockerlib.Add(group, upgradeCommand(docker), backupCommand(docker), restoreCommand(docker))
}

// needsTokens makes docker's `swarm join-token` fail for a client from which the tokens are hidden.
func needsTokens(docker *command.DockerCli, joinToken *cobra.Command) {
	dockerlib.Wrap(joinToken, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		r, err := docker.Client().SwarmInspect(cmd.Context(), client.SwarmInspectOptions{})
		if err == nil && r.Swarm.JoinTokens.Worker == "" {
			return errors.New("the join tokens need the role admin for the whole swarm")
		}
		return run(cmd, args) // docker's command reports other errors itself
	})
}
