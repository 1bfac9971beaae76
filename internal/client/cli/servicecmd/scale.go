package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// showScaling makes docker's `service ps` say why the number of replicas has changed. It writes to standard error,
// so that scripts still read only the table.
func showScaling(docker command.Cli, ps *cobra.Command) {
	dockerlib.Wrap(ps, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if err := run(cmd, args); err != nil || cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") {
			return err
		}
		for _, name := range args {
			var steps []cluster.ScaleStep
			if rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/services/"+url.PathEscape(name)+"/scaling", &steps) != nil || len(steps) == 0 {
				continue // no steps, a daemon without this route, or name is only a prefix
			}
			fmt.Fprintln(docker.Err())
			for _, s := range steps {
				fmt.Fprintf(docker.Err(), "%s: scaled from %d to %d replicas %s: %s\n", name, s.From, s.To, display.Ago(s.At, time.Now()), s.Reason)
			}
		}
		return nil
	})
}

// refuseScaled makes docker's `service scale` refuse services whose number of replicas follows the load. It would report
// a number that the swarm does not apply. On a terminal it asks before a second replica writes to a kept volume.
func refuseScaled(docker command.Cli, scale *cobra.Command) {
	dockerlib.Wrap(scale, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		var others []string
		var refused error
		for _, arg := range args {
			name, number, _ := strings.Cut(arg, "=")
			s, err := docker.Client().ServiceInspect(cmd.Context(), name, client.ServiceInspectOptions{})
			if limits := s.Service.Spec.Labels[labels.Scale]; err == nil && limits != "" {
				refused = errors.Join(refused, fmt.Errorf("%s: its number of replicas follows the load (%s); change the "+
					"limits with 'skep service update --scale MIN..MAX %[1]s'", name, limits))
				continue
			}
			if err := confirmSharing(cmd.Context(), docker, s.Service.Spec, number); err != nil {
				return err
			}
			others = append(others, arg)
		}
		return errors.Join(run(cmd, others), refused)
	})
}

// confirmSharing asks a user at a terminal before a service with at most one replica gets more on its kept volume.
func confirmSharing(ctx context.Context, docker command.Cli, spec swarm.ServiceSpec, number string) error {
	n, err := strconv.ParseUint(number, 10, 64)
	if r := spec.Mode.Replicated; err != nil || r == nil || r.Replicas != nil && *r.Replicas > 1 || !docker.In().IsTerminal() || !docker.Out().IsTerminal() {
		return nil
	}
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &n}
	var volumes []skepapi.NodeVolume
	_ = rawapi.GetJSON(ctx, docker.Client(), "/skep/volumes", &volumes) // the label alone keeps a volume too
	question := advice.SharingQuestion(&spec, volumes)
	if question == "" {
		return nil
	}
	fmt.Fprintln(docker.Err(), "WARNING: "+sanitize.Text(question))
	return stack.Confirm(ctx, docker)
}
