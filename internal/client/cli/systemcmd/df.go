package systemcmd

import (
	"errors"
	"fmt"
	"io"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/exitcode"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Extend adds the flag --nodes to docker's `system df`.
func Extend(docker *command.DockerCli, group *cobra.Command) {
	df := dockerlib.Child(group, "df")
	nodes := df.Flags().Bool("nodes", false, "Show the disk usage of each node of the swarm")
	dockerlib.Wrap(df, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if !*nodes {
			return run(cmd, args)
		}
		format, _ := cmd.Flags().GetString("format")
		if cmd.Flags().Changed("verbose") || format != "" && format != "json" {
			return errors.New("--nodes takes no other option than --format json")
		}
		var all []skepapi.NodeDisk
		if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/disks?details=1", &all); err != nil {
			return err
		}
		write := printDisks
		if format != "" {
			write = display.JSONLines
		}
		if err := write(docker.Out(), all); err != nil {
			return err
		}
		return warnOfDisks(docker.Err(), all)
	})
}

func printDisks(out io.Writer, all []skepapi.NodeDisk) error {
	w := display.Table(out, "NODE\tSIZE\tFREE\tIMAGES\tBUILD CACHE\tCONTAINERS\tVOLUMES\tSNAPSHOTS\tLOGS\tKEPT LOGS\tRECLAIMABLE")
	for _, n := range all {
		row := sanitize.Text(n.Hostname)
		if d := n.Details; d == nil {
			row += strings.Repeat("\t-", 10)
		} else {
			for _, size := range []int64{n.Size, n.Free, d.Images, d.BuildCache, d.Containers, d.Volumes, d.StillCopies, d.Logs, d.KeptLogs, d.Reclaimable} {
				row += "\t" + display.Size(size)
			}
		}
		fmt.Fprintln(w, row)
	}
	return w.Flush()
}

// warnOfDisks prints the warnings of nodes. The exit code is 1 if a node has not answered.
func warnOfDisks(out io.Writer, all []skepapi.NodeDisk) (err error) {
	for _, n := range all {
		if n.Warning != "" {
			fmt.Fprintln(out, sanitize.Text(fmt.Sprintf("WARNING: node %s: %s", n.Hostname, n.Warning)))
		}
		if n.Err != "" {
			fmt.Fprintln(out, sanitize.Text(fmt.Sprintf("node %s has not answered: %s", n.Hostname, n.Err)))
			err = dockercli.StatusError{StatusCode: exitcode.Failed}
		}
	}
	return err
}
