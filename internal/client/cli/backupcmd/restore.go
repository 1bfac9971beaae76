package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/days"
)

const restoreHelp = `Restore the newest good backup of a service, those of all services of a stack, or the backup
with the given ID. A backup is downloaded and verified while the tasks run. Then they restart
with the restored volumes.
The previous volumes are kept as NAME.replaced-TIME. If the node with the volumes is lost,
they are restored on another node. A backup that has lost data, or that another swarm has
made, is restored only by its ID. A dump is loaded into an empty volume, with the
command in the label skep.backup.load-command. If that fails, the service returns to its data.

To restore a whole swarm, use "skep swarm restore".

The exit code is 1 if a restore fails, and 2 if the data is restored but a task fails.`

// restoreCommand returns `skep backup restore`.
func restoreCommand(docker command.Cli) *cobra.Command {
	var (
		detach bool
		before string
		req    skepapi.ServiceRestore
	)
	cmd := &cobra.Command{
		Use: "restore [OPTIONS] SERVICE|STACK|ID", Short: "Restore the data of a service or a stack", Long: restoreHelp,
		Args: dockercli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) == 0 || args[0] == "" {
				return errors.New("name a service, a stack or the id of a backup; see 'skep backup ls'")
			}
			if req.Until, err = days.ParseUntil(before, time.Now()); err != nil {
				return err
			}

			req.Service = args[0]
			return restoreService(cmd.Context(), docker, req, detach)
		},
	}

	f := cmd.Flags()
	f.StringVar(&req.Node, "node", "", "Restore onto this node, where the tasks then run")
	f.StringVar(&req.Volume, "volume", "", "Restore only this volume of the backup, or the one that a dump replaces")
	f.StringVar(&req.As, "as", "", "Restore into a new volume of this name, without changing the service")
	f.BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the restore")
	f.StringVar(&before, "time", "", `Restore the newest backup up to this time in UTC ("2026-03-01 12:00"), or at least this old ("24h")`)
	return cmd
}

func restoreService(ctx context.Context, docker command.Cli, req skepapi.ServiceRestore, detach bool) error {
	var plan skepapi.RestorePlan
	call := func(dryRun bool) error {
		req.DryRun = dryRun
		return rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/backups/restore", req, &plan)
	}
	if docker.In().IsTerminal() && docker.Out().IsTerminal() && call(true) == nil && len(plan.Warnings) > 0 {
		if err := stack.Ask(ctx, docker, sanitize.Text("WARNING: "+strings.Join(plan.Warnings, "\nWARNING: "))+"\nContinue?"); err != nil {
			return err
		}
	}
	if err := call(false); err != nil {
		return err
	}
	printRestores(docker.Err(), plan, req)
	if detach {
		return nil
	}
	return awaitRestores(ctx, docker, plan.Restores)
}

// printRestores prints the notes of a plan, the backups that it restores, and its warnings.
func printRestores(w io.Writer, plan skepapi.RestorePlan, req skepapi.ServiceRestore) {
	say := func(format string, args ...any) { fmt.Fprintln(w, sanitize.Text(fmt.Sprintf(format, args...))) }
	for _, note := range plan.Notes {
		say("%s", note)
	}
	for _, r := range plan.Restores {
		b := r.Backup
		say("Restoring %s from backup %.12s of %s.", subject(b), b.ID, b.Started.UTC().Format(cluster.BackupTime))
		// The state is more than "done" if the backup is, for example, suspect, made by another swarm, or lacks some mounts.
		if state := backupState(b); state != string(cluster.BackupDone) {
			say("WARNING: this backup is %s.", strings.Replace(state, "done; not covered:", "without", 1))
		}
		if len(r.Transfer.Volumes) < len(b.Volumes) && req.Volume == "" {
			say("Only what the lost node had is restored: %s. The other volumes are in use, perhaps with older data: "+
				"to restore them too, run 'skep backup restore %.12s' afterwards.", transferwait.VolumeNames(r.Transfer.Volumes), b.ID)
		}
	}
	for _, warning := range plan.Warnings {
		say("WARNING: %s", warning)
	}
}

// awaitRestores waits until the data of each restore is in place.
func awaitRestores(ctx context.Context, docker command.Cli, all []skepapi.BackupRestore) (failed error) {
	for _, r := range all {
		err := transferwait.AwaitRestore(ctx, docker, r.Transfer)
		if failed = errors.Join(failed, err); ctx.Err() != nil {
			break
		}
	}
	return failed
}
