package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/advice"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/secretinput"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// targetFlags are the flags with the credentials of a target.
type targetFlags struct {
	access                                cluster.TargetAccess
	secretKey, caCert, sshKey, passphrase string // files
}

func (t *targetFlags) add(f *pflag.FlagSet) {
	f.StringVar(&t.passphrase, "passphrase-file", "", "Read the passphrase of the backups from a file")
	f.StringVar(&t.access.AccessKey, "access-key", "", "S3: access key ID")
	f.StringVar(&t.secretKey, "secret-key-file", "", "S3: file with the secret access key")
	f.StringVar(&t.access.Region, "region", "", "S3: region of the bucket, if the server needs it")
	f.StringVar(&t.caCert, "ca-cert", "", "S3: file with the certificate of a private CA")
	f.StringVar(&t.sshKey, "ssh-key", "", "SFTP: file with a private key without a passphrase")
	f.StringVar(&t.access.HostKey, "host-key", "", "SFTP: public host key of the server (default: trust on first use)")
}

// read returns the access to a target, and its passphrase if a file has it.
func (t *targetFlags) read(url string) (access cluster.TargetAccess, phrase string, err error) {
	access = t.access
	access.URL = url
	for _, x := range []struct {
		file string
		to   *string
	}{{t.secretKey, &access.SecretKey}, {t.caCert, &access.CACert}, {t.sshKey, &access.SSHKey}, {t.passphrase, &phrase}} {
		if x.file == "" || x.to == &access.CACert && x.file == skepapi.NoValue {
			*x.to = x.file
			continue
		}
		if *x.to, err = secretinput.ReadCredential(x.file); err != nil {
			return access, "", err
		}
	}
	return access, phrase, nil
}

// askPassphrase asks for the passphrase of a target, and twice if confirm is set.
func askPassphrase(docker command.Cli, confirm bool) (string, error) {
	if !docker.In().IsTerminal() {
		return "", errors.New("there is no terminal to ask for the passphrase: use --passphrase-file")
	}
	return secretinput.Passphrase(docker, "", confirm)
}

const targetHelp = `Add a backup target. URL is one of:

  s3:https://HOST/BUCKET[/PREFIX]
  sftp:USER@HOST:/PATH or sftp://USER@HOST:PORT//PATH
  /PATH, a share that is mounted on all nodes

The command tests the target before it saves it. From then on, the swarm's state and the
images that are in no registry are backed up there. Keep the passphrase and the credentials
outside of the swarm: nothing can be restored without them.

One swarm writes to a target. Another swarm can only read it, until it uses --take-over.`

// targetCommand returns `skep backup target`.
func targetCommand(docker command.Cli) *cobra.Command {
	cmd := dockerlib.Group(docker, &cobra.Command{Use: "target", Short: "Manage backup targets: S3 buckets, SFTP servers and shared directories"})
	list := &cobra.Command{Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List backup targets", Args: dockercli.NoArgs}
	asJSON := display.FormatFlag(list)
	list.RunE = func(cmd *cobra.Command, _ []string) error {
		all, err := getTargets(cmd.Context(), docker)
		if err != nil {
			return err
		} else if *asJSON {
			return display.JSONLines(docker.Out(), all)
		}
		return printTargets(docker.Out(), all)
	}
	dockerlib.Add(cmd, targetAddCommand(docker), targetUpdateCommand(docker), list,
		&cobra.Command{
			Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a backup target without deleting its backups", Args: dockercli.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				err := rawapi.CallJSON(cmd.Context(), docker.Client(), "DELETE", "/skep/backup-targets/"+args[0], nil, nil)
				if err == nil {
					fmt.Fprintln(docker.Out(), args[0])
				}
				return err
			},
		},
	)
	return cmd
}

// targetAddCommand returns `skep backup target add`. As in skep 1.1, it also changes a target that exists.
func targetAddCommand(docker command.Cli) *cobra.Command {
	var (
		flags         targetFlags
		req           skepapi.TargetRequest
		readOnly      bool
		newPassphrase string // file
	)
	cmd := &cobra.Command{
		Use: "add [OPTIONS] NAME [URL]", Short: "Add a backup target", Long: targetHelp, Args: dockercli.RequiresRangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if req.Name = args[0]; cmd.Flags().Changed("read-only") {
				req.ReadOnly = &readOnly
			}
			for name, value := range map[string]*string{"schedule": &req.Schedule, "check": &req.Check} {
				if !cmd.Flags().Changed(name) {
					*value = "" // the leader has the default, or keeps the target's
				}
			}
			if req.TargetAccess, req.Passphrase, err = flags.read(strings.Join(args[1:], "")); err != nil {
				return err
			}
			if newPassphrase != "" {
				if req.NewPassphrase, err = secretinput.ReadCredential(newPassphrase); err != nil {
					return err
				}
			}
			return putTarget(cmd.Context(), docker, req)
		},
	}
	f := cmd.Flags()
	flags.add(f)
	f.BoolVar(&readOnly, "read-only", false, "Never write to the target")
	f.BoolVar(&req.TakeOver, "take-over", false, "Write to a target of another swarm, which then stops; this also ends a drill")
	f.StringVar(&newPassphrase, "new-passphrase-file", "", "Change the passphrase of all backups in the target to the one in a file")
	f.Lookup("new-passphrase-file").Hidden = true // only an update shows it
	f.StringVar(&req.Schedule, "schedule", "@hourly", "Cron schedule for backups of the swarm's state, which also follow each backup of a service")
	f.StringVar(&req.Check, "check", "@weekly", `Cron schedule for checking the backups and reading a tenth of their data, or "never"`)
	f.StringVar(&req.MinKeep, "min-keep", "", `Backups to keep of every service, whatever its labels say, or "none" (default "daily=7")`)
	return cmd
}

// targetUpdateCommand returns `skep backup target update`.
func targetUpdateCommand(docker command.Cli) *cobra.Command {
	cmd := targetAddCommand(docker)
	cmd.Use, cmd.Short = "update [OPTIONS] NAME [URL]", "Change the settings of a backup target"
	cmd.Long = "Change the given settings of a backup target, and keep the others. To remove one, use\n" +
		"--read-only=false, --region none or --ca-cert none. The target is tested before it is saved."
	cmd.Flag("new-passphrase-file").Hidden = false
	dockerlib.HideDefaults(cmd)
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		all, err := getTargets(cmd.Context(), docker)
		switch {
		case err != nil:
			return err
		case !slices.ContainsFunc(all, func(t skepapi.TargetStatus) bool { return t.Name == args[0] }):
			return fmt.Errorf("there is no backup target %s; see 'skep backup target ls'", args[0])
		case all[0].MinKeep == "": // skep 1.1 would reset the other settings
			return errors.New("an update of a target needs a newer skep on the managers")
		}
		return nil
	}
	return cmd
}

func getTargets(ctx context.Context, docker command.Cli) (all []skepapi.TargetStatus, err error) {
	err = rawapi.GetJSON(ctx, docker.Client(), "/skep/backup-targets", &all)
	return all, err
}

// putTarget sends a request for a target, and says what has become of it. It asks for the passphrase of a new one.
func putTarget(ctx context.Context, docker command.Cli, req skepapi.TargetRequest) error {
	all, err := getTargets(ctx, docker)
	if err != nil {
		return err
	}
	var old, t skepapi.TargetStatus
	if i := slices.IndexFunc(all, func(t skepapi.TargetStatus) bool { return t.Name == req.Name }); i >= 0 {
		old = all[i]
	}
	// skep 1.1 reports no MinKeep. It needs the passphrase every time, and would ignore the newer options.
	const tooOld = "--take-over, --min-keep and --new-passphrase-file need a newer skep on the managers"
	hasNewOptions := req.TakeOver || req.MinKeep+req.NewPassphrase != ""
	if hasNewOptions && len(all) > 0 && all[0].MinKeep == "" {
		return errors.New(tooOld)
	}
	if req.Passphrase == "" && req.URL != "" && old.MinKeep == "" {
		const askTwice = true
		if req.Passphrase, err = askPassphrase(docker, askTwice); err != nil {
			return err
		}
	}
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/backup-targets", req, &t); err != nil {
		return err
	}
	notes := display.PlainWriter{Writer: docker.Err()}
	secretinput.WarnIfAmbiguous(notes, cmp.Or(req.NewPassphrase, req.Passphrase))
	if t.HostKey != old.HostKey && t.HostKey != "" && req.HostKey == "" {
		fmt.Fprintf(notes, "The server's key is %s. No other is accepted from now on.\n", t.HostKey)
	}
	switch {
	case hasNewOptions && t.MinKeep == "":
		return errors.New("the target was added, but " + tooOld)
	case t.Owner != "":
		fmt.Fprintf(notes, "The target belongs to %s, so this swarm only reads it and makes no backups there.\n"+
			"To write to it instead of that swarm, run '%s'.\n", t.Owner, advice.TakeOverCommand(t.Name))
	case req.TakeOver:
		fmt.Fprintln(notes, "This swarm owns the target now. A former owner stops at its next backup.")
	case t.ReadOnly && req.ReadOnly == nil:
		fmt.Fprintln(notes, "The target stays read-only. To change that, use --read-only=false.")
	}
	if req.NewPassphrase != "" {
		printRekeyed(notes, t)
	}
	fmt.Fprintln(docker.Out(), t.Name)
	return nil
}

// printRekeyed says which repositories have the new passphrase, and which may not.
func printRekeyed(out io.Writer, t skepapi.TargetStatus) {
	fmt.Fprintf(out, "The passphrase is changed in: %s.\n", strings.Join(t.Rekeyed, ", "))
	if len(t.NotRekeyed) > 0 {
		fmt.Fprintf(out, "WARNING: It could not be changed in: %s. If these have an earlier passphrase, repeat the command with that one "+
			"as --passphrase-file.\n", strings.Join(t.NotRekeyed, ", "))
	}
	if isDirectory := strings.HasPrefix(t.URL, "/"); !isDirectory {
		fmt.Fprintln(out, "skep cannot list the folders of this target. If stacks/ or services/ has others, they still need the former passphrase.")
	}
}

func printTargets(out io.Writer, all []skepapi.TargetStatus) error {
	w := display.Table(out, "NAME\tURL\tSTATE SCHEDULE\tCHECK\tMIN KEEP\tOWNER")
	for _, t := range all {
		owner := "this swarm"
		if t.ReadOnly {
			t.Schedule, t.Check, t.MinKeep, owner = "read-only", "-", "-", "-"
		}
		if t.Owner != "" {
			owner = sanitize.Text(t.Owner) + "; to write to it, run '" + advice.TakeOverCommand(t.Name) + "'"
		}
		if t.Default {
			t.Name += " (default)"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", t.Name, t.URL, t.Schedule, t.Check, t.MinKeep, owner)
	}
	return w.Flush()
}
