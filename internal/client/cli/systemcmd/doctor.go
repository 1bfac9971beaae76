// Package systemcmd has the commands that examine hosts: the doctors, and `system df --nodes`.
package systemcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/skepapi"
)

// DoctorCommand returns `skep doctor`.
func DoctorCommand(docker command.Cli) *cobra.Command {
	return examination(docker, "/doctor", &cobra.Command{
		Short: "Check this host and its swarm membership for problems",
		Long: `Check this host and its swarm membership: clock, kernel, disk, logs, ports, MTU, firewall,
network, certificate and managers, and on a manager also services and access. Each problem
is printed with a suggested solution. The command changes nothing.

The exit code is 1 if a check reports an error, and 0 if there are only warnings or none.`,
	})
}

// NetworkDoctorCommand returns `skep network doctor`.
func NetworkDoctorCommand(docker command.Cli) *cobra.Command {
	return examination(docker, "/doctor/network", &cobra.Command{
		Short: "Check the swarm's networks for problems",
		Long: `Check the swarm's overlay networks, and print each problem with a suggested solution.
Run it on a manager. It takes a few seconds:

  - The nodes send each other test packets of different sizes.
  - Each node resolves the names of services and connects to them, as containers do.
  - This host connects to the published TCP ports on each node.

The exit code is 1 if a check reports an error, and 0 if there are only warnings or none.`,
	})
}

// examination makes cmd request path from the daemon and print the findings.
func examination(docker command.Cli, path string, cmd *cobra.Command) *cobra.Command {
	format := "table"
	cmd.Use = "doctor [OPTIONS]"
	cmd.Args, cmd.ValidArgsFunction = dockercli.NoArgs, cobra.NoFileCompletions
	cmd.DisableFlagsInUseLine = true
	cmd.Flags().StringVar(&format, "format", format, `Output format: "table" or "json"`)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if format != "table" && format != "json" {
			return fmt.Errorf("--format: %q is neither table nor json", format)
		}
		found, err := Examine(cmd.Context(), docker.Client(), path)
		if err != nil {
			return err
		}
		bad := 0
		for _, f := range found {
			if f.Level == skepapi.FindingError {
				bad++
			}
		}
		if err := PrintFindings(docker.Out(), found, format); err != nil {
			return err
		}
		if bad > 0 {
			return dockercli.StatusError{StatusCode: exitcode.Failed}
		}
		return nil
	}
	return cmd
}

// Examine returns the findings of a daemon.
func Examine(ctx context.Context, api client.APIClient, path string) (found []skepapi.Finding, err error) {
	if err := rawapi.GetJSON(ctx, api, path, &found); err != nil {
		return nil, err
	}
	return found, nil
}

// PrintFindings prints findings in the format "table" or "json".
func PrintFindings(w io.Writer, found []skepapi.Finding, format string) error {
	if format == "json" {
		e := json.NewEncoder(w)
		e.SetIndent("", "    ")
		return e.Encode(found)
	}
	for _, f := range found {
		fmt.Fprintf(w, "%-12s %-8s %s\n", f.About, f.Level, strings.TrimSpace(f.Text))
		if f.Do != "" {
			fmt.Fprintf(w, "%-21s → %s\n", "", f.Do)
		}
	}
	return nil
}
