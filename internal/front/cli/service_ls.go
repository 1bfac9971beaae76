package cli

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
)

// noneCompleted matches the column REPLICAS of a job without running and completed tasks.
var noneCompleted = regexp.MustCompile(`0/\d+ \(0/\d+ completed\)`)

// showWaitingJobs makes the table of docker's `service ls` say that a job waits for its first scheduled run. Its numbers
// look like those of a job that cannot start.
func showWaitingJobs(docker *command.DockerCli, ls *cobra.Command) {
	run := ls.RunE
	ls.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") || docker.ConfigFile().ServicesFormat != "" {
			return run(cmd, args)
		}
		out, table := docker.Out(), &bytes.Buffer{}
		if err := command.WithOutputStream(table)(docker); err != nil {
			return err
		}
		err := run(cmd, args)
		if err := command.WithOutputStream(out)(docker); err != nil {
			return err
		}
		waiting := map[string]bool{}
		if noneCompleted.Match(table.Bytes()) {
			all, _ := docker.Client().ServiceList(cmd.Context(), client.ServiceListOptions{}) // after an error the numbers stay
			for _, s := range all.Items {
				waiting[s.Spec.Name] = s.JobStatus != nil && s.JobStatus.LastExecution.IsZero() &&
					s.UpdateStatus != nil && s.UpdateStatus.Message == cluster.WaitsForSchedule
			}
		}
		for line := range strings.Lines(table.String()) {
			if columns := strings.Fields(line); len(columns) > 1 && waiting[columns[1]] {
				line = noneCompleted.ReplaceAllStringFunc(line, func(old string) string { return fmt.Sprintf("%-*s", len(old), "waits for schedule") })
			}
			fmt.Fprint(out, line)
		}
		return err
	}
}
