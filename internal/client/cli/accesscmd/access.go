// Package accesscmd has `skep access`: clients, users and their roles, and the audit log.
package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
)

// rights are the role of a client and the part of the swarm that it is for, as in the API.
type rights struct {
	Role      string
	Stacks    []string `json:",omitempty"`
	Labels    []string `json:",omitempty"`
	HostPaths []string `json:",omitempty"`
	HostNames []string `json:",omitempty"`
	Devices   []string `json:",omitempty"`
	Confined  bool     `json:",omitempty"`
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

// checkNotEmpty returns an error for an empty --stack or --host-name.
func (r *rights) checkNotEmpty(cmd *cobra.Command) error {
	for flag, values := range map[string][]string{"stack": r.Stacks, "host-name": r.HostNames} {
		if cmd.Flags().Changed(flag) && len(values) == 0 { // an empty list would mean no limit
			return fmt.Errorf("--%s: the name is empty", flag)
		}
	}
	return nil
}

// scope describes the part of the swarm that the rights are for.
func (r *rights) scope() string {
	var all []string
	for _, s := range r.Stacks {
		all = append(all, "stack "+s)
	}
	if r.Confined {
		return strings.Join(all, ", ") + " (sealed only)"
	}
	return cmp.Or(strings.Join(append(all, r.Labels...), ", "), "everything")
}

// lists returns the columns with the host names, paths and devices that the rights allow.
func (r *rights) lists() string {
	return cmp.Or(strings.Join(r.HostNames, ", "), "any") + "\t" + strings.Join(slices.Concat(r.HostPaths, r.Devices), ", ")
}

// Command returns `skep access`, a group that docker does not have.
func Command(docker command.Cli) *cobra.Command {
	cmd := dockerlib.Group(docker, &cobra.Command{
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
	})
	dockerlib.Add(cmd,
		createCommand(docker), rotateCommand(docker), socketCommand(docker), listCommand(docker),
		removeCommand(docker), enableCommand(docker), disableCommand(docker), logCommand(docker),
		passwordCommand(docker), oidcCommand(docker), updateCommand(docker),
	)
	return cmd
}

func removeCommand(docker command.Cli) *cobra.Command {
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
				if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "DELETE", path, nil, nil); err != nil {
					failed = append(failed, err)
					continue
				}
				fmt.Fprintln(docker.Out(), name)
			}
			return errors.Join(failed...)
		},
	}
}
