package accesscmd

import (
	"context"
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
	var stdin, remove, removeSecondFactor bool
	cmd := &cobra.Command{
		Use: "password [OPTIONS] NAME", Short: "Set the password with which a user signs in to the dashboard and to services",
		Long: `Set the password with which a user signs in to the dashboard and to services. It needs
at least 10 characters. Browsers that are signed in with this name are signed out.

Users set up a second factor for their password in the dashboard. It stays when the password
changes. If a user has lost it, run --remove-second-factor on a manager, or through ssh.`,
		Example: "skep access create oncall --role operate --no-context\nskep access password oncall",
		Args:    dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			ctx, name := cmd.Context(), args[0]
			switch {
			case removeSecondFactor:
				err = rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/access/"+url.PathEscape(name)+"/remove-second-factor", nil, nil)
			case remove:
				err = setPassword(ctx, docker, name, "")
			default:
				var password string
				if password, err = newPassword(docker, stdin); err == nil {
					err = setPassword(ctx, docker, name, password)
				}
			}
			if err != nil {
				return err
			}

			fmt.Fprintln(docker.Out(), name)

			var l accessList
			_ = rawapi.GetJSON(ctx, docker.Client(), "/skep/access", &l) // the change is made, and only the advice needs it
			if advice := l.secondFactorAdvice(name); advice != "" {
				fmt.Fprintln(docker.Err(), advice)
			}

			return nil
		},
	}
	cmd.Flags().BoolVar(&stdin, "password-stdin", false, "Take the password from stdin")
	cmd.Flags().BoolVar(&remove, "remove", false, "Remove the password; the token and the certificate stay valid")
	cmd.Flags().BoolVar(&removeSecondFactor, "remove-second-factor", false, "Keep the password, and let it sign in without a code")
	cmd.MarkFlagsMutuallyExclusive("password-stdin", "remove", "remove-second-factor")
	return cmd
}

// setPassword sets a password, or removes it if it is empty.
func setPassword(ctx context.Context, docker command.Cli, name, password string) error {
	req := struct{ Password string }{password}
	return rawapi.CallJSON(ctx, docker.Client(), "POST", "/skep/access/"+url.PathEscape(name)+"/password", req, nil)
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
