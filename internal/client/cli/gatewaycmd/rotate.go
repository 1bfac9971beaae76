package gatewaycmd

import (
	"fmt"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
)

const rotateHelp = `Replace the keys of all certificates and the ACME account, as after a server with a gateway
was compromised. Each certificate is served until its successor is issued, so no site is
interrupted. The orders count against the rate limits of the CA.

Nothing is revoked. Certificates in secrets stay as they are, and so do imported ones for
names that the gateway does not order.`

func rotateCommand(docker command.Cli) *cobra.Command {
	var localCA bool
	cmd := &cobra.Command{
		Use: "rotate [OPTIONS]", Short: "Replace the keys of all certificates", Long: rotateHelp, Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var due struct{ Names []string }
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", fmt.Sprint("/skep/gateway/rotate?local-ca=", localCA), nil, &due); err != nil {
				return err
			}
			fmt.Fprintf(docker.Out(), "Certificates due for a new key: %d. 'skep gateway status' shows the orders that fail.\n", len(due.Names))
			if localCA {
				fmt.Fprintln(docker.Out(), "The local CA gets a new root, which its clients must trust: skep gateway ca >root.pem")
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&localCA, "local-ca", false, "Also replace the root of the local CA, which its clients must then install")
	return cmd
}
