// Package taskcmd has the commands about one task: `skep task trace` and `skep port-forward`.
package taskcmd

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
)

// Command returns `skep task`, a group that docker does not have.
func Command(docker command.Cli) *cobra.Command {
	cmd := dockerlib.Group(docker, &cobra.Command{
		Use: "task", Short: "Examine tasks of services",
		Annotations: map[string]string{"swarm": "manager"},
	})
	var asJSON *bool
	trace := &cobra.Command{
		Use:   "trace [OPTIONS] TASK",
		Short: "Show the steps of a task with their times",
		Long: `Show the steps of a task from its creation until it runs or has ended, with the time
and the duration of each. Take the task's ID from "skep service ps". Steps on the node
are timed by that node's clock.`,
		Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var t trace
			if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/tasks/"+url.PathEscape(args[0])+"/trace", &t); err != nil {
				return err
			}
			if !*asJSON {
				t.print(docker.Out())
			} else if err := display.JSONLines(docker.Out(), t.Steps); err != nil {
				return err
			}
			if t.Missing != "" {
				return errors.New("what the task's node did is not known: " + t.Missing)
			}
			return nil
		},
	}
	asJSON = display.FormatFlag(trace)
	dockerlib.Add(cmd, trace)
	return cmd
}

// trace is the answer of the API.
type trace struct {
	Steps []struct {
		At   time.Time
		Took time.Duration
		What string
		Node bool
	}
	Missing string
}

func (t trace) print(out io.Writer) {
	w := display.Table(out, "TIME\tSINCE CREATION\tTOOK\tWHERE\tSTEP")
	defer w.Flush()
	for _, s := range t.Steps {
		took, where := "", "manager"
		if s.Took > 0 {
			took = display.Duration(s.Took)
		}
		if s.Node {
			where = "node"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", s.At.Local().Format("15:04:05.000"), display.Duration(s.At.Sub(t.Steps[0].At)), took, where, s.What)
	}
}
