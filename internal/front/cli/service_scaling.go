package cli

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// showScaling makes docker's `service ps` say why the number of replicas has changed. It writes to standard error,
// so that scripts still read only the table.
func showScaling(docker command.Cli, ps *cobra.Command) {
	run := ps.RunE
	ps.RunE = func(cmd *cobra.Command, args []string) error {
		if err := run(cmd, args); err != nil || cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") {
			return err
		}
		for _, name := range args {
			var steps []cluster.ScaleStep
			if getJSON(cmd.Context(), docker, "/skep/services/"+url.PathEscape(name)+"/scaling", &steps) != nil || len(steps) == 0 {
				continue // no steps, a daemon without this route, or name is only a prefix
			}
			fmt.Fprintln(docker.Err())
			for _, s := range steps {
				fmt.Fprintf(docker.Err(), "%s: scaled from %d to %d replicas %s: %s\n", name, s.From, s.To, ago(s.At, time.Now()), s.Reason)
			}
		}
		return nil
	}
}

// refuseScaled makes docker's `service scale` refuse services whose number of replicas follows the load. It would report
// a number that the swarm does not apply.
func refuseScaled(docker command.Cli, scale *cobra.Command) {
	run := scale.RunE
	scale.RunE = func(cmd *cobra.Command, args []string) error {
		var others []string
		var refused error
		for _, arg := range args {
			name, _, _ := strings.Cut(arg, "=")
			s, err := docker.Client().ServiceInspect(cmd.Context(), name, client.ServiceInspectOptions{})
			if limits := s.Service.Spec.Labels[labels.Scale]; err == nil && limits != "" {
				refused = errors.Join(refused, fmt.Errorf("%s: its number of replicas follows the load (%s); change the "+
					"limits with 'skep service update --scale MIN..MAX %[1]s'", name, limits))
				continue
			}
			others = append(others, arg)
		}
		return errors.Join(run(cmd, others), refused)
	}
}
