package servicecmd

import (
	"bytes"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/statuscmd"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/statustext"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// noneCompleted matches the column REPLICAS of a job without running and completed tasks.
var noneCompleted = regexp.MustCompile(`0/\d+ \(0/\d+ completed\)`)

// explainReplicas makes the table of docker's `service ls` say that a job waits for its first scheduled run. Its numbers
// look like those of a job that cannot start. It also warns of the problems of the listed services, which the numbers can hide.
func explainReplicas(docker *command.DockerCli, ls *cobra.Command) {
	dockerlib.Wrap(ls, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if hasOwnFormat(docker, cmd) {
			return run(cmd, args)
		}
		out, table := docker.Out(), &bytes.Buffer{}
		err := dockerlib.Redirect(docker, table, func() error { return run(cmd, args) })
		waiting, listed := map[string]bool{}, map[string]bool{}
		if noneCompleted.Match(table.Bytes()) {
			all, _ := docker.Client().ServiceList(cmd.Context(), client.ServiceListOptions{}) // after an error the table stays
			for _, s := range all.Items {
				waiting[s.Spec.Name] = s.JobStatus != nil && s.JobStatus.LastExecution.IsZero() &&
					statustext.ReasonOfUpdate(s.UpdateStatus) == statustext.AwaitsSchedule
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
			statuscmd.Warn(cmd.Context(), docker.Err(), docker.Client(), func(p *skepapi.ProblemStatus) bool {
				return p.ServiceID != "" && listed[p.Name] || p.Condition == string(health.Gateway) && listed[cluster.GatewayService]
			})
		}
		return err
	})
}

// hasOwnFormat reports whether the user has chosen another format than docker's table of services.
func hasOwnFormat(docker command.Cli, cmd *cobra.Command) bool {
	return cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") || docker.ConfigFile().ServicesFormat != ""
}

// showAddresses makes a command that prints docker's table of services show the addresses of published ports.
func showAddresses(docker *command.DockerCli, ls *cobra.Command) {
	dockerlib.Wrap(ls, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if hasOwnFormat(docker, cmd) {
			return run(cmd, args)
		}
		const portsStart = " *:" // docker prints ports as *:8080->80/tcp, whatever their address
		out, table, ports := docker.Out(), &bytes.Buffer{}, map[string]string{}
		err := dockerlib.Redirect(docker, table, func() error { return run(cmd, args) })
		if strings.Contains(table.String(), portsStart) {
			all, _ := docker.Client().ServiceList(cmd.Context(), client.ServiceListOptions{}) // after an error the table stays
			for _, s := range all.Items {
				ports[s.Spec.Name] = addressedPorts(s)
			}
		}
		for line := range strings.Lines(table.String()) {
			var id, name string
			_, _ = fmt.Sscan(line, &id, &name)                                                 // a shorter line names no service
			if before, _, found := strings.Cut(line, portsStart); found && ports[name] != "" { // PORTS is the last column
				line = before + " " + ports[name] + "\n"
			}
			fmt.Fprint(out, line)
		}
		return err
	})
}

// addressedPorts returns the column PORTS of a service that publishes ports only at certain addresses, or else "".
func addressedPorts(s swarm.Service) string {
	publishing, _ := cluster.PublishingOf(s.Spec.Labels) // the managers have checked the labels
	if publishing == nil || len(publishing.At) == 0 {
		return ""
	}
	var entries []string
	for ports := slices.DeleteFunc(slices.Clone(s.Endpoint.Ports), cluster.HostPort); len(ports) > 0; {
		first, addrs, n := ports[0], publishing.Where(ports[0]), uint32(1)
		for _, p := range ports[1:] { // consecutive ports form a range
			if p.Protocol != first.Protocol || p.PublishedPort != first.PublishedPort+n || p.TargetPort != first.TargetPort+n ||
				!slices.Equal(publishing.Where(p), addrs) {
				break
			}
			n++
		}
		mapping := fmt.Sprintf("%s->%s/%s", portRange(first.PublishedPort, n), portRange(first.TargetPort, n), first.Protocol)
		if len(addrs) == 0 {
			entries = append(entries, "*:"+mapping)
		}
		for _, addr := range addrs {
			entries = append(entries, net.JoinHostPort(addr.String(), mapping))
		}
		ports = ports[n:]
	}
	return strings.Join(entries, ", ")
}

func portRange(first, count uint32) string {
	if count == 1 {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d-%d", first, first+count-1)
}
