package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/sanitize"
)

// targetFlags are the flags with the credentials of a target.
type targetFlags struct {
	access                                cluster.TargetAccess
	secretKey, caCert, sshKey, passphrase string // files
	readOnly                              bool
}

func (t *targetFlags) add(f *pflag.FlagSet) {
	f.StringVar(&t.passphrase, "passphrase-file", "", "Read the passphrase of the backups from a file")
	f.StringVar(&t.access.AccessKey, "access-key", "", "S3: access key ID")
	f.StringVar(&t.secretKey, "secret-key-file", "", "S3: file with the secret access key")
	f.StringVar(&t.access.Region, "region", "", "S3: region of the bucket, if the server needs it")
	f.StringVar(&t.caCert, "ca-cert", "", "S3: file with the certificate of a private CA")
	f.StringVar(&t.sshKey, "ssh-key", "", "SFTP: file with a private key without a passphrase")
	f.StringVar(&t.access.HostKey, "host-key", "", "SFTP: public host key of the server (default: trust on first use)")
	f.BoolVar(&t.readOnly, "read-only", false, "Never write to the target; use this if another swarm writes to it")
}

// read returns the access to a target and its passphrase. If confirm is set, it asks for the passphrase twice.
func (t *targetFlags) read(docker command.Cli, url string, confirm bool) (access cluster.TargetAccess, phrase string, err error) {
	access = t.access
	access.URL = url
	for _, x := range []struct {
		file string
		to   *string
	}{{t.secretKey, &access.SecretKey}, {t.caCert, &access.CACert}, {t.sshKey, &access.SSHKey}, {t.passphrase, &phrase}} {
		if x.file == "" {
			continue
		}
		if *x.to, err = readCredential(x.file); err != nil {
			return access, "", err
		}
	}
	if phrase == "" && !docker.In().IsTerminal() {
		return access, "", errors.New("there is no terminal to ask for the passphrase: use --passphrase-file")
	} else if phrase == "" {
		phrase, err = passphrase(docker, "", confirm)
	}
	return access, phrase, err
}

// readCredential reads a file as restic reads one with a password: without a byte order mark and the space around.
func readCredential(file string) (string, error) {
	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, maxCredential+1))
	text := strings.TrimSpace(strings.TrimPrefix(string(raw), "\ufeff"))
	switch {
	case err != nil:
		return "", err
	case text == "" || len(raw) > maxCredential:
		return "", fmt.Errorf("%s is empty, or longer than %d bytes", file, maxCredential)
	case strings.ToValidUTF8(text, "") != text || strings.ContainsRune(text, 0):
		return "", fmt.Errorf("%s is not text in UTF-8", file)
	}
	return text, nil
}

const maxCredential = 32 << 10

const targetHelp = `Add a backup target, or change the credentials and schedules of one. URL is one of:

  s3:https://HOST/BUCKET[/PREFIX]
  sftp:USER@HOST:/PATH or sftp://USER@HOST:PORT//PATH
  /PATH, a share that is mounted on all nodes

The command tests the target before it saves it. From then on, the swarm's state and the
images that are in no registry are backed up there. Keep the passphrase and the credentials
outside of the swarm: nothing can be restored without them.`

// backupTargetCommand returns `skep backup target`.
func backupTargetCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{Use: "target", Short: "Manage backup targets: S3 buckets, SFTP servers and shared directories",
		Args: dockercli.NoArgs, RunE: command.ShowHelp(docker.Err())}
	var flags targetFlags
	var req cluster.TargetRequest
	add := &cobra.Command{
		Use: "add [OPTIONS] NAME URL", Short: "Add or update a backup target", Long: targetHelp, Args: dockercli.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req.Name, req.ReadOnly = args[0], flags.readOnly
			const askTwice = true // for the passphrase
			if req.TargetAccess, req.Passphrase, err = flags.read(docker, args[1], askTwice); err != nil {
				return err
			}
			var t cluster.TargetStatus
			if err := callJSON(cmd.Context(), docker, "POST", "/skep/backup-targets", req, &t); err != nil {
				return err
			}
			if t.HostKey != "" && req.HostKey == "" {
				fmt.Fprintln(docker.Err(), sanitize.Text("The server's key is "+t.HostKey+". No other is accepted from now on."))
			}
			fmt.Fprintln(docker.Out(), t.Name)
			return nil
		},
	}
	flags.add(add.Flags())
	add.Flags().StringVar(&req.Schedule, "schedule", "@hourly", "Cron schedule for backups of the swarm's state, which also follow each backup of a service")
	add.Flags().StringVar(&req.Check, "check", "@weekly", `Cron schedule for checking the backups and reading a tenth of their data, or "never"`)
	add.Flags().StringVar(&req.MinKeep, "min-keep", "", `Backups to keep of every service, whatever its labels say, or "none" (default "daily=7")`)
	cmd.AddCommand(add,
		&cobra.Command{
			Use: "ls", Aliases: []string{"list"}, Short: "List backup targets", Args: dockercli.NoArgs,
			RunE: func(cmd *cobra.Command, _ []string) error {
				var all []cluster.TargetStatus
				if err := getJSON(cmd.Context(), docker, "/skep/backup-targets", &all); err != nil {
					return err
				}
				return printTargets(docker.Out(), all)
			},
		},
		&cobra.Command{
			Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a backup target without deleting its backups", Args: dockercli.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				err := callJSON(cmd.Context(), docker, "DELETE", "/skep/backup-targets/"+args[0], nil, nil)
				if err == nil {
					fmt.Fprintln(docker.Out(), args[0])
				}
				return err
			},
		},
	)
	for _, c := range cmd.Commands() {
		c.DisableFlagsInUseLine, c.ValidArgsFunction = true, cobra.NoFileCompletions
	}
	return cmd
}

func printTargets(out io.Writer, all []cluster.TargetStatus) error {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, "NAME\tURL\tSTATE SCHEDULE\tCHECK")
	for _, t := range all {
		if t.Default {
			t.Name += " (default)"
		}
		if t.ReadOnly {
			t.Schedule, t.Check = "read-only", "-"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", t.Name, t.URL, t.Schedule, t.Check)
	}
	return w.Flush()
}
