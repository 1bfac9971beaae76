package accesscmd

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/cli/secretinput"
)

// provider is an OpenID provider as in the API.
type provider struct {
	Issuer, ClientID, ClientSecret string
	Scopes                         []string
	GroupsClaim, CA                string
}

const oidcPath = "/skep/access/oidc"

// oidcCommand returns `skep access oidc`.
func oidcCommand(docker command.Cli) *cobra.Command {
	disable := &cobra.Command{
		Use: "disable", Short: "Remove the provider and sign its users out", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", oidcPath, map[string]any{"Remove": true}, nil)
		},
	}

	cmd := dockerlib.Group(docker, &cobra.Command{Use: "oidc", Short: "Manage sign-in through an OpenID Connect provider"})
	dockerlib.Add(cmd, oidcEnableCommand(docker), oidcUpdateCommand(docker), disable)
	return cmd
}

func oidcEnableCommand(docker command.Cli) *cobra.Command {
	var o oidcOptions
	cmd := &cobra.Command{
		Use: "enable [OPTIONS]", Short: "Let users sign in to the dashboard through an OpenID Connect provider",
		Long: `Let users sign in to the dashboard through an OpenID Connect provider. The command
replaces all settings of the provider, and prints the redirect URIs to register there.
Users get the role of their groups: see "skep access create --group".`,
		Example: "skep access oidc enable --issuer https://id.example.com --client-id skep --client-secret-stdin <secret\n" +
			"skep access create shop-team --group shop --role operate --stack shop",
		Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.send(cmd, docker, oidcPath, provider{GroupsClaim: "groups", Scopes: []string{"email", "profile"}})
		},
	}
	o.add(cmd.Flags())
	cmd.MarkFlagRequired("issuer")
	cmd.MarkFlagsRequiredTogether("issuer", "client-id")
	return cmd
}

func oidcUpdateCommand(docker command.Cli) *cobra.Command {
	var o oidcOptions
	cmd := &cobra.Command{
		Use: "update [OPTIONS]", Short: "Change the settings of the provider, and sign its users out", Args: dockercli.NoArgs,
		Long: "Change the given settings of the provider, keep the others, and sign its users out.\n" +
			"--scope and --no-default-scopes replace the list of scopes.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var l accessList
			if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/access", &l); err != nil {
				return err
			} else if l.Remote == nil || l.Remote.OIDC == nil {
				return errors.New("the swarm has no OpenID provider; add one with: skep access oidc enable")
			}
			return o.send(cmd, docker, oidcPath+"/update", *l.Remote.OIDC)
		},
	}
	o.add(cmd.Flags())
	dockerlib.HideDefaults(cmd)
	return cmd
}

// oidcOptions are the flags with the settings of a provider.
type oidcOptions struct {
	provider
	secretStdin, onlyScopes bool
	caFile                  string
}

func (o *oidcOptions) add(f *pflag.FlagSet) {
	f.StringVar(&o.Issuer, "issuer", "", "Issuer URL of the provider")
	f.StringVar(&o.ClientID, "client-id", "", "Client ID of the dashboard at the provider")
	f.BoolVar(&o.secretStdin, "client-secret-stdin", false, "Take the client secret from stdin (a public client has none)")
	f.StringSliceVar(&o.Scopes, "scope", []string{"profile", "email"}, `Scopes to request besides "openid" and the default ones; some providers need "groups"`)
	f.BoolVar(&o.onlyScopes, "no-default-scopes", false, `Do not request the scopes "profile" and "email"`)
	f.StringVar(&o.GroupsClaim, "groups-claim", "groups", `Claim that lists the groups of a user; use dots for a nested claim`)
	f.StringVar(&o.caFile, "ca-cert", "", "File with the CA certificate of the provider (default: the CAs of each manager)")
}

// send changes the settings of p for which flags were given, posts it, and prints the redirect URIs.
func (o *oidcOptions) send(cmd *cobra.Command, docker command.Cli, path string, p provider) (err error) {
	if o.secretStdin {
		if p.ClientSecret, err = secretinput.Read(docker.In(), "client secret"); err != nil {
			return err
		}
	}
	if o.caFile != "" {
		ca, err := os.ReadFile(o.caFile)
		if err != nil {
			return err
		}
		o.CA = strings.TrimPrefix(string(ca), "\ufeff")
	}
	if !o.onlyScopes { // without --no-default-scopes
		o.Scopes = append(o.Scopes, "profile", "email")
	} else if !cmd.Flags().Changed("scope") {
		o.Scopes = nil
	}
	setScopes := func() { p.Scopes = slices.Compact(slices.Sorted(slices.Values(o.Scopes))) }
	for name, set := range map[string]func(){
		"issuer": func() { p.Issuer = o.Issuer }, "client-id": func() { p.ClientID = o.ClientID },
		"groups-claim": func() { p.GroupsClaim = o.GroupsClaim }, "ca-cert": func() { p.CA = o.CA },
		"scope": setScopes, "no-default-scopes": setScopes,
	} {
		if cmd.Flags().Changed(name) {
			set()
		}
	}
	if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", path, map[string]any{"Provider": p}, nil); err != nil {
		return err
	}
	var l accessList
	if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/access", &l); err != nil || l.Remote == nil {
		return err
	}
	fmt.Fprintln(docker.Out(), "At the provider, allow a redirect URI for each address at which users open the dashboard:")
	for _, host := range l.dashboardHosts() {
		fmt.Fprintf(docker.Out(), "  https://%s/ui/sign-in/callback\n", strings.TrimSuffix(host, ":443"))
	}
	return nil
}
