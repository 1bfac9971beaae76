package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"text/tabwriter"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

// maxTrace is the maximum size of the answer, which has some hundred steps, each with a message.
const maxTrace = 4 << 20

// taskCommand returns `skep task`, a group that docker does not have.
func taskCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "task", Short: "Examine tasks of services",
		Args: dockercli.NoArgs, RunE: command.ShowHelp(docker.Err()),
		Annotations: map[string]string{"swarm": "manager"}, DisableFlagsInUseLine: true,
	}
	trace := &cobra.Command{
		Use:   "trace [OPTIONS] TASK",
		Short: "Show the steps of a task with their times",
		Long: `Show the steps of a task from its creation until it runs or has ended, with the time
and the duration of each. Take the task's ID from "skep service ps". Steps on the node
are timed by that node's clock.`,
		Args:                  dockercli.ExactArgs(1),
		ValidArgsFunction:     cobra.NoFileCompletions,
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			body, err := call(cmd.Context(), docker, "GET", "/tasks/"+url.PathEscape(args[0])+"/trace", nil, nil)
			if err != nil {
				return err
			}
			defer body.Close()
			var t trace
			if err := json.NewDecoder(io.LimitReader(body, maxTrace)).Decode(&t); err != nil {
				return fmt.Errorf("the daemon's answer: %w", err)
			}
			t.print(docker.Out())
			if t.Missing != "" {
				return errors.New("what the task's node did is not known: " + t.Missing)
			}
			return nil
		},
	}
	cmd.AddCommand(trace)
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
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "TIME\tSINCE CREATION\tTOOK\tWHERE\tSTEP")
	for _, s := range t.Steps {
		took, where := "", "manager"
		if s.Took > 0 {
			took = short(s.Took)
		}
		if s.Node {
			where = "node"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", s.At.Local().Format("15:04:05.000"), short(s.At.Sub(t.Steps[0].At)), took, where, s.What)
	}
}

// short rounds a duration for display.
func short(d time.Duration) string {
	if d < time.Second {
		return d.Round(time.Millisecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}
