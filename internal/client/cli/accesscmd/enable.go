package accesscmd

import (
	"context"
	"fmt"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
)

// remoteAPI has the settings of the API on the network. Port is 0 while it is off.
type remoteAPI struct {
	Port              uint16
	Names             []string
	CertFile, KeyFile string
}

func currentRemote(ctx context.Context, docker command.Cli) (remoteAPI, error) {
	var l struct{ Remote remoteAPI }
	err := rawapi.GetJSON(ctx, docker.Client(), "/skep/access", &l)
	return l.Remote, err
}

func enableCommand(docker command.Cli) *cobra.Command {
	var change struct {
		API      remoteAPI
		AuditFor *time.Duration
	}
	var auditFor time.Duration
	cmd := &cobra.Command{
		Use: "enable [OPTIONS]", Short: "Serve the API and the dashboard on all managers, with HTTPS",
		Long: `Serve the API of all managers on the network with HTTPS, for clients that have a
certificate or a token from "skep access create". The certificates of the managers
come from the swarm's CA unless --tls-cert and --tls-key name files on each manager.

The same port serves the dashboard. If you run the command again, it changes the given
options and keeps the others.`,
		Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			current, err := currentRemote(cmd.Context(), docker)
			if err != nil {
				return err
			}
			set := cmd.Flags().Changed // settings without a flag keep their current values
			if !set("port") && current.Port != 0 {
				change.API.Port = current.Port
			}
			if !set("name") {
				change.API.Names = current.Names
			}
			if !set("tls-cert") && !set("tls-key") {
				change.API.CertFile, change.API.KeyFile = current.CertFile, current.KeyFile
			}
			if cmd.Flags().Changed("keep-log") {
				change.AuditFor = &auditFor
			}
			return rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/access/remote", change, nil)
		},
		PostRunE: func(cmd *cobra.Command, _ []string) error {
			if docker.Out().IsTerminal() {
				_ = printDashboards(cmd.Context(), docker) // a remote client may just have changed its own port
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.Uint16Var(&change.API.Port, "port", 2376, "TCP port on which the managers listen")
	f.StringSliceVar(&change.API.Names, "name", nil, "Additional host name or IP address at which clients reach the managers")
	f.StringVar(&change.API.CertFile, "tls-cert", "", "Path of the TLS certificate on each manager (default: one from the swarm's CA)")
	f.StringVar(&change.API.KeyFile, "tls-key", "", "Path of the private key of --tls-cert on each manager")
	f.DurationVar(&auditFor, "keep-log", 7*24*time.Hour, "How long the swarm keeps the audit log")
	return cmd
}

// printDashboards prints the URLs at which the managers serve the dashboard.
func printDashboards(ctx context.Context, docker command.Cli) error {
	var l accessList
	if err := rawapi.GetJSON(ctx, docker.Client(), "/skep/access", &l); err != nil {
		return err
	}
	for _, host := range l.dashboardHosts() {
		fmt.Fprintf(docker.Out(), "https://%s/ui/\n", host)
	}
	fmt.Fprintln(docker.Out(), "Let users in with: skep access create NAME --role operate")
	return nil
}

func disableCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "disable", Short: "Stop serving the API and the dashboard to remote clients", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			current, err := currentRemote(cmd.Context(), docker)
			if err != nil {
				return err
			}
			current.Port = 0 // the names and the certificate stay for the next "enable"
			return rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/access/remote", map[string]any{"API": current}, nil)
		},
	}
}
