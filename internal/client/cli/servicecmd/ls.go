package servicecmd

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/statuscmd"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// noneCompleted matches the column REPLICAS of a job without running and completed tasks.
var noneCompleted = regexp.MustCompile(`0/\d+ \(0/\d+ completed\)`)

// explainReplicas makes the table of docker's `service ls` say that a job waits for its first scheduled run. Its numbers
// look like those of a job that cannot start. It also warns of the problems of the listed services, which the numbers can hide.
func explainReplicas(docker *command.DockerCli, ls *cobra.Command) {
	dockerlib.Wrap(ls, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") || docker.ConfigFile().ServicesFormat != "" {
			return run(cmd, args)
		}
		out, table := docker.Out(), &bytes.Buffer{}
		err := dockerlib.Redirect(docker, table, func() error { return run(cmd, args) })
		waiting, listed := map[string]bool{}, map[string]bool{}
		if noneCompleted.Match(table.Bytes()) {
			all, _ := docker.Client().ServiceList(cmd.Context(), client.ServiceListOptions{}) // after an error the numbers stay
			for _, s := range all.Items {
				waiting[s.Spec.Name] = s.JobStatus != nil && s.JobStatus.LastExecution.IsZero() &&
					s.UpdateStatus != nil && s.UpdateStatus.Message == cluster.WaitsForSchedule
			}
		}
		for line := range strings.Lines(table.String()) {
			var id, name string
			_, _ = fmt.Sscan(line, &id, &name) // a shorter line names no service
			if listed[name] = true; waiting[name] {
				line = noneCompleted.ReplaceAllStringFunc(line, func(old string) string { return fmt.Sprintf("%-*s", len(old), "waits for schedule") })
			}
			fmt.Fprint(out, line)
		}
		if err == nil {
			statuscmd.Warn(cmd.Context(), docker.Err(), docker.Client(), func(p *cluster.ProblemStatus) bool {
				return p.ServiceID != "" && listed[p.Name] || p.Condition == string(health.Gateway) && listed[cluster.GatewayService]
			})
		}
		return err
	})
}
