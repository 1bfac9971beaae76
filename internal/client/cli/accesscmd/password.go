package accesscmd

import (
	"errors"
	"fmt"
	"net/url"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/secretinput"
)

func passwordCommand(docker command.Cli) *cobra.Command {
	var stdin, remove bool
	cmd := &cobra.Command{
		Use: "password [OPTIONS] NAME", Short: "Set the password with which a user signs in to the dashboard and to services",
		Long: `Set the password with which a user signs in to the dashboard and to services. It needs
at least 10 characters. Browsers that are signed in with this name are signed out.`,
		Example: "skep access create oncall --role operate --no-context\nskep access password oncall",
		Args:    dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var req struct{ Password string }
			if !remove {
				if req.Password, err = newPassword(docker, stdin); err != nil {
					return err
				}
			}
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/access/"+url.PathEscape(args[0])+"/password", req, nil); err != nil {
				return err
			}
			fmt.Fprintln(docker.Out(), args[0])
			return nil
		},
	}
	cmd.Flags().BoolVar(&stdin, "password-stdin", false, "Take the password from stdin")
	cmd.Flags().BoolVar(&remove, "remove", false, "Remove the password; the token and the certificate stay valid")
	cmd.MarkFlagsMutuallyExclusive("password-stdin", "remove")
	return cmd
}

// newPassword reads a password from stdin, or asks for it twice.
func newPassword(docker command.Cli, stdin bool) (string, error) {
	if stdin {
		return secretinput.Read(docker.In(), "password")
	}
	if !docker.In().IsTerminal() {
		return "", errors.New("there is no terminal to ask for the password: use --password-stdin")
	}
	return secretinput.AskNew(docker, "Password")
}
