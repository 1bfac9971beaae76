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

// targetSettings are the flags of `skep backup target add` and `update`.
type targetSettings struct {
	credentials targetFlags
	req         skepapi.TargetRequest
	readOnly    bool
}

func (s *targetSettings) add(f *pflag.FlagSet) {
	s.credentials.add(f)
	f.BoolVar(&s.readOnly, "read-only", false, "Never write to the target")
	f.BoolVar(&s.req.TakeOver, "take-over", false, "Write to a target of another swarm, which then stops; this also ends a drill")
	f.StringVar(&s.req.Schedule, "schedule", "@hourly", "Cron schedule for backups of the swarm's state, which also follow each backup of a service")
	f.StringVar(&s.req.Check, "check", "@weekly", `Cron schedule for checking the backups and reading a tenth of their data, or "never"`)
	f.StringVar(&s.req.MinKeep, "min-keep", "", `Backups to keep of every service, whatever its labels say, or "none" (default "daily=7")`)
}

// request returns the request for the arguments NAME [URL]. It has only the settings whose flags were given, since the
// leader has the defaults, and keeps the other settings of a target.
func (s *targetSettings) request(f *pflag.FlagSet, args []string) (req skepapi.TargetRequest, err error) {
	req = s.req
	req.Name = args[0]
	if f.Changed("read-only") {
		req.ReadOnly = &s.readOnly
	}
	if !f.Changed("schedule") {
		req.Schedule = ""
	}
	if !f.Changed("check") {
		req.Check = ""
	}

	req.TargetAccess, req.Passphrase, err = s.credentials.read(strings.Join(args[1:], ""))
	return req, err
}

// targetAddCommand returns `skep backup target add`.
func targetAddCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{Use: "add [OPTIONS] NAME URL", Short: "Add a backup target", Long: targetHelp, Args: dockercli.ExactArgs(2)}
	var settings targetSettings
	settings.add(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		old, err := findTarget(cmd.Context(), docker, args[0])
		if err != nil {
			return err
		}
		if old != nil {
			return fmt.Errorf("backup target %s already exists; change it with 'skep backup target update'", args[0])
		}

		req, err := settings.request(cmd.Flags(), args)
		if err != nil {
			return err
		}
		if req.Passphrase == "" {
			const askTwice = true
			if req.Passphrase, err = askPassphrase(docker, askTwice); err != nil {
				return err
			}
		}

		return putTarget(cmd.Context(), docker, req, "")
	}
	return cmd
}

// targetUpdateCommand returns `skep backup target update`.
func targetUpdateCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "update [OPTIONS] NAME [URL]", Short: "Change the settings of a backup target", Args: dockercli.RequiresRangeArgs(1, 2),
		Long: "Change the given settings of a backup target, and keep the others. To remove one, use\n" +
			"--read-only=false, --region none or --ca-cert none. The target is tested before it is saved.",
	}
	var settings targetSettings
	settings.add(cmd.Flags())
	newPassphraseFile := cmd.Flags().String("new-passphrase-file", "", "Change the passphrase of all backups in the target to the one in a file")
	dockerlib.HideDefaults(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		old, err := findTarget(cmd.Context(), docker, args[0])
		if err != nil {
			return err
		}
		if old == nil {
			return fmt.Errorf("there is no backup target %s; see 'skep backup target ls'", args[0])
		}

		req, err := settings.request(cmd.Flags(), args)
		if err != nil {
			return err
		}
		if *newPassphraseFile != "" {
			if req.NewPassphrase, err = secretinput.ReadCredential(*newPassphraseFile); err != nil {
				return err
			}
		}

		return putTarget(cmd.Context(), docker, req, old.HostKey)
	}
	return cmd
}

func getTargets(ctx context.Context, docker command.Cli) (all []skepapi.TargetStatus, err error) {
	err = rawapi.GetJSON(ctx, docker.Client(), "/skep/backup-targets", &all)
	return all, err
}

// findTarget returns the target with a name, or nil if there is none.
func findTarget(ctx context.Context, docker command.Cli, name string) (*skepapi.TargetStatus, error) {
	all, err := getTargets(ctx, docker)
	if i := slices.IndexFunc(all, func(t skepapi.TargetStatus) bool { return t.Name == name }); i >= 0 {
		return &all[i], nil
	}

	return nil, err
}

// putTarget sends a request for a target, and prints the result. oldHostKey is the SFTP server's key before the request.
func putTarget(ctx context.Context, docker command.Cli, req skepapi.TargetRequest, oldHostKey string) error {
	var t skepapi.TargetStatus
	if err := rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/backup-targets", req, &t); err != nil {
		return err
	}
	notes := display.PlainWriter{Writer: docker.Err()}
	secretinput.WarnIfAmbiguous(notes, cmp.Or(req.NewPassphrase, req.Passphrase))
	if t.HostKey != oldHostKey && t.HostKey != "" && req.HostKey == "" {
		fmt.Fprintf(notes, "The server's key is %s. No other is accepted from now on.\n", t.HostKey)
	}
	switch {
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
