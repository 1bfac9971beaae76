// Package nodecmd has what skep adds to docker's `node`: add, reboot, recover, the wait for a drain, and warnings about volumes.
package nodecmd

import (
	"fmt"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Extend adds skep's flags and commands to docker's group.
func Extend(docker *command.DockerCli, group *cobra.Command) {
	drainWaits(docker, dockerlib.Child(group, "update"))
	closesFirewalls(docker, dockerlib.Child(group, "rm"))
	WarnOfLostVolumes(docker, dockerlib.Child(group, "rm"))
	showsNodeWarnings(docker, dockerlib.Child(group, "ls"))

	group.AddCommand(addCommand(docker))
	for _, c := range []*cobra.Command{rebootCommand(docker), recoverCommand(docker)} {
		c.ValidArgsFunction = dockerlib.Child(group, "inspect").ValidArgsFunction
		group.AddCommand(c)
	}
}

// showsNodeWarnings makes docker's `node ls` print messages of managers about nodes that are ready, such as that
// another host uses the identity of a node. Without a leader it prints that instead.
func showsNodeWarnings(docker command.Cli, list *cobra.Command) {
	dockerlib.Wrap(list, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if err := run(cmd, args); err != nil {
			return err
		}
		info, err := docker.Client().Info(cmd.Context(), client.InfoOptions{})
		if s := info.Info.Swarm; err == nil && s.Cluster == nil && s.Error != "" {
			fmt.Fprintln(docker.Err(), sanitize.Text("WARNING: the states of the nodes are unknown: "+s.Error))
			return nil
		}
		nodes, err := docker.Client().NodeList(cmd.Context(), client.NodeListOptions{})
		if err != nil {
			return err
		}
		for _, n := range nodes.Items {
			if n.Status.State == swarm.NodeStateReady && n.Status.Message != "" {
				fmt.Fprintln(docker.Err(), sanitize.Text(fmt.Sprintf("WARNING: node %s: %s", n.Description.Hostname, n.Status.Message)))
			}
		}
		return nil
	})
}
