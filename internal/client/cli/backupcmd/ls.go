package backupcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

func listCommand(docker command.Cli) *cobra.Command {
	var everything bool
	var format string
	cmd := &cobra.Command{
		Use: "ls [OPTIONS] [SERVICE]", Aliases: []string{"list"}, Short: "List backups, and the last runs that have failed", Args: dockercli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if format != "" && format != "table" && format != "json" {
				return fmt.Errorf("--format: %q is neither table nor json", format)
			}
			all, err := getBackups(cmd.Context(), docker)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(all, func(b cluster.Backup) bool {
				return !b.OfService() && !everything || len(args) > 0 && !slices.Contains([]string{b.Service, b.Owner, b.Labels[cluster.LabelStack]}, args[0])
			})
			if format == "json" {
				return display.JSONLines(docker.Out(), all)
			}
			defer mentionOrphans(cmd.Context(), docker, all)
			return printBackups(docker.Out(), all)
		},
	}
	cmd.Flags().BoolVarP(&everything, "all", "a", false, "Also list the swarm's state, images, checks and prunes")
	cmd.Flags().StringVar(&format, "format", "", "Output format: json prints one line for each backup (default: a table)")
	return cmd
}

func printBackups(out io.Writer, all []cluster.Backup) error {
	w := display.Table(out, "ID\tOF\tVOLUMES\tTIME (UTC)\tSIZE\tTARGET\tSNAPSHOT\tSTATE")
	for _, b := range all {
		size, volumes, state := "-", cmp.Or(transferwait.VolumeNames(b.Volumes), "-"), backupState(b)
		if b.Snapshot != "" {
			size = display.Size(b.Size)
		}
		if b.BeforeDeploy {
			state += " (before a deploy)"
		}
		if b.Local() {
			state += ", only on " + b.Node
		}
		if b.Kind == cluster.BackupDump {
			volumes = "(dump)"
		}
		fmt.Fprintf(w, "%.12s\t%s\t%s\t%s\t%s\t%s\t%.8s\t%s\n", b.ID, subject(b), volumes, b.Time().UTC().Format(time.DateTime), size, b.Target,
			cmp.Or(b.Snapshot, "-"), state)
	}
	return w.Flush()
}

// backupState returns the state of a run, with all that limits its use.
func backupState(b cluster.Backup) string {
	state := strings.TrimSuffix(string(b.State)+": "+b.Err, ": ")
	if b.State == cluster.BackupFailed && b.Output != "" {
		state += ": " + strings.Join(strings.Fields(b.Output), " ")
	}
	if b.Suspect != "" && b.Snapshot != "" {
		state = "looks incomplete: " + b.Suspect
	}
	if b.Swarm != "" {
		state += fmt.Sprintf(" by another swarm (%.12s)", b.Swarm)
	}
	if len(b.Uncovered) > 0 && b.Snapshot != "" {
		state += "; not covered: " + strings.Join(b.Uncovered, ", ")
	}
	return sanitize.Text(state)
}
