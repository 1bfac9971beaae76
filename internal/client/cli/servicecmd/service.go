// Package servicecmd has what skep adds to docker's `service`: flags for its labels and host names, and notes
// about scaling and schedules, and `run`. It also lets `exec`, `logs` and `cp` take a service.
package servicecmd

import (
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/loglines"
)

// Extend adds skep's flags and commands to docker's group.
func Extend(docker *command.DockerCli, group *cobra.Command) {
	addLabelFlags(group)
	dockerlib.Add(group, runCommand(docker))
	addSearchFlags(docker, dockerlib.Child(group, "logs"))
	addHostFlags(docker, group)
	dockerlib.LimitRemovedPorts(dockerlib.Child(group, "update"))
	dockerlib.EndFailedWaits(docker, group)
	showScaling(docker, dockerlib.Child(group, "ps"))
	refuseScaled(docker, dockerlib.Child(group, "scale"))
	showAddresses(docker, dockerlib.Child(group, "ls"))
	explainReplicas(docker, dockerlib.Child(group, "ls"))
}

// ExtendStack makes `stack services` show ports as `service ls` does.
func ExtendStack(docker *command.DockerCli, group *cobra.Command) {
	if services := dockerlib.Child(group, "services"); services != nil {
		showAddresses(docker, services)
	}
}

// addSearchFlags adds the flags --grep and --until to docker's `service logs`.
func addSearchFlags(docker *command.DockerCli, logs *cobra.Command) {
	var search loglines.Searcher
	search.AddFlags(logs)
	dockerlib.Wrap(logs, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		dockerlib.UseClient(docker, search.Wrap(docker.Client()))
		return run(cmd, args)
	})
}
