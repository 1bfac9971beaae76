package cli

import (
	"errors"
	"fmt"
	"net/url"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
)

// removesOnNodes adds the flag --node to docker's `volume rm`.
func removesOnNodes(docker command.Cli, rm *cobra.Command) {
	node := rm.Flags().String("node", "", "Remove the volumes on this node of the swarm instead of on this host")
	run := rm.RunE
	rm.RunE = func(cmd *cobra.Command, args []string) (failed error) {
		switch {
		case !cmd.Flags().Changed("node"):
			return run(cmd, args)
		case cmd.Flags().Changed("force") || *node == "":
			return errors.New("--node needs a node, and cannot be used with --force")
		}
		for _, name := range args {
			err := fmt.Errorf("%q is no name of a volume", name)
			if cluster.ValidVolumeName(name) {
				err = callJSON(cmd.Context(), docker, "DELETE", "/skep/volumes/"+name+"?node="+url.QueryEscape(*node), nil, nil)
			}
			if failed = errors.Join(failed, err); err == nil {
				fmt.Fprintln(docker.Out(), name)
			}
		}
		return failed
	}
}
