package volumecmd

import (
	"errors"
	"fmt"
	"io"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// moveCommand returns `skep volume move`.
func moveCommand(docker command.Cli) *cobra.Command {
	var empty, existing, detach bool
	cmd := &cobra.Command{
		Use: "move [OPTIONS] VOLUME NODE", Short: "Move a volume and its tasks to another node", Args: dockercli.ExactArgs(2),
		Long: `Move a volume to another node, together with the other volumes that its tasks need. The
data is copied while the tasks run. Then they stop, the remaining changes are copied, and
they start on NODE. The source is deleted when they are healthy.

If NODE already has a volume of that name, it is renamed, never overwritten. To cancel a
move that is snapshoting, run the command with the node that has the volume now.
The exit code is 1 if nothing has moved, and 2 if the data has moved but a task fails.`,
		Annotations: map[string]string{"swarm": "manager"},
		RunE: func(cmd *cobra.Command, args []string) error {
			req := skepapi.MoveRequest{Node: args[1]}
			switch {
			case !cluster.ValidVolumeName(args[0]) || args[1] == "":
				return fmt.Errorf("%q and %q are no volume and node", args[0], args[1])
			case empty && existing:
				return errors.New("--empty and --existing cannot be used together")
			case empty:
				req.Source = cluster.FromEmpty
			case existing:
				req.Source = cluster.FromExisting
			}
			var t skepapi.TransferStatus
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/volumes/"+args[0]+"/move", req, &t); err != nil {
				return err
			}
			if warnOfEmptyVolumes(docker.Err(), t); detach {
				return nil
			}
			if t.Phase == cluster.TransferDone { // NODE has the volume now, so the request has cancelled a move
				fmt.Fprintln(docker.Out(), sanitize.Text("The move is cancelled: "+transferwait.VolumeNames(t.Volumes)+" stays on "+t.From+"."))
				return nil
			}
			return transferwait.Await(cmd.Context(), docker, []string{t.ID})
		},
	}
	cmd.Flags().BoolVar(&empty, "empty", false, "Copy nothing, and start with an empty volume on NODE")
	cmd.Flags().BoolVar(&existing, "existing", false,
		"Copy nothing, and use the volume that NODE already has; if VOLUME is NAME.replaced-TIME, it is renamed to NAME")
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the move")
	return cmd
}

// warnOfEmptyVolumes names the volumes that start empty when a transfer brings back others that were set aside.
func warnOfEmptyVolumes(out io.Writer, t skepapi.TransferStatus) {
	if !(&cluster.Transfer{Source: t.Source, Volumes: t.Volumes}).Reinstalls() {
		return
	}
	for _, v := range t.Volumes {
		if v.Original == "" { // no copy of this volume was set aside
			fmt.Fprintln(out, sanitize.Text("WARNING: volume "+v.Name+" starts empty, because "+t.To+" has no copy of it from that time."))
		}
	}
}

// renameCommand returns `skep volume rename`.
func renameCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "rename VOLUME NAME", Short: "Give a volume another name, with its data and its backups", Args: dockercli.ExactArgs(2),
		Long: `Rename a volume on whichever node it is, for example after its stack was renamed. No service
may use VOLUME. If a volume NAME exists, its tasks restart with the data of VOLUME, and it is
kept as NAME.replaced-TIME.`,
		Annotations: map[string]string{"swarm": "manager"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if !cluster.ValidVolumeName(args[0]) || !cluster.ValidVolumeName(args[1]) {
				return fmt.Errorf("%q and %q must both be names of volumes", args[0], args[1])
			}
			var t skepapi.TransferStatus
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/volumes/"+args[0]+"/move", skepapi.MoveRequest{Name: args[1]}, &t); err != nil {
				return err
			}
			return transferwait.Await(cmd.Context(), docker, []string{t.ID})
		},
	}
}
