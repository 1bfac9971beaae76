package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

func updateCommand(docker command.Cli) *cobra.Command {
	var expires time.Duration
	var change struct {
		Name string
		skepapi.RightsChange
	}
	cmd := &cobra.Command{
		Use:   "update [OPTIONS] NAME|PATH",
		Short: "Change the rights of a client or a socket",
		Long: `Change the rights of a remote client, of a group, or of a socket on this host.
Tokens, certificates, passwords and sessions of the dashboard stay valid. Open
connections are closed, so that streams and terminals do not keep the old rights.

A client without stacks and labels has access to the whole swarm, so adding the first
one narrows its access. The same holds for host names. To remove the last one, use
--whole-swarm or --any-host-name.

A client whose stacks are all sealed may use no others, also if a seal is removed.
It cannot use that stack until you run --unconfine.`,
		Example: "skep access update shop-operator --host-name-add '*.shop.example.com'\n" +
			"skep access update /run/skep/read.sock --role logs",
		Args: dockercli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("role") && change.Role == "" {
				return errors.New("--role: the name is empty")
			}
			if expires < 0 {
				return fmt.Errorf("--expires: %v is in the past", expires)
			} else if expires > 0 {
				change.Expires = new(time.Now().Add(expires))
			} else if cmd.Flags().Changed("expires") {
				change.Expires = &time.Time{}
			}
			change.Name = args[0]
			var updated rights
			if err := rawapi.CallJSON(cmd.Context(), docker.Client(), "POST", "/skep/access/update", change, &updated); err != nil {
				return err
			}
			fmt.Fprintf(docker.Out(), "%s has the role %s for %s\nHost names: %s\nHost paths: %s\nDevices: %s\n", change.Name, updated.Role,
				updated.scope(), cmp.Or(strings.Join(updated.HostNames, ", "), "not limited by this access"),
				cmp.Or(strings.Join(updated.HostPaths, ", "), "none"), cmp.Or(strings.Join(updated.Devices, ", "), "none"))
			if change.Expires != nil {
				fmt.Fprintln(docker.Out(), "Expires:", describeEnd(*change.Expires))
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar((*string)(&change.Role), "role", "", `Role of the client: "read", "logs", "operate", "admin", "webhook" or "none"`)
	f.StringSliceVar(&change.Add.Stacks, "stack-add", nil, "Add a stack to which the access is limited")
	f.StringSliceVar(&change.Remove.Stacks, "stack-rm", nil, "Remove a stack to which the access is limited")
	f.StringArrayVar(&change.Add.Labels, "label-add", nil, "Add a label to which the access is limited (KEY=VALUE)")
	f.StringArrayVar(&change.Remove.Labels, "label-rm", nil, "Remove a label to which the access is limited (KEY=VALUE)")
	f.StringSliceVar(&change.Add.HostPaths, "host-path-add", nil, "Allow containers to bind-mount this host path")
	f.StringSliceVar(&change.Remove.HostPaths, "host-path-rm", nil, "Remove an allowed host path")
	f.StringSliceVar(&change.Add.HostNames, "host-name-add", nil, `Allow a host name for gateway routes; "*.example.com" matches all names below example.com`)
	f.StringSliceVar(&change.Remove.HostNames, "host-name-rm", nil, "Remove an allowed host name")
	f.StringSliceVar(&change.Add.Devices, "device-add", nil, "Allow containers to use CDI devices of this kind (e.g., nvidia.com/gpu)")
	f.StringSliceVar(&change.Remove.Devices, "device-rm", nil, "Remove an allowed kind of CDI devices")
	f.BoolVar(&change.WholeSwarm, "whole-swarm", false, "Remove all stacks and labels, so that the role applies to the whole swarm")
	f.BoolVar(&change.AnyHostName, "any-host-name", false, "Remove all host names, so that routes may have any name that no other client has")
	f.BoolVar(&change.Unconfine, "unconfine", false, "Let a client of sealed stacks use its stacks although they are no longer sealed")
	f.DurationVar(&expires, "expires", 0, "Revoke the access after this time from now, such as 30d; 0 means never")
	return cmd
}

// describeEnd returns the time at which a grant expires, or "never" if end is zero.
func describeEnd(end time.Time) string {
	if end.IsZero() {
		return "never"
	}

	return end.Local().Format(time.DateTime)
}
