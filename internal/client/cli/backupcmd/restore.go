package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/transferwait"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/days"
)

const restoreHelp = `Restore the newest good backup of a service, or the backup with the given ID. The backup is
downloaded and verified while the tasks run. Then they restart with the restored volumes.
The previous volumes are kept as NAME.replaced-TIME. If the node with the volumes is lost,
they are restored on another node. A backup that has lost data, or that another swarm has
made, is restored only by its ID. A dump is loaded into an empty volume, with the
command in the label skep.backup.load-command.

To restore a whole swarm, use "skep swarm restore".

The exit code is 1 if a restore fails, and 2 if the data is restored but a task fails.`

// restoreCommand returns `skep backup restore`.
func restoreCommand(docker command.Cli) *cobra.Command {
	var (
		all, detach   bool
		before        string
		req           cluster.RestoreRequest
		swarmRecovery recovery
	)
	serviceFlags, swarmFlags := pflag.NewFlagSet("", pflag.ContinueOnError), pflag.NewFlagSet("", pflag.ContinueOnError)
	serviceFlags.StringVar(&req.Node, "node", "", "Restore onto this node, where the tasks then run")
	serviceFlags.StringVar(&req.Volume, "volume", "", "Restore only this volume of the backup, or the one that a dump replaces")
	serviceFlags.StringVar(&req.As, "as", "", "Restore into a new volume of this name, without changing the service")
	serviceFlags.BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the restore")
	swarmRecovery.addFlags(swarmFlags) // --all is how skep 1.1 spelled `swarm restore --target`
	dockerlib.OldFlag(swarmFlags, "nodes", "wait-nodes")
	dockerlib.OldFlag(swarmFlags, "read-only", "drill")
	dockerlib.HideFlags(swarmFlags)
	cmd := &cobra.Command{
		Use: "restore [OPTIONS] SERVICE|ID", Short: "Restore the data of a service", Long: restoreHelp,
		Args: dockercli.RequiresMaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			forbidden, reason := swarmFlags, "is an option of 'skep swarm restore'"
			if all {
				forbidden, reason = serviceFlags, "cannot be used with --all"
			}
			forbidden.VisitAll(func(f *pflag.Flag) {
				if f.Changed {
					err = fmt.Errorf("--%s %s", f.Name, reason)
				}
			})
			switch {
			case err != nil:
				return err
			case all:
				swarmRecovery.docker, swarmRecovery.before = docker, before
				return swarmRecovery.run(cmd.Context(), args)
			case len(args) == 0 || args[0] == "":
				return errors.New("name a service or the id of a backup; see 'skep backup ls'")
			}
			return restoreService(cmd.Context(), docker, args[0], before, req, detach)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "Restore the whole swarm")
	cmd.Flag("all").Hidden = true
	cmd.Flags().StringVar(&before, "time", "", `Restore the newest backup up to this time in UTC ("2026-03-01 12:00"), or at least this old ("24h")`)
	cmd.Flags().AddFlagSet(serviceFlags)
	cmd.Flags().AddFlagSet(swarmFlags)
	return cmd
}

func restoreService(ctx context.Context, docker command.Cli, serviceOrID, before string, req cluster.RestoreRequest, detach bool) error {
	until, err := parseUntil(before, time.Now())
	if err != nil {
		return err
	}
	all, err := getBackups(ctx, docker)
	if err != nil {
		return err
	}
	var volumes []cluster.NodeVolume
	if err := rawapi.GetJSON(ctx, docker.Client(), "/skep/volumes", &volumes); err != nil {
		return err
	}
	if until.IsZero() {
		all = withoutReplaced(all, serviceOrID, volumes)
	}
	chosen, skipped, err := chooseBackups(all, serviceOrID, req.Volume, until)
	if err != nil {
		return err
	}
	if lost := ofLostVolumes(chosen, volumes); len(lost) > 0 && len(lost) < len(chosen) && until.IsZero() {
		chosen = lost
		fmt.Fprintln(docker.Err(), "Only the replicas that have lost their data are restored.")
	}
	if len(chosen) > 1 && req.As+req.Node != "" {
		return fmt.Errorf("%s has backups of %d replicas: for --as and --node, name one by its id", serviceOrID, len(chosen))
	}
	if len(skipped) > 0 {
		b := skipped[0]
		fmt.Fprintf(docker.Err(), "Skipping the newer backup %.12s, since %s. To restore it, name its id.\n", b.ID, sanitize.Text(b.Suspect))
	}
	var failed error
	for i, b := range chosen { // one after the other, since the volumes of replicas may have the same name
		var t cluster.TransferStatus
		err := rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/backups/"+b.ID+"/restore", req, &t)
		if err == nil {
			fmt.Fprintf(docker.Err(), "Restoring %s from backup %.12s of %s.\n", sanitize.Text(subject(b)), b.ID, b.Started.UTC().Format(cluster.BackupTime))
			if state := backupState(b); state != string(cluster.BackupDone) {
				fmt.Fprintf(docker.Err(), "WARNING: this backup is %s.\n", strings.Replace(state, "done; not covered:", "without", 1))
			}
			if len(t.Volumes) < len(b.Volumes) && req.Volume == "" {
				fmt.Fprintf(docker.Err(), "Only what the lost node had is restored: %s. The other volumes are in use, perhaps with older data: "+
					"to restore them too, run 'skep backup restore %.12s' afterwards.\n", sanitize.Text(transferwait.VolumeNames(t.Volumes)), b.ID)
			}
			for _, x := range t.Volumes {
				if warning := usersWarning(volumes, x.Name, cmp.Or(b.Owner, b.Service)); warning != "" && req.As == "" && len(chosen) == 1 {
					fmt.Fprintln(docker.Err(), "WARNING: "+sanitize.Text(warning))
				}
			}
		}
		// Even with --detach, only the last restore is left to run in the background.
		if err == nil && (!detach || i < len(chosen)-1) {
			if err = awaitData(ctx, docker, []string{t.ID}, b.ID); err == nil && b.Kind == cluster.BackupDump {
				fmt.Fprintln(docker.Out(), "The dump is loaded.")
			}
		}
		if failed = errors.Join(failed, err); ctx.Err() != nil {
			break
		}
	}
	return failed
}

// withoutReplaced drops a service's backups of volumes that others have replaced, if these have backups of their own.
func withoutReplaced(all []cluster.Backup, service string, volumes []cluster.NodeVolume) []cluster.Backup {
	current := func(b cluster.Backup) bool {
		return slices.ContainsFunc(volumes, func(v cluster.NodeVolume) bool {
			return v.ID != "" && slices.Contains(v.Services, service) && slices.ContainsFunc(b.Volumes, func(x cluster.TransferVolume) bool { return x.ID == v.ID })
		})
	}
	good := map[string]bool{} // by slot
	for _, b := range all {
		if b.Owner == service && b.Stored() && b.Suspect == "" && current(b) {
			good[b.Slot] = true
		}
	}
	return slices.DeleteFunc(all, func(b cluster.Backup) bool {
		return b.Owner == service && len(b.Volumes) > 0 && good[b.Slot] && !current(b)
	})
}

// ofLostVolumes returns the backups that have a volume which is lost.
func ofLostVolumes(all []cluster.Backup, volumes []cluster.NodeVolume) []cluster.Backup {
	return slices.DeleteFunc(slices.Clone(all), func(b cluster.Backup) bool {
		b.Volumes = b.Sources()
		return !slices.ContainsFunc(volumes, func(v cluster.NodeVolume) bool { return v.Lost && b.HasVolume(v.Name, v.ID) })
	})
}

// usersWarning says so if the restore of a volume concerns other services than the given one, or not that one.
func usersWarning(all []cluster.NodeVolume, name, service string) string {
	var users, mounted []string
	for _, v := range all {
		if (v.OnDrain != "" || v.Lost) && v.Name == name {
			users = append(users, v.Services...)
		} else if v.OnDrain != "" && slices.Contains(v.Services, service) {
			mounted = append(mounted, v.Name)
		}
	}
	if len(users) == 0 && len(mounted) > 0 {
		return fmt.Sprintf("%s does not mount the volume %s, but %s. 'skep volume rename' puts it there.", service, name, strings.Join(mounted, ", "))
	}
	if users = slices.DeleteFunc(users, func(s string) bool { return s == service }); len(users) > 0 {
		return fmt.Sprintf("the volume %s also goes back in time for %s.", name, strings.Join(users, ", "))
	}
	return ""
}

// parseUntil parses --time. The result is the end of the day, minute or second that it names, or zero if it is empty.
func parseUntil(text string, now time.Time) (time.Time, error) {
	if age, err := days.ParseDuration(text); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	for layout, unit := range map[string]time.Duration{
		time.DateOnly: 24 * time.Hour, "2006-01-02 15:04": time.Minute, time.DateTime: time.Second, time.RFC3339: time.Second,
	} {
		if t, err := time.Parse(layout, strings.TrimSuffix(text, " UTC")); err == nil {
			return t.Add(unit - 1), nil
		}
	}
	if text != "" {
		return time.Time{}, fmt.Errorf(`--time %q is neither a time such as "2026-03-01 12:00" nor an age such as 24h`, text)
	}
	return time.Time{}, nil
}

// chooseBackups returns the newest good backup of each replica of a service up to a time, or the one with an id. skipped
// are newer ones that have shrunk. all has the oldest first. If volume is not empty, only backups with it count.
func chooseBackups(all []cluster.Backup, serviceOrID, volume string, until time.Time) (chosen, skipped []cluster.Backup, err error) {
	service := serviceOrID
	if !slices.ContainsFunc(all, func(b cluster.Backup) bool { return b.Service == service || b.Owner == service }) {
		chosen, err = chooseByID(all, serviceOrID, until)
		return chosen, nil, err
	}
	// Backups go by the name in them only if none belongs to the service, as when it has been removed.
	owns := slices.ContainsFunc(all, func(b cluster.Backup) bool { return b.Owner == service && b.Snapshot != "" })
	var hint string
	for _, b := range slices.Backward(all) {
		// Replicas whose volumes have the same names may have changed nodes between backups, so of their backups only
		// those of the newest request count.
		covered := func(x cluster.Backup) bool {
			return x.Slot == b.Slot || !x.Requested.Equal(b.Requested) && transferwait.VolumeNames(x.Volumes) == transferwait.VolumeNames(b.Volumes)
		}
		switch {
		case b.Owner != service && (owns || b.Service != service), b.Snapshot == "", !until.IsZero() && b.Started.After(until):
		case volume != "" && !b.HasVolume(volume, ""), slices.ContainsFunc(chosen, covered):
		case b.Swarm != "":
			hint = cmp.Or(hint, fmt.Sprintf(". Backup %.12s is of another swarm: to restore it, name its id", b.ID))
		case b.Owner != service && b.Owner != "":
			hint = cmp.Or(hint, ". Its volumes now belong to the service "+b.Owner)
		case b.Shrunk:
			skipped, hint = append(skipped, b), cmp.Or(hint, fmt.Sprintf(". Backup %.12s is suspect: to restore it, name its id", b.ID))
		default:
			chosen = append(chosen, b)
		}
	}
	if len(chosen) == 0 {
		which := "complete backup"
		if volume != "" {
			which += " of a volume " + volume
		}
		if !until.IsZero() {
			which += " up to " + until.UTC().Format(cluster.BackupTime)
		}
		return nil, nil, fmt.Errorf("%s has no %s%s; see 'skep backup ls %[1]s'", service, which, hint)
	}
	return chosen, skipped, nil
}

// chooseByID returns the backup with an id, which may be shortened to four characters.
func chooseByID(all []cluster.Backup, id string, until time.Time) ([]cluster.Backup, error) {
	chosen := slices.DeleteFunc(all, func(b cluster.Backup) bool { return !b.OfService() || len(id) < 4 || !strings.HasPrefix(b.ID, id) })
	switch {
	case len(chosen) != 1:
		return nil, fmt.Errorf("%s is neither a service with backups nor the id of one; see 'skep backup ls'", id)
	case !until.IsZero():
		return nil, errors.New("--time goes with a service, not with the id of a backup")
	}
	return chosen, nil
}
