package volumecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/skepapi"
)

// listsNodes adds the flag --nodes to docker's `volume ls`.
func listsNodes(docker command.Cli, ls *cobra.Command) {
	nodes := ls.Flags().Bool("nodes", false, "List the named volumes of all nodes, with their sizes, services and last backups")
	dockerlib.Wrap(ls, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if !*nodes {
			return run(cmd, args)
		}
		format, _ := cmd.Flags().GetString("format")
		if f := cmd.Flags(); f.Changed("filter") || f.Changed("quiet") || f.Changed("cluster") || format != "" && format != "json" {
			return errors.New("--nodes takes no other option than --format json")
		}
		var all []skepapi.NodeVolume
		if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/volumes?size=1", &all); err != nil {
			return err
		}
		if format != "" {
			return display.JSONLines(docker.Out(), all)
		}
		return printVolumes(docker.Out(), all, time.Now())
	})
}

func printVolumes(out io.Writer, all []skepapi.NodeVolume, now time.Time) error {
	w := display.Table(out, "VOLUME NAME\tNODE\tSIZE\tSERVICE\tLAST BACKUP\tNOTE")
	for _, v := range all {
		size, backup := "-", "never"
		if v.Size >= 0 {
			size = display.Size(v.Size)
		}
		if !v.LastBackup.IsZero() {
			backup = strings.ToLower(units.HumanDuration(now.Sub(v.LastBackup))) + " ago"
		}
		if v.Kept {
			v.Note = cmp.Or(v.Note, "stays with its service")
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", v.Name, v.Node, size, cmp.Or(strings.Join(v.Services, ", "), "-"), backup, v.Note)
	}
	return w.Flush()
}
