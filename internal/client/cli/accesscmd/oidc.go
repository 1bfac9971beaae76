package accesscmd

import (
	"fmt"
	"os"
	"slices"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/client/cli/secretinput"
	"github.com/skep-dev/skep/internal/client/rawapi"
)

// provider is an OpenID provider as in the API.
type provider struct {
	Issuer, ClientID, ClientSecret string
	Scopes                         []string
	GroupsClaim, CA                string
}

func oidcCommand(docker command.Cli) *cobra.Command {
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
				return rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/access/oidc", map[string]any{"Remove": true}, nil)
			}
			if secretStdin {
				if p.ClientSecret, err = secretinput.Read(docker.In(), "client secret"); err != nil {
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
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/access/oidc", map[string]any{"Provider": p}, nil); err != nil {
				return err
			}
			var l accessList
			if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/access", &l); err != nil || l.Remote == nil {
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
