package accesscmd

import (
	"fmt"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
)

func socketCommand(docker command.Cli) *cobra.Command {
	var s struct {
		Path  string
		Group string `json:",omitempty"`
		rights
	}
	cmd := &cobra.Command{
		Use:   "socket [OPTIONS] PATH",
		Short: "Create a unix socket on this host whose clients have limited rights",
		Long: `Create a unix socket on this host whose clients have limited rights, for programs
such as Traefik and monitoring that need a part of the API. The socket is restored
after a restart of the daemon.`,
		Example: "skep access socket /run/skep/read.sock --role read",
		Args:    dockercli.ExactArgs(1),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveDefault
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			s.Path = args[0]
			if err := s.checkNotEmpty(cmd); err != nil {
				return err
			}
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/access/sockets/create", s, nil); err != nil {
				return err
			}
			fmt.Fprintln(docker.Out(), s.Path)
			return nil
		},
	}
	s.flags(cmd)
	cmd.Flags().StringVar(&s.Group, "socket-group", "", "Unix group that may use the socket, besides root (default: that of the daemon's own socket)")
	return cmd
}
