package swarmcmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"filippo.io/age"
	"filippo.io/age/agessh"
	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/secretinput"
	"github.com/skep-dev/skep/internal/limit/workfactor"
)

// backupCommand returns `skep swarm backup`.
func backupCommand(docker command.Cli) *cobra.Command {
	var recipients []string
	var passphrase string
	cmd := &cobra.Command{
		Use:   "backup [OPTIONS] FILE|-",
		Short: "Write the state of the swarm to an encrypted file",
		Long: `Write the current state of the swarm to an encrypted file, while the swarm keeps
running. The file contains all that "skep swarm restore" needs: services, networks,
secrets, configs, nodes, and the keys of the swarm. It does not contain volumes or
images. It is in the age format, so "age --decrypt" opens it too.`,
		Args:        dockercli.ExactArgs(1),
		Annotations: map[string]string{"swarm": "manager"},
		RunE: func(cmd *cobra.Command, args []string) error {
			to, err := sealFor(docker, recipients, passphrase)
			if err != nil {
				return err
			}
			write := func(w io.Writer) error {
				body, err := rawapi.Do(cmd.Context(), docker.Client(), "POST", "/swarm/backup", nil, nil)
				if err != nil {
					return err
				}
				defer body.Close()
				sealed, err := age.Encrypt(w, to...)
				if err != nil {
					return err
				}
				if _, err := io.Copy(sealed, body); err != nil {
					return fmt.Errorf("the backup is not whole: %w", err)
				}
				return sealed.Close()
			}
			if args[0] == "-" {
				if docker.Out().IsTerminal() {
					return errors.New("the backup is not text: name a file, or pipe the output into a program")
				}
				return write(docker.Out())
			}
			return replaceFile(args[0], write)
		},
	}
	cmd.Flags().StringArrayVarP(&recipients, "recipient", "r", nil, "Encrypt for an age or SSH public key, instead of a passphrase")
	cmd.Flags().StringVar(&passphrase, "passphrase-file", "", "Read the passphrase from a file")
	return cmd
}

// replaceFile replaces a file atomically. Only the owner can read it.
func replaceFile(path string, write func(io.Writer) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*") // mode 0600
	if err != nil {
		return err
	}
	err = write(f)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// sealFor returns the recipients for which a backup is encrypted.
func sealFor(docker command.Cli, recipients []string, file string) ([]age.Recipient, error) {
	if len(recipients) > 0 && file != "" {
		return nil, errors.New("--recipient and --passphrase-file cannot be used together")
	}
	var to []age.Recipient
	for _, r := range recipients {
		if strings.HasPrefix(r, "ssh-") {
			//lint:ignore SA1019 users have such keys
			key, err := agessh.ParseRecipient(r)
			if err != nil {
				return nil, fmt.Errorf("--recipient %q: %w", r, err)
			}
			to = append(to, key)
			continue
		}
		//lint:ignore SA1019 users have such keys
		keys, err := age.ParseRecipients(strings.NewReader(r))
		if err != nil {
			return nil, fmt.Errorf("--recipient %q is no public key of age (age1…) or SSH (ssh-ed25519 …)", r)
		}
		to = append(to, keys...)
	}
	if len(to) > 0 {
		return to, nil
	}
	word, err := secretinput.Passphrase(docker, file, true)
	if err != nil {
		return nil, err
	}
	secretinput.WarnIfAmbiguous(docker.Err(), word)
	key, err := age.NewScryptRecipient(word)
	if err != nil {
		return nil, err
	}

	key.SetWorkFactor(workfactor.Get().SwarmBackup)
	return []age.Recipient{key}, nil
}
