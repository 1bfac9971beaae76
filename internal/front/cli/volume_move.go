package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/front/stack"
	"github.com/skep-dev/skep/internal/sanitize"
)

// volumeMoveCommand returns `skep volume move`.
func volumeMoveCommand(docker command.Cli) *cobra.Command {
	var empty, existing, detach bool
	cmd := &cobra.Command{
		Use: "move [OPTIONS] VOLUME NODE", Short: "Move a volume and its tasks to another node", Args: dockercli.ExactArgs(2),
		Long: `Move a volume to another node, together with the other volumes that its tasks need. The
data is copied while the tasks run. Then they stop, the remaining changes are copied, and
they start on NODE. The source is deleted when they are healthy.

If NODE already has a volume of that name, it is renamed, never overwritten. To cancel a
move that is still copying, run the command with the node that has the volume now.
The exit code is 1 if nothing has moved, and 2 if the data has moved but a task fails.`,
		Annotations: map[string]string{"swarm": "manager"},
		RunE: func(cmd *cobra.Command, args []string) error {
			req := cluster.MoveRequest{Node: args[1]}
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
			var t cluster.TransferStatus
			if err := callJSON(cmd.Context(), docker, "POST", "/skep/volumes/"+args[0]+"/move", req, &t); err != nil || detach {
				return err
			}
			if t.Phase == cluster.TransferDone { // NODE has the volume now, so the request has cancelled a move
				fmt.Fprintln(docker.Out(), sanitize.Text("The move is cancelled: "+volumeNames(t.Volumes)+" stays on "+t.From+"."))
				return nil
			}
			return awaitTransfers(cmd.Context(), docker, []string{t.ID})
		},
	}
	cmd.Flags().BoolVar(&empty, "empty", false, "Copy nothing, and start with an empty volume on NODE")
	cmd.Flags().BoolVar(&existing, "existing", false,
		"Copy nothing, and use the volume that NODE already has; if VOLUME is NAME.replaced-TIME, it is renamed to NAME")
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the move")
	return cmd
}

// volumeRenameCommand returns `skep volume rename`.
func volumeRenameCommand(docker command.Cli) *cobra.Command {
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
			var t cluster.TransferStatus
			if err := callJSON(cmd.Context(), docker, "POST", "/skep/volumes/"+args[0]+"/move", cluster.MoveRequest{Name: args[1]}, &t); err != nil {
				return err
			}
			return awaitTransfers(cmd.Context(), docker, []string{t.ID})
		},
	}
}

func volumeNames(volumes []cluster.TransferVolume) string {
	return strings.Join((&cluster.Transfer{Volumes: volumes}).Names(), ", ")
}

// progressOf describes what a transfer is doing.
func progressOf(t cluster.TransferStatus) string {
	text := volumeNames(t.Volumes) + ": "
	switch t.Phase {
	case cluster.TransferRequested:
		return text + "looking for a node"
	case cluster.TransferCopying:
		if text += "copying to " + t.To; t.Copied > 0 && t.Copied <= t.Total {
			text += ", " + humanSize(t.Copied) + " of " + humanSize(t.Total)
		} else if t.Copied > 0 {
			text += ", " + humanSize(t.Copied)
		}
		return text
	case cluster.TransferStopping:
		if t.Source == cluster.FromNode {
			return text + "stopping its tasks and copying the rest"
		}
		return text + "stopping its tasks"
	case cluster.TransferInstalling, cluster.TransferStarting:
		return text + "waiting for its tasks on " + t.To
	}
	return text + string(t.Phase)
}

const (
	pollEvery = 200 * time.Millisecond
	// outageTime is how long a wait goes on without a leader or a daemon.
	outageTime = time.Minute
)

// poll calls check until it reports true or fails. An election or a restart of the daemon is no failure.
func poll(ctx context.Context, check func() (done bool, err error)) error {
	for lastAnswer := time.Now(); ; {
		done, err := check()
		switch {
		case ctx.Err() != nil:
			return errors.New("interrupted: the swarm goes on with it")
		case err == nil:
			lastAnswer = time.Now()
		case !errdefs.IsUnavailable(err) || time.Since(lastAnswer) > outageTime:
			return err
		}
		if done {
			return nil
		}
		_ = sleep(ctx, pollEvery) // the next iteration handles the end of ctx
	}
}

// stuckTime is how long a wait goes on while the last step of a transfer fails.
const stuckTime = 30 * time.Second

// awaitTransfers prints the progress of transfers until all have ended, and returns their errors.
func awaitTransfers(ctx context.Context, docker command.Cli, ids []string) (failed error) {
	type seen struct {
		phase      cluster.TransferPhase
		line       string
		at, lastOK time.Time
	}
	shown := map[string]seen{}
	err := poll(ctx, func() (bool, error) {
		var all []cluster.TransferStatus
		if err := getJSON(ctx, docker, "/skep/transfers", &all); err != nil {
			return false, err
		}
		ids = slices.DeleteFunc(ids, func(id string) bool {
			i := slices.IndexFunc(all, func(t cluster.TransferStatus) bool { return t.ID == id })
			if i < 0 {
				failed = errors.Join(failed, errors.New("the transfer is not listed any more"))
				return true
			}
			t, last := all[i], shown[id]
			if t.Err == "" || last.lastOK.IsZero() {
				last.lastOK = time.Now()
			}
			if over, err := outcome(docker, t, time.Since(last.lastOK)); over {
				failed = errors.Join(failed, err)
				return true
			}
			// Print a new phase at once, and progress within a phase at most every two seconds.
			if line := progressOf(t); line != last.line && (t.Phase != last.phase || time.Since(last.at) > 2*time.Second) {
				fmt.Fprintln(docker.Err(), sanitize.Text(line))
				last.phase, last.line, last.at = t.Phase, line, time.Now()
			}
			shown[id] = last
			return false
		})
		return len(ids) == 0, nil
	})
	return errors.Join(err, failed)
}

// outcome prints the result of a transfer, or returns its error, if there is no more to wait for. errDuration is for how
// long it has had an error.
func outcome(docker command.Cli, t cluster.TransferStatus, errDuration time.Duration) (over bool, err error) {
	names, is := volumeNames(t.Volumes), " is "
	if len(t.Volumes) > 1 {
		is = " are "
	}
	switch {
	case t.Phase == cluster.TransferFailed:
		return true, errors.New(sanitize.Text(names + ": " + t.Err + ". The data is as it was"))
	case t.Phase == cluster.TransferInstalling && errDuration > stuckTime:
		err = dockercli.StatusError{StatusCode: stack.ExitNotServing,
			Status: sanitize.Text(names + is + "copied, but not in place yet, which is tried again: " + t.Err)}
	case t.Phase == cluster.TransferStarting && t.Err != "":
		text := names + is + "on " + t.To + ", but " + t.Err
		if t.Source == cluster.FromNode {
			text += fmt.Sprintf("\n%s keeps the data as it was. To go back: skep volume move --existing %s %[1]s", t.From, t.Volumes[0].Name)
		}
		err = dockercli.StatusError{StatusCode: stack.ExitNotServing, Status: sanitize.Text(text)}
	case t.Phase != cluster.TransferDone:
		return false, nil
	default:
		fmt.Fprintln(docker.Out(), sanitize.Text(names+is+"on "+t.To+"."))
	}
	for _, name := range t.SetAside {
		fmt.Fprintln(docker.Out(), sanitize.Text("What "+t.To+" had under that name is now its volume "+name+
			".\nWhen you no longer need it: skep volume rm --node "+t.To+" "+name))
	}
	if t.Source != cluster.FromNode && t.From != "" && t.From != t.To {
		fmt.Fprintln(docker.Out(), sanitize.Text("The former data on "+t.From+" is kept under a name that ends in .replaced-TIME."))
	}
	return true, err
}
