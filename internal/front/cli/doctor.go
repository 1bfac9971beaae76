package cli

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

	"github.com/skep-dev/skep/internal/front/rawapi"
)

// doctorCommand returns `skep doctor`.
func doctorCommand(docker command.Cli) *cobra.Command {
	return examination(docker, "/doctor", &cobra.Command{
		Short: "Check this host and its part in a swarm for problems",
		Long: `Look for what is wrong with this host and its part in a swarm: clock, kernel, disk,
ports, MTU, firewall, certificate and managers, each with what to do. The exit
code is 1 if something does not work, 0 if all is well or there are only warnings.`,
	})
}

// networkDoctorCommand returns `skep network doctor`.
func networkDoctorCommand(docker command.Cli) *cobra.Command {
	return examination(docker, "/doctor/network", &cobra.Command{
		Short: "Check the swarm's networks for problems",
		Long: `Look for what is wrong with the swarm's networks, each with what to do. All nodes
send each other packets by them, of all sizes; services are asked by their names
from where containers are, and published ports at each node from this host. It
takes some seconds, and is for managers. The exit code is 1 if something does not
work, 0 if all is well or there are only warnings.`,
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
		found, err := examine(cmd.Context(), docker.Client(), path)
		if err != nil {
			return err
		}
		bad := 0
		for _, f := range found {
			if f.Level == "error" {
				bad++
			}
		}
		if err := printFindings(docker.Out(), found, format); err != nil {
			return err
		}
		if bad > 0 {
			return dockercli.StatusError{StatusCode: 1}
		}
		return nil
	}
	return cmd
}

// examine returns the findings of a daemon.
func examine(ctx context.Context, api client.APIClient, path string) (found []finding, err error) {
	body, err := rawapi.Do(ctx, api, "GET", path, nil, nil)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	if err := json.NewDecoder(io.LimitReader(body, maxTrace)).Decode(&found); err != nil {
		return nil, fmt.Errorf("the daemon's answer: %w", err)
	}
	return found, nil
}

// finding is a result of the checks, as the API returns it.
type finding struct {
	About, Level, Text string
	Do                 string `json:",omitempty"`
}

func printFindings(w io.Writer, found []finding, format string) error {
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
