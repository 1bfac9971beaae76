package accesscmd

import (
	"context"
	"fmt"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/rawapi"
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
		Use: "enable [OPTIONS]", Short: "Serve the API to remote clients on all managers, with HTTPS",
		Long: `Serve the API of all managers on the network with HTTPS, for clients that have a
certificate or a token from "skep access create". The certificates of the managers
come from the swarm's CA unless --tls-cert and --tls-key name files on each manager.`,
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
	}
	f := cmd.Flags()
	f.Uint16Var(&change.API.Port, "port", 2376, "TCP port on which the managers listen")
	f.StringSliceVar(&change.API.Names, "name", nil, "Additional host name or IP address at which clients reach the managers")
	f.StringVar(&change.API.CertFile, "tls-cert", "", "Path of the TLS certificate on each manager (default: one from the swarm's CA)")
	f.StringVar(&change.API.KeyFile, "tls-key", "", "Path of the private key of --tls-cert on each manager")
	f.DurationVar(&auditFor, "keep-log", 7*24*time.Hour, "How long the swarm keeps the audit log")
	return cmd
}

// DashboardEnableCommand returns `skep dashboard enable`: managers serve the page where they serve the API.
func DashboardEnableCommand(docker command.Cli) *cobra.Command {
	cmd := enableCommand(docker)
	cmd.Short = "Serve the dashboard on all managers with HTTPS"
	cmd.Long = `Serve the dashboard on all managers with HTTPS, for users that have a token, a password
or an account at an OpenID provider; see "skep access". It is the same as "skep access
enable", because the dashboard and the API share one port.`
	enable := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := enable(cmd, args); err != nil {
			return err
		}
		var l accessList
		if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/access", &l); err != nil {
			return err
		}
		if l.Remote != nil {
			for _, host := range l.Remote.Hosts {
				fmt.Fprintf(docker.Out(), "https://%s/ui/\n", host)
			}
		}
		fmt.Fprintln(docker.Out(), "Let users in with: skep access create NAME --role operate")
		return nil
	}
	return cmd
}

func disableCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "disable", Short: "Stop serving the API to remote clients", Args: dockercli.NoArgs,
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
