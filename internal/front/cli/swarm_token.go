package cli

import (
	"errors"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

// needsTokens makes docker's `swarm join-token` fail for a client from which the tokens are hidden.
func needsTokens(docker *command.DockerCli, joinToken *cobra.Command) {
	run := joinToken.RunE
	joinToken.RunE = func(cmd *cobra.Command, args []string) error {
		r, err := docker.Client().SwarmInspect(cmd.Context(), client.SwarmInspectOptions{})
		if err == nil && r.Swarm.JoinTokens.Worker == "" {
			return errors.New("the join tokens need the role admin for the whole swarm")
		}
		return run(cmd, args) // docker's command reports other errors itself
	}
}
