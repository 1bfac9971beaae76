package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
)

const gatewayHelp = `The gateway serves services by host name on ports 80 and 443 of every node, with
certificates that it obtains and renews itself. It also reads Traefik's labels.

    skep gateway enable --email you@example.com
    skep service create --name shop --host shop.example.com nginx`

var errNoGateway = errors.New("the swarm has no gateway; start one with: skep gateway enable")

// gatewayCommand returns `skep gateway`, a group that docker does not have.
func gatewayCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "gateway", Short: "Serve services by host name, with HTTPS", Long: gatewayHelp,
		Args: dockercli.NoArgs, RunE: command.ShowHelp(docker.Err()),
		Annotations: map[string]string{"swarm": "manager"}, DisableFlagsInUseLine: true,
	}
	var purge bool
	disable := &cobra.Command{
		Use: "disable [OPTIONS]", Short: "Stop the gateway and keep its certificates", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return disableGateway(cmd.Context(), docker, purge) },
	}
	disable.Flags().BoolVar(&purge, "remove-certificates", false, "Also delete the certificates, the ACME account and the local CA")
	cmd.AddCommand(gatewayEnableCommand(docker), disable, gatewayStatusCommand(docker), gatewayImportCommand(docker),
		&cobra.Command{
			Use: "ca", Short: "Print the root certificate of the swarm's local CA", Args: dockercli.NoArgs,
			Long: "Print the certificate that clients must trust for services with --http-tls local.",
			RunE: func(cmd *cobra.Command, _ []string) error {
				var ca struct{ Certificate string }
				err := getJSON(cmd.Context(), docker, "/skep/gateway/ca", &ca)
				fmt.Fprint(docker.Out(), ca.Certificate)
				return err
			},
		},
		&cobra.Command{
			Use: "retry [NAME...]", Short: "Retry failed certificate orders",
			Long: "Retry failed certificate orders now, without waiting for the backoff. CAs limit the number\n" +
				"of failed orders, so correct the cause first.",
			RunE: func(cmd *cobra.Command, names []string) error { return retryCertificates(cmd.Context(), docker, names) },
		},
	)
	for _, c := range cmd.Commands() {
		c.DisableFlagsInUseLine, c.ValidArgsFunction = true, cobra.NoFileCompletions
	}
	return cmd
}

func gatewayStatus(ctx context.Context, docker command.Cli) (status cluster.GatewayStatus, err error) {
	err = getJSON(ctx, docker, "/skep/gateway", &status)
	return status, err
}

func disableGateway(ctx context.Context, docker command.Cli, purge bool) error {
	status, err := gatewayStatus(ctx, docker)
	if err != nil {
		return err
	}
	if status.Enabled {
		if _, err := docker.Client().ServiceRemove(ctx, cluster.GatewayService, client.ServiceRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	if !purge {
		fmt.Fprintln(docker.Out(), "The gateway is disabled. Its certificates are kept.")
		return nil
	}
	answer, err := call(ctx, docker, "DELETE", "/skep/gateway/certificates", nil, nil)
	if err != nil {
		return err
	}
	fmt.Fprintln(docker.Out(), "The gateway is disabled, and its certificates are deleted.")
	return answer.Close()
}

func retryCertificates(ctx context.Context, docker command.Cli, names []string) error {
	body, err := call(ctx, docker, "POST", "/skep/gateway/retry", url.Values{"name": names}, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	var retried struct{ Names []string }
	if err := json.NewDecoder(io.LimitReader(body, maxJobs)).Decode(&retried); err != nil {
		return fmt.Errorf("the daemon's answer: %w", err)
	}
	switch {
	case len(retried.Names) > 0:
		fmt.Fprintf(docker.Out(), "Ordering again: %s\n", strings.Join(retried.Names, ", "))
	case len(names) > 0:
		return fmt.Errorf("no order has failed for %s; see: skep gateway status", strings.Join(names, ", "))
	default:
		fmt.Fprintln(docker.Out(), "No order has failed.")
	}
	return nil
}
