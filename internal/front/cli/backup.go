package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// backupsCommand returns `skep backup`, a group that docker does not have.
func backupsCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "backup", Short: "Back up volumes and the swarm, and restore them",
		Long: "Back up volumes and the swarm, and restore them.\n\nFirst add a target with 'skep backup target add'. Then give each service a schedule with\n" +
			"--backup or the label skep.backup. Backups are stored with restic.",
		Args: dockercli.NoArgs, RunE: command.ShowHelp(docker.Err()), DisableFlagsInUseLine: true,
	}
	var detach, quick bool
	run := &cobra.Command{
		Use: "run [OPTIONS] [SERVICE]", Short: "Back up a service now, or all services and the swarm", Args: dockercli.RequiresMaxArgs(1),
		Long: "Back up a service now, or all services and the swarm.\n\nThe exit code is 1 if a backup fails, or has less than half the data of the last good one.",
		RunE: func(cmd *cobra.Command, args []string) error {
			path := "/skep/backups/run"
			if len(args) > 0 {
				path = "/skep/services/" + args[0] + "/backup"
			}
			return startRuns(cmd.Context(), docker, path, detach)
		},
	}
	check := &cobra.Command{
		Use: "check [OPTIONS]", Short: "Verify the integrity of all backups", Args: dockercli.NoArgs,
		Long: "Read all backups and verify their integrity. The command also lists the backups that the\n" +
			"repositories of the current services have and the swarm does not know, also those of other swarms.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return startRuns(cmd.Context(), docker, fmt.Sprint("/skep/backups/check?quick=", quick), detach)
		},
	}
	check.Flags().BoolVar(&quick, "quick", false, "Check only the structure, without reading the data")
	prune := &cobra.Command{
		Use: "prune [OPTIONS]", Short: "Delete backups that the retention policy (--backup-keep) does not keep", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return startRuns(cmd.Context(), docker, "/skep/backups/prune", detach)
		},
	}
	for _, c := range []*cobra.Command{run, check, prune} {
		c.Flags().BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the result")
	}
	cmd.AddCommand(run, check, prune, backupCancelCommand(docker), backupAcceptCommand(docker))
	cmd.AddCommand(backupListCommand(docker), backupRestoreCommand(docker), backupDumpCommand(docker), backupTargetCommand(docker))
	for _, c := range cmd.Commands() {
		c.DisableFlagsInUseLine, c.ValidArgsFunction = true, cobra.NoFileCompletions
	}
	return cmd
}

func getBackups(ctx context.Context, docker command.Cli) (all []cluster.Backup, err error) {
	err = getJSON(ctx, docker, "/skep/backups", &all)
	return all, err
}

// subject names what a run backs up, checks or prunes. The slot of a replica is omitted if it is 1.
func subject(b cluster.Backup) string {
	switch {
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

// startRuns posts a request for backups, checks or prunes to path. Unless detach is set, it waits for these runs and
// prints their results.
func startRuns(ctx context.Context, docker command.Cli, path string, detach bool) error {
	var unfinished []cluster.Backup
	if err := callJSON(ctx, docker, "POST", path, nil, &unfinished); err != nil || detach {
		return err
	}
	var failed error
	shownErrs := map[string]string{}
	err := poll(ctx, func() (bool, error) {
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
			case b.Err != shownErrs[b.ID] && b.Err != "":
				fmt.Fprintln(docker.Err(), sanitize.Text(subject(b)+": "+b.Err))
				shownErrs[b.ID] = b.Err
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
	text := fmt.Sprintf("backup %.12s of %s, %s added", b.ID, humanSize(b.Size), humanSize(b.Added))
	if b.Pause > 0 {
		text += ", paused for " + short(b.Pause)
	}
	return text
}

func backupListCommand(docker command.Cli) *cobra.Command {
	var everything bool
	var format string
	cmd := &cobra.Command{
		Use: "ls [OPTIONS] [SERVICE]", Aliases: []string{"list"}, Short: "List backups, and the last runs that have failed", Args: dockercli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if format != "" && format != "json" {
				return errors.New("the only --format is json")
			}
			all, err := getBackups(cmd.Context(), docker)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(all, func(b cluster.Backup) bool {
				return !b.OfService() && !everything || len(args) > 0 && b.Service != args[0] && b.Owner != args[0]
			})
			if format != "" {
				return printLines(docker.Out(), all)
			}
			return printBackups(docker.Out(), all)
		},
	}
	cmd.Flags().BoolVarP(&everything, "all", "a", false, "Also list the swarm's state, images, checks and prunes")
	cmd.Flags().StringVar(&format, "format", "", "Output format: json prints one line for each backup (default: a table)")
	return cmd
}

func printBackups(out io.Writer, all []cluster.Backup) error {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, "ID\tOF\tVOLUMES\tTIME (UTC)\tSIZE\tTARGET\tSNAPSHOT\tSTATE")
	for _, b := range all {
		size, volumes, state := "-", cmp.Or(volumeNames(b.Volumes), "-"), backupState(b)
		if b.Snapshot != "" {
			size = humanSize(b.Size)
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
	if b.Suspect != "" && b.Snapshot != "" {
		state = "suspect: " + b.Suspect
	}
	if b.Swarm != "" {
		state += fmt.Sprintf(" by another swarm (%.12s)", b.Swarm)
	}
	if len(b.Uncovered) > 0 && b.Snapshot != "" {
		state += "; not covered: " + strings.Join(b.Uncovered, ", ")
	}
	return sanitize.Text(state)
}

func backupDumpCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "dump ID", Short: "Write a backup made by --backup-command to stdout", Args: dockercli.ExactArgs(1),
		Long: "Write a backup made by --backup-command (the label skep.backup.command) to stdout. If the\nexit code is not 0, the output is incomplete.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if docker.Out().IsTerminal() {
				return errors.New("a dump may not be text: redirect the output to a file")
			}
			body, err := call(cmd.Context(), docker, "GET", "/skep/backups/"+args[0]+"/dump", nil, nil)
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
