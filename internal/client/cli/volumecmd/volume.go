// Package volumecmd has what skep adds to docker's `volume`: move, rename, and the volumes of other nodes.
package volumecmd

import (
	"errors"
	"fmt"
	"net/url"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/cluster"
)

// Extend adds skep's flags and commands to docker's group.
func Extend(docker *command.DockerCli, group *cobra.Command) {
	listsNodes(docker, dockerlib.Child(group, "ls"))
	removesOnNodes(docker, dockerlib.Child(group, "rm"))
	dockerlib.Add(group, moveCommand(docker), renameCommand(docker))
}

// removesOnNodes adds the flag --node to docker's `volume rm`.
func removesOnNodes(docker command.Cli, rm *cobra.Command) {
	node := rm.Flags().String("node", "", "Remove the volumes on this node of the swarm instead of on this host")
	dockerlib.Wrap(rm, func(cmd *cobra.Command, args []string, run dockerlib.Run) (failed error) {
		switch {
		case !cmd.Flags().Changed("node"):
			return run(cmd, args)
		case cmd.Flags().Changed("force") || *node == "":
			return errors.New("--node needs a node, and cannot be used with --force")
		}
		for _, name := range args {
			err := fmt.Errorf("%q is no name of a volume", name)
			if cluster.ValidVolumeName(name) {
				err = rawapi.CallJSON(cmd.Context(), docker.Client(), "DELETE", "/skep/volumes/"+name+"?node="+url.QueryEscape(*node), nil, nil)
			}
			if failed = errors.Join(failed, err); err == nil {
				fmt.Fprintln(docker.Out(), name)
			}
		}
		return failed
	})
}
