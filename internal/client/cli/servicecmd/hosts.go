package servicecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/stack/compose/translate"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// addHostFlags adds --http-host, --http-host-add and --http-host-rm, which change the label skep.http.host.
func addHostFlags(docker *command.DockerCli, service *cobra.Command) {
	const usage = " a host name at which the gateway serves the service (e.g., shop.example.com)"

	create := dockerlib.Child(service, "create")
	names := create.Flags().StringSlice("http-host", nil, "Add"+usage)
	suggestHTTPFlag(create, "host")
	dockerlib.Wrap(create, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if len(*names) > 0 {
			dockerlib.EditSpecs(docker, func(s *swarm.ServiceSpec) error {
				err := setHostNames(s, *names, nil)
				chooseOrder(s, cmd.Flags())
				return err
			})
		}
		return run(cmd, args)
	})

	update := dockerlib.Child(service, "update")
	added := update.Flags().StringSlice("http-host-add", nil, "Add"+usage)
	removed := update.Flags().StringSlice("http-host-rm", nil, "Remove"+usage)
	suggestHTTPFlag(update, "host-add")
	dockerlib.Wrap(update, func(cmd *cobra.Command, args []string, run dockerlib.Run) error {
		if len(*added)+len(*removed) > 0 {
			dockerlib.EditSpecs(docker, func(s *swarm.ServiceSpec) error { return setHostNames(s, *added, *removed) })
		}
		return run(cmd, args)
	})
}

// suggestHTTPFlag makes one of docker's flags for /etc/hosts name the gateway's flag when it refuses a value.
func suggestHTTPFlag(cmd *cobra.Command, name string) {
	f := &extraHostFlag{httpFlag: "--http-" + name}
	f.Value = dockerlib.InterceptFlag(cmd, name, f)
}

// extraHostFlag is docker's flag for entries of /etc/hosts while the command line is parsed.
type extraHostFlag struct {
	pflag.Value
	httpFlag string
}

// Set implements pflag.Value.
func (f *extraHostFlag) Set(value string) error {
	if err := f.Value.Set(value); err != nil {
		return fmt.Errorf("%w; for a host name of the gateway, use %s", err, f.httpFlag)
	}

	return nil
}

// canonicalHost returns a valid entry in its canonical form, and any other as it is, for the managers to refuse.
func canonicalHost(entry string) string {
	if h, err := labels.ParseHostPath(strings.TrimSpace(entry)); err == nil {
		return h.String()
	}
	return entry
}

// chooseOrder gives a new service with host names the update and rollback order that it would get in a stack, unless
// a flag sets the order.
func chooseOrder(s *swarm.ServiceSpec, flags *pflag.FlagSet) {
	for flag, c := range map[string]*swarm.UpdateConfig{"update-order": s.UpdateConfig, "rollback-order": s.RollbackConfig} {
		if c != nil && !flags.Changed(flag) { // docker sets an order with any --update-* or --rollback-* flag
			c.Order = ""
		}
	}
	translate.StartFirst(s)
}

// setHostNames changes the host names in the label of a service. It returns an error if a name to remove is neither
// there nor added.
func setHostNames(s *swarm.ServiceSpec, add, remove []string) error {
	has := func(list []string, name string) bool {
		return slices.ContainsFunc(list, func(other string) bool { return strings.EqualFold(canonicalHost(other), canonicalHost(name)) })
	}

	var names []string
	for name := range strings.SplitSeq(s.Labels[labels.HTTPHost], ",") {
		if name = strings.TrimSpace(name); name != "" {
			names = append(names, name)
		}
	}

	for _, name := range remove {
		if !has(names, name) && !has(add, name) {
			return fmt.Errorf("--http-host-rm %s: service %s has no such host name", name, s.Name)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return has(remove, name) })

	for _, name := range add {
		if !has(names, name) {
			names = append(names, canonicalHost(name))
		}
	}

	if len(names) == 0 {
		delete(s.Labels, labels.HTTPHost)
		return nil
	}
	if s.Labels == nil {
		s.Labels = map[string]string{}
	}
	s.Labels[labels.HTTPHost] = strings.Join(names, ",")
	return nil
}
