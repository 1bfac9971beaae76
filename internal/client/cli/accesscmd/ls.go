package accesscmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/display"
)

// accessList is the answer to GET /skep/access.
type accessList struct {
	Remote *struct {
		Port    int
		Hosts   []string
		Gateway string
		OIDC    *provider
	}
	Grants []struct {
		Name, Group                  string
		HasPassword, HasSecondFactor bool
		rights
		Expires time.Time
	}
	Sockets []struct {
		Path string
		rights
	}
}

// dashboardHosts returns the addresses at which browsers open the dashboard, that of the gateways first.
func (l *accessList) dashboardHosts() []string {
	switch {
	case l.Remote == nil:
		return nil
	case l.Remote.Gateway == "":
		return l.Remote.Hosts
	}
	return append([]string{l.Remote.Gateway}, l.Remote.Hosts...)
}

// secondFactorAdvice asks the admins whose password has no second factor to set one up, or returns "". If name is not
// empty, it asks only that admin.
func (l *accessList) secondFactorAdvice(name string) string {
	var admins []string
	for _, g := range l.Grants {
		isExposed := g.Role == "admin" && g.HasPassword && !g.HasSecondFactor
		hasExpired := !g.Expires.IsZero() && time.Now().After(g.Expires)
		if isExposed && !hasExpired && (name == "" || name == g.Name) {
			admins = append(admins, g.Name)
		}
	}

	hosts := l.dashboardHosts()
	if len(admins) == 0 || len(hosts) == 0 {
		return ""
	}

	return fmt.Sprintf("A password alone gives full access to %s. Set up a second factor at https://%s/ui/sign-in/second-factor",
		strings.Join(admins, ", "), hosts[0])
}

func listCommand(docker command.Cli) *cobra.Command {
	var asJSON *bool
	cmd := &cobra.Command{
		Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List clients, groups and sockets with their roles", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if *asJSON {
				var raw json.RawMessage
				if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/access", &raw); err != nil {
					return err
				}
				_, err := fmt.Fprintf(docker.Out(), "%s\n", bytes.TrimSpace(raw))
				return err
			}
			var l accessList
			if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/access", &l); err != nil {
				return err
			}
			return l.print(docker.Out())
		},
	}
	asJSON = display.FormatFlag(cmd)
	return cmd
}

func (l *accessList) print(w io.Writer) error {
	t := tabwriter.NewWriter(w, 10, 1, 3, ' ', 0)
	fmt.Fprintln(t, "NAME\tBY\tROLE\tFOR\tEXPIRES\tHOST NAMES\tPATHS AND DEVICES")
	for _, g := range l.Grants {
		until := "never"
		if !g.Expires.IsZero() {
			until = g.Expires.Local().Format(time.DateTime)
			if time.Now().After(g.Expires) {
				until = "expired"
			}
		}
		by := "network"
		if g.Group != "" {
			by = "group " + g.Group
		} else if g.HasPassword && g.HasSecondFactor {
			by = "network, password and code"
		} else if g.HasPassword {
			by = "network, password"
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", g.Name, by, g.Role, g.scope(), until, g.lists())
	}
	for _, s := range l.Sockets {
		fmt.Fprintf(t, "%s\tsocket\t%s\t%s\tnever\t%s\n", s.Path, s.Role, s.scope(), s.lists())
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if advice := l.secondFactorAdvice(""); advice != "" {
		fmt.Fprintf(w, "\n%s\n", advice)
	}
	if l.Remote != nil && l.Remote.OIDC != nil {
		fmt.Fprintf(w, "\nGroups are those of the OpenID provider %s.\n", l.Remote.OIDC.Issuer)
	}
	if l.Remote != nil && l.Remote.Port == 0 && len(l.Grants) > 0 {
		fmt.Fprintln(w, "\nAccess over the network is off: 'skep access enable' turns it on.")
	}
	return nil
}
