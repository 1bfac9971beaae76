package plugincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// listsPluginsOfNodes adds the flag --nodes to docker's `plugin ls`.
func listsPluginsOfNodes(docker command.Cli, list *cobra.Command) {
	nodes := list.Flags().Bool("nodes", false, "Show the state of the managed plugins on each node of the swarm")
	dockerlib.Wrap(list, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if !*nodes {
			return run(cmd, args)
		}
		others := []string{"quiet", "no-trunc", "filter"}
		format, _ := cmd.Flags().GetString("format")
		if format != "" && format != "table" && format != "json" {
			return fmt.Errorf("--format with --nodes: %q is neither table nor json", format)
		}
		if i := slices.IndexFunc(others, cmd.Flags().Changed); i >= 0 {
			return fmt.Errorf("--%s cannot be used with --nodes", others[i])
		}
		var states []skepapi.PluginState
		if err := rawapi.GetJSON(cmd.Context(), docker.Client(), swarmPluginsPath, &states); err != nil {
			return err
		}
		if format == "json" {
			return display.JSONLines(docker.Out(), states)
		}
		w := display.Table(docker.Out(), "NAME\tNODE\tSCOPE\tREFERENCE\tSTATE\tERROR")
		for _, s := range states {
			scope := "swarm"
			if s.Revision == "" {
				scope = "local"
			}
			if !s.Removing || s.Remote != "" {
				row := []string{s.Name, s.Hostname, scope, cmp.Or(s.Remote, "-"), s.State, strings.Join(strings.Fields(s.Err), " ")}
				fmt.Fprintln(w, sanitize.Text(strings.Join(row, "\t")))
			}
		}
		return w.Flush()
	})
}

// maxUnknownTime is how long a node may not answer before the wait for it ends.
const maxUnknownTime = 20 * time.Second

// waitForPlugin prints the outcome of a revision on each node, and returns an error unless all nodes that are up have
// applied it.
func waitForPlugin(ctx context.Context, docker command.Cli, written skepapi.PluginRevision) error {
	printed, failed, began := map[string]bool{}, 0, time.Now()
	for delay := 100 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		var states []skepapi.PluginState
		if err := rawapi.GetJSON(ctx, docker.Client(), swarmPluginsPath, &states); err != nil {
			return fmt.Errorf("the change is stored, but its outcome is unknown: %w", err)
		}
		waiting := false
		for _, s := range states {
			switch {
			case s.Name != written.Name || printed[s.NodeID]:
				continue
			case s.Revision != written.Revision:
				return errors.New("another client has changed the plugin meanwhile; see 'skep plugin ls --nodes'")
			case s.State == skepapi.PluginPending, s.State == skepapi.PluginStarting,
				s.State == skepapi.PluginUnknown && time.Since(began) < maxUnknownTime:
				waiting = true
				continue
			case s.Err != "":
				failed++
			}
			printed[s.NodeID] = true
			fmt.Fprintln(docker.Out(), sanitize.Text(s.Hostname+": "+outcomeOnNode(s)))
		}
		switch {
		case !waiting && failed > 0:
			return fmt.Errorf("plugin %s: the change is not complete on %d of %d nodes, which keep trying; see 'skep plugin ls --nodes'",
				written.Name, failed, len(printed))
		case !waiting:
			return nil
		}
		if poll.Sleep(ctx, delay) != nil {
			return ctx.Err()
		}
	}
}

func outcomeOnNode(s skepapi.PluginState) string {
	switch {
	case s.State == skepapi.PluginNodeDown:
		return "the node is down, and gets the change when it returns"
	case s.State == skepapi.PluginWaiting:
		return s.State + ": " + s.Err + "; end that use, or repeat the command with --force"
	case s.Err != "":
		return s.State + ": " + s.Err
	}
	return s.State
}
