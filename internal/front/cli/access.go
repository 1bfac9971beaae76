package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

// maxAccess is the maximum size of an answer about access.
const maxAccess = 4 << 20

// rights are the role of a client and the part of the swarm that it is for, as in the API.
type rights struct {
	Role      string
	Stacks    []string `json:",omitempty"`
	Labels    []string `json:",omitempty"`
	HostPaths []string `json:",omitempty"`
	HostNames []string `json:",omitempty"`
	Devices   []string `json:",omitempty"`
}

func (r *rights) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&r.Role, "role", "", `Role of the client: "read", "logs", "operate", "admin", "webhook" or "none"`)
	f.StringSliceVar(&r.Stacks, "stack", nil, "Limit the access to objects of this stack")
	f.StringArrayVar(&r.Labels, "label", nil, "Limit the access to objects with this label (KEY=VALUE)")
	f.StringSliceVar(&r.HostPaths, "host-path", nil, "Allow containers to bind-mount this host path, which otherwise needs the role admin")
	f.StringSliceVar(&r.HostNames, "host-name", nil, `Limit gateway routes to this host name; "*.example.com" matches all names below example.com`)
	f.StringSliceVar(&r.Devices, "device", nil, "Allow containers to use CDI devices of this kind (e.g., nvidia.com/gpu)")
	cmd.MarkFlagRequired("role")
}

// checkKnown returns an error if the daemon would ignore a part of the rights: an empty --stack or --host-name, or host
// names and devices if the daemon is too old to know them.
func (r *rights) checkKnown(cmd *cobra.Command, docker command.Cli) error {
	for flag, values := range map[string][]string{"stack": r.Stacks, "host-name": r.HostNames} {
		if cmd.Flags().Changed(flag) && len(values) == 0 { // an empty list would mean no limit
			return fmt.Errorf("--%s: the name is empty", flag)
		}
	}
	if len(r.HostNames)+len(r.Devices) == 0 {
		return nil
	}
	var features struct{ KnowsHostNames bool }
	if err := callJSON(cmd.Context(), docker, "GET", "/skep/access", nil, &features); err != nil {
		return err
	}
	if !features.KnowsHostNames {
		return errors.New("--host-name and --device need a newer skep: this daemon would ignore them")
	}
	return nil
}

// scope describes the part of the swarm that the rights are for.
func (r *rights) scope() string {
	var all []string
	for _, s := range r.Stacks {
		all = append(all, "stack "+s)
	}
	return cmp.Or(strings.Join(append(all, r.Labels...), ", "), "everything")
}

// lists returns the columns with the host names, paths and devices that the rights allow.
func (r *rights) lists() string {
	return cmp.Or(strings.Join(r.HostNames, ", "), "any") + "\t" + strings.Join(slices.Concat(r.HostPaths, r.Devices), ", ")
}

// accessCommand returns `skep access`, a group that docker does not have.
func accessCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "access", Short: "Manage access to the API: clients, users and their roles",
		Long: `Manage access to the API: clients, users and their roles.

Clients of the daemon's own socket have full access. Every other client has a role,
for the whole swarm or limited to stacks and labels:

  read     list and inspect objects, without their environment variables
  logs     also read the output of containers
  operate  also make changes that give no access to a host
  admin    do everything
  webhook  only report a pushed image
  none     only sign in to services (skep service create --http-login)`,
		Args: dockercli.NoArgs, RunE: command.ShowHelp(docker.Err()), DisableFlagsInUseLine: true,
	}
	for _, c := range []*cobra.Command{
		accessCreateCommand(docker), accessRotateCommand(docker), accessSocketCommand(docker), accessListCommand(docker),
		accessRemoveCommand(docker), accessEnableCommand(docker), accessDisableCommand(docker), accessLogCommand(docker),
		accessPasswordCommand(docker), accessOIDCCommand(docker), accessUpdateCommand(docker),
	} {
		c.DisableFlagsInUseLine = true
		if c.ValidArgsFunction == nil {
			c.ValidArgsFunction = cobra.NoFileCompletions
		}
		cmd.AddCommand(c)
	}
	return cmd
}

// callJSON sends in as JSON, if it is not nil, and decodes the answer into out, if that is not nil.
func callJSON(ctx context.Context, docker command.Cli, method, path string, in, out any) error {
	var body io.Reader
	if in != nil {
		raw, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(raw)
	}
	answer, err := call(ctx, docker, method, path, nil, body)
	if err != nil {
		return err
	}
	defer answer.Close()
	if out == nil {
		return nil
	}
	if err := json.NewDecoder(io.LimitReader(answer, maxAccess)).Decode(out); err != nil {
		return fmt.Errorf("the daemon's answer: %w", err)
	}
	return nil
}

func accessSocketCommand(docker command.Cli) *cobra.Command {
	var s struct {
		Path  string
		Group string `json:",omitempty"`
		rights
	}
	cmd := &cobra.Command{
		Use:   "socket [OPTIONS] PATH",
		Short: "Create a unix socket on this host whose clients have limited rights",
		Long: `Create a unix socket on this host whose clients have limited rights, for programs
such as Traefik and monitoring that need a part of the API. The socket is restored
after a restart of the daemon.`,
		Example: "skep access socket /run/skep/read.sock --role read",
		Args:    dockercli.ExactArgs(1),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveDefault
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			s.Path = args[0]
			if err := s.checkKnown(cmd, docker); err != nil {
				return err
			}
			if err := callJSON(cmd.Context(), docker, "POST", "/skep/access/sockets/create", s, nil); err != nil {
				return err
			}
			fmt.Fprintln(docker.Out(), s.Path)
			return nil
		},
	}
	s.flags(cmd)
	cmd.Flags().StringVar(&s.Group, "group", "", "Group that may use the socket, besides root (default: that of the daemon's own socket)")
	return cmd
}

// accessList is the answer to GET /skep/access.
type accessList struct {
	Remote *struct {
		Port  int
		Hosts []string
		OIDC  *provider
	}
	Grants []struct {
		Name, Group string
		HasPassword bool
		rights
		Expires time.Time
	}
	Sockets []struct {
		Path string
		rights
	}
}

func accessListCommand(docker command.Cli) *cobra.Command {
	format := "table"
	cmd := &cobra.Command{
		Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List clients, groups and sockets with their roles", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch format {
			case "json":
				var raw json.RawMessage
				if err := callJSON(cmd.Context(), docker, "GET", "/skep/access", nil, &raw); err != nil {
					return err
				}
				_, err := fmt.Fprintf(docker.Out(), "%s\n", bytes.TrimSpace(raw))
				return err
			case "table":
			default:
				return fmt.Errorf("--format: %q is neither table nor json", format)
			}
			var l accessList
			if err := callJSON(cmd.Context(), docker, "GET", "/skep/access", nil, &l); err != nil {
				return err
			}
			return l.print(docker.Out())
		},
	}
	cmd.Flags().StringVar(&format, "format", format, `Output format: "table" or "json"`)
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
	if l.Remote != nil && l.Remote.OIDC != nil {
		fmt.Fprintf(w, "\nGroups are those of the OpenID provider %s.\n", l.Remote.OIDC.Issuer)
	}
	if l.Remote != nil && l.Remote.Port == 0 && len(l.Grants) > 0 {
		fmt.Fprintln(w, "\nAccess over the network is off: 'skep access enable' turns it on.")
	}
	return nil
}

func accessRemoveCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME|PATH [NAME|PATH...]", Aliases: []string{"remove"}, Short: "Revoke access, also for clients that are connected",
		Args: dockercli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var failed []error
			for _, name := range args {
				path := "/skep/access/" + url.PathEscape(name)
				if strings.HasPrefix(name, "/") {
					path = "/skep/access/sockets" + name
				}
				if err := callJSON(cmd.Context(), docker, "DELETE", path, nil, nil); err != nil {
					failed = append(failed, err)
					continue
				}
				fmt.Fprintln(docker.Out(), name)
			}
			return errors.Join(failed...)
		},
	}
}

// remoteAPI has the settings of the API on the network. Port is 0 while it is off.
type remoteAPI struct {
	Port              uint16
	Names             []string
	CertFile, KeyFile string
}

func currentRemote(ctx context.Context, docker command.Cli) (remoteAPI, error) {
	var l struct{ Remote remoteAPI }
	err := callJSON(ctx, docker, "GET", "/skep/access", nil, &l)
	return l.Remote, err
}

func accessEnableCommand(docker command.Cli) *cobra.Command {
	var change struct {
		API      remoteAPI
		AuditFor *time.Duration
	}
	var auditFor time.Duration
	cmd := &cobra.Command{
		Use: "enable [OPTIONS]", Short: "Serve the API to remote clients on all managers, with HTTPS",
		Long: `Serve the API of all managers on the network with HTTPS, for clients that have a
certificate or a token from "skep access create". The certificates of the managers
come from the swarm's CA unless --tls-cert and --tls-key name files on each manager.`,
		Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			current, err := currentRemote(cmd.Context(), docker)
			if err != nil {
				return err
			}
			set := cmd.Flags().Changed // settings without a flag keep their current values
			if !set("port") && current.Port != 0 {
				change.API.Port = current.Port
			}
			if !set("name") {
				change.API.Names = current.Names
			}
			if !set("tls-cert") && !set("tls-key") {
				change.API.CertFile, change.API.KeyFile = current.CertFile, current.KeyFile
			}
			if cmd.Flags().Changed("keep-log") {
				change.AuditFor = &auditFor
			}
			return callJSON(cmd.Context(), docker, "POST", "/skep/access/remote", change, nil)
		},
	}
	f := cmd.Flags()
	f.Uint16Var(&change.API.Port, "port", 2376, "TCP port on which the managers listen")
	f.StringSliceVar(&change.API.Names, "name", nil, "Additional host name or IP address at which clients reach the managers")
	f.StringVar(&change.API.CertFile, "tls-cert", "", "Path of the TLS certificate on each manager (default: one from the swarm's CA)")
	f.StringVar(&change.API.KeyFile, "tls-key", "", "Path of the private key of --tls-cert on each manager")
	f.DurationVar(&auditFor, "keep-log", 7*24*time.Hour, "How long the swarm keeps the audit log")
	return cmd
}

// dashboardEnableCommand returns `skep dashboard enable`: managers serve the page where they serve the API.
func dashboardEnableCommand(docker command.Cli) *cobra.Command {
	cmd := accessEnableCommand(docker)
	cmd.Short = "Serve the dashboard on all managers with HTTPS"
	cmd.Long = `Serve the dashboard on all managers with HTTPS, for users that have a token, a password
or an account at an OpenID provider; see "skep access". It is the same as "skep access
enable", because the dashboard and the API share one port.`
	enable := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := enable(cmd, args); err != nil {
			return err
		}
		var l accessList
		if err := callJSON(cmd.Context(), docker, "GET", "/skep/access", nil, &l); err != nil {
			return err
		}
		if l.Remote != nil {
			for _, host := range l.Remote.Hosts {
				fmt.Fprintf(docker.Out(), "https://%s/ui/\n", host)
			}
		}
		fmt.Fprintln(docker.Out(), "Let users in with: skep access create NAME --role operate")
		return nil
	}
	return cmd
}

func accessDisableCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "disable", Short: "Stop serving the API to remote clients", Args: dockercli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			current, err := currentRemote(cmd.Context(), docker)
			if err != nil {
				return err
			}
			current.Port = 0 // the names and the certificate stay for the next "enable"
			return callJSON(cmd.Context(), docker, "POST", "/skep/access/remote", map[string]any{"API": current}, nil)
		},
	}
}
