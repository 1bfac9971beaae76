// Package backupcmd has `skep backup`: targets, backups of volumes and of the swarm, and their restore.
package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// Command returns `skep backup`, a group that docker does not have.
func Command(docker command.Cli) *cobra.Command {
	cmd := dockerlib.Group(docker, &cobra.Command{
		Use: "backup", Short: "Back up volumes and the swarm, and restore them",
		Long: "Back up volumes and the swarm, and restore them.\n\nFirst add a target with 'skep backup target add'. Then give each service a schedule with\n" +
			"--backup or the label skep.backup. Backups are stored with restic.",
	})
	var detach, quick bool
	run := &cobra.Command{
		Use: "run [OPTIONS] [SERVICE]", Short: "Back up a service now, or all services and the swarm", Args: dockercli.RequiresMaxArgs(1),
		Long: "Back up a service now, or all services and the swarm. A client that is limited to stacks\nor labels backs up all of its own services.\n\n" +
			"The exit code is 1 if a backup fails, or has less than half the data of the last good one.",
		RunE: func(cmd *cobra.Command, args []string) error {
			path := "/skep/backups/run"
			if len(args) > 0 {
				path = "/skep/services/" + args[0] + "/backup"
			}
			return startRuns(cmd.Context(), docker, path, detach)
		},
	}
	check := &cobra.Command{
		Use: "check [OPTIONS] [STACK]", Short: "Verify all backups, or start those of a stack", Args: dockercli.RequiresMaxArgs(1),
		Long: "Read all backups and verify their integrity. The command also lists the backups that the\n" +
			"repositories of the current services have and the swarm does not know, also those of other swarms.\n\n" +
			"With STACK, restore its newest backups into an isolated copy, whose services with data must\n" +
			"become healthy. The swarm does that each week by itself.",
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) > 0 && quick:
				return errors.New("--quick is for the check of all backups, and not for that of a stack")
			case len(args) > 0:
				return checkRestore(cmd.Context(), docker, args[0], detach)
			}

			return startRuns(cmd.Context(), docker, fmt.Sprint("/skep/backups/check?quick=", quick), detach)
		},
	}
	check.Flags().BoolVar(&quick, "quick", false, "Check only the structure, without reading the data")
	prune := &cobra.Command{
		Use: "prune [OPTIONS]", Short: "Delete backups that the retention policy (--backup-keep) does not keep", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			defer explainOrphans(cmd.Context(), docker)
			return startRuns(cmd.Context(), docker, "/skep/backups/prune", detach)
		},
	}
	for _, c := range []*cobra.Command{run, check, prune} {
		c.Flags().BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the result")
	}
	dockerlib.Add(cmd, run, check, prune, cancelCommand(docker), acceptCommand(docker))
	dockerlib.Add(cmd, listCommand(docker), restoreCommand(docker), dumpCommand(docker), targetCommand(docker))
	return cmd
}

func getBackups(ctx context.Context, docker command.Cli) (all []cluster.Backup, err error) {
	err = rawapi.GetJSON(ctx, docker.Client(), "/skep/backups", &all)
	return all, err
}

// subject names what a run backs up, checks or prunes. The slot of a replica is omitted if it is 1.
func subject(b cluster.Backup) string {
	switch {
	case b.Purged != "":
		return "the swarm's state before the purge of " + b.Purged
	case b.Kind == cluster.BackupSwarm:
		return "the swarm's state"
	case b.Kind == cluster.BackupImage:
		return "image " + b.Image
	case !b.OfService():
		return string(b.Kind) + " of " + b.Target + "/" + b.Repository
	case b.Slot != "1" && b.Slot != "":
		return b.Service + "." + b.Slot
	}
	return b.Service
}

// quietTime is how long a run may take before the command says that it is still waiting.
const quietTime = 10 * time.Second

// startRuns posts a request for backups, checks or prunes to path. Unless detach is set, it waits for these runs and
// prints their results.
func startRuns(ctx context.Context, docker command.Cli, path string, detach bool) error {
	var unfinished []cluster.Backup
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", path, nil, &unfinished); err != nil || detach {
		return err
	} else if len(unfinished) == 0 && strings.HasPrefix(path, "/skep/services/") {
		fmt.Fprintln(docker.Out(), "Nothing to back up: the service has only uploaded files, and has not written to them.")
	}
	var failed error
	began, shown := time.Now(), map[string]string{}
	err := transferwait.Poll(ctx, func() (bool, error) {
		all, err := getBackups(ctx, docker)
		if err != nil {
			return false, err
		}
		unfinished = slices.DeleteFunc(unfinished, func(request cluster.Backup) bool {
			b := cluster.Backup{State: cluster.BackupFailed, Err: cmp.Or(request.Err, "it is not listed any more")}
			if i := slices.IndexFunc(all, func(b cluster.Backup) bool { return b.ID == request.ID }); i >= 0 {
				b = all[i]
			}
			switch {
			case b.State == cluster.BackupFailed:
				failed = errors.Join(failed, errors.New(sanitize.Text(strings.TrimSuffix(subject(request)+": "+b.Err+": "+b.Output, ": "))))
			case b.State == cluster.BackupDone:
				fmt.Fprintln(docker.Out(), sanitize.Text(subject(b)+": "+summary(b)))
				failed = errors.Join(failed, reportGaps(docker.Err(), b))
			case b.Err != "" || time.Since(began) > quietTime:
				if text := cmp.Or(b.Err, "still "+string(b.State)); text != shown[b.ID] {
					fmt.Fprintln(docker.Err(), sanitize.Text(subject(b)+": "+text))
					shown[b.ID] = text
				}
			}
			return b.Over()
		})
		return len(unfinished) == 0, nil
	})
	return errors.Join(failed, err)
}

// reportGaps prints what a backup that is done may lack. If it has shrunk, that is returned as an error instead.
func reportGaps(out io.Writer, b cluster.Backup) error {
	if len(b.Uncovered) > 0 {
		fmt.Fprintln(out, sanitize.Text(subject(b)+": not covered: "+strings.Join(b.Uncovered, ", ")))
	}
	accept := "'skep backup accept " + b.Service + "'"
	if b.Shrunk {
		return errors.New(sanitize.Text(subject(b) + ": " + b.Suspect + ". Earlier backups are kept. If this is right, run " + accept))
	}
	if b.Suspect != "" {
		fmt.Fprintln(out, sanitize.Text("WARNING: "+subject(b)+": "+b.Suspect+". If this is right, run "+accept))
	}
	return nil
}

// summary describes a run that is done.
func summary(b cluster.Backup) string {
	if b.Snapshot == "" {
		return "done"
	}
	text := fmt.Sprintf("backup %.12s of %s, %s added", b.ID, display.Size(b.Size), display.Size(b.Added))
	if b.Pause > 0 {
		text += ", paused for " + display.Duration(b.Pause)
	}
	return text
}

func dumpCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "dump ID", Short: "Write a backup made by --backup-command to stdout", Args: dockercli.ExactArgs(1),
		Long: "Write a backup made by --backup-command (the label skep.backup.command) to stdout. If the\nexit code is not 0, the output is incomplete.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if docker.Out().IsTerminal() {
				return errors.New("a dump may not be text: redirect the output to a file")
			}
			body, err := rawapi.Do(cmd.Context(), docker.Client(), "GET", "/skep/backups/"+args[0]+"/dump", nil, nil)
			if err != nil {
				return err
			}
			defer body.Close()
			if _, err := io.Copy(docker.Out(), body); err != nil {
				return fmt.Errorf("the dump is not whole: %w", err)
			}
			return nil
		},
	}
}
