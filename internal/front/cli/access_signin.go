package cli

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

func accessPasswordCommand(docker command.Cli) *cobra.Command {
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
			if err := callJSON(cmd.Context(), docker, "POST", "/skep/access/"+url.PathEscape(args[0])+"/password", req, nil); err != nil {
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
		return readSecret(docker.In(), "password")
	}
	if !docker.In().IsTerminal() {
		return "", errors.New("there is no terminal to ask for the password: use --password-stdin")
	}
	return askNew(docker, "Password")
}

// readSecret reads a secret without the line break at its end.
func readSecret(r io.Reader, what string) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxSecret))
	secret := strings.TrimRight(string(b), "\r\n")
	if err == nil && secret == "" {
		err = fmt.Errorf("the %s is empty", what)
	}
	return secret, err
}

// provider is an OpenID provider as in the API.
type provider struct {
	Issuer, ClientID, ClientSecret string
	Scopes                         []string
	GroupsClaim, CA                string
}

func accessOIDCCommand(docker command.Cli) *cobra.Command {
	var p provider
	var secretStdin, onlyScopes, remove bool
	var caFile string
	cmd := &cobra.Command{
		Use: "oidc [OPTIONS]", Short: "Let users sign in to the dashboard through an OpenID Connect provider",
		Long: `Let users sign in to the dashboard through an OpenID Connect provider. The command
replaces all settings of the provider, and prints the redirect URIs to register there.
Users get the role of their groups: see "skep access create --group".`,
		Example: "skep access oidc --issuer https://id.example.com --client-id skep --client-secret-stdin <secret\n" +
			"skep access create shop-team --group shop --role operate --stack shop",
		Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if remove {
				return callJSON(cmd.Context(), docker, "POST", "/skep/access/oidc", map[string]any{"Remove": true}, nil)
			}
			if secretStdin {
				if p.ClientSecret, err = readSecret(docker.In(), "client secret"); err != nil {
					return err
				}
			}
			if !onlyScopes { // without --no-default-scopes
				p.Scopes = append(p.Scopes, "profile", "email")
			} else if !cmd.Flags().Changed("scope") {
				p.Scopes = nil
			}
			p.Scopes = slices.Compact(slices.Sorted(slices.Values(p.Scopes)))
			if caFile != "" {
				ca, err := os.ReadFile(caFile)
				if err != nil {
					return err
				}
				p.CA = strings.TrimPrefix(string(ca), "\ufeff")
			}
			if err := callJSON(cmd.Context(), docker, "POST", "/skep/access/oidc", map[string]any{"Provider": p}, nil); err != nil {
				return err
			}
			var l accessList
			if err := callJSON(cmd.Context(), docker, "GET", "/skep/access", nil, &l); err != nil || l.Remote == nil {
				return err
			}
			fmt.Fprintln(docker.Out(), "At the provider, allow a redirect URI for each address at which users open the dashboard:")
			for _, host := range l.Remote.Hosts {
				fmt.Fprintf(docker.Out(), "  https://%s/ui/sign-in/callback\n", strings.TrimSuffix(host, ":443"))
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&p.Issuer, "issuer", "", "Issuer URL of the provider")
	f.StringVar(&p.ClientID, "client-id", "", "Client ID of the dashboard at the provider")
	f.BoolVar(&secretStdin, "client-secret-stdin", false, "Take the client secret from stdin (a public client has none)")
	f.StringSliceVar(&p.Scopes, "scope", []string{"profile", "email"}, `Scopes to request besides "openid" and the default ones; some providers need "groups"`)
	f.BoolVar(&onlyScopes, "no-default-scopes", false, `Do not request the scopes "profile" and "email"`)
	f.StringVar(&p.GroupsClaim, "groups-claim", "groups", `Claim that lists the groups of a user; use dots for a nested claim`)
	f.StringVar(&caFile, "ca", "", "File with the CA certificate of the provider (default: the CAs of each manager)")
	f.BoolVar(&remove, "remove", false, "Remove the provider and sign its users out")
	cmd.MarkFlagsOneRequired("issuer", "remove")
	cmd.MarkFlagsRequiredTogether("issuer", "client-id")
	for _, name := range []string{"issuer", "client-secret-stdin", "scope", "no-default-scopes", "groups-claim", "ca"} {
		cmd.MarkFlagsMutuallyExclusive("remove", name)
	}
	return cmd
}
