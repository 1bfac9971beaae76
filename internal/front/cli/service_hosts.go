package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// docker's flags --host, --host-add and --host-rm are for entries in /etc/hosts. With skep a value without an
// address is a host name for the gateway, which is sent as the label skep.http.host.

// hostFlag is such a flag while the command line is parsed.
type hostFlag struct {
	pflag.Value // docker's
	names       []string
	isRemoval   bool // the flag is --host-rm, whose names docker's flag gets too
}

// Set implements pflag.Value.
func (h *hostFlag) Set(value string) error {
	if strings.Contains(value, "://") {
		return fmt.Errorf("write the host name without a scheme")
	}
	names := strings.Split(value, ",")
	// NAME:ADDRESS and NAME=ADDRESS are entries for /etc/hosts, but NAME:PORT is not.
	if strings.ContainsAny(value, ":=") && !slices.ContainsFunc(names, hasPort) {
		return h.Value.Set(value)
	}
	for _, name := range names {
		// Only an invalid name with a port is refused here. Managers refuse the other invalid names.
		if _, err := labels.ParseHostPath(strings.TrimSpace(name)); err != nil && hasPort(name) {
			return err
		}
		h.names = append(h.names, canonicalHost(name))
	}
	if h.isRemoval {
		return h.Value.Set(value)
	}
	return nil
}

// hasPort reports whether an entry is NAME:PORT, with or without a path.
func hasPort(entry string) bool {
	host, _, _ := strings.Cut(entry, "/")
	_, port, _ := strings.Cut(host, ":")
	return labels.IsPort(port)
}

// canonicalHost returns a valid entry in the form that all versions of managers accept, and any other as it is.
func canonicalHost(entry string) string {
	if h, err := labels.ParseHostPath(strings.TrimSpace(entry)); err == nil {
		return h.String()
	}
	return entry
}

// takeHostNames makes the flags of `service create` and `service update` accept host names.
func takeHostNames(docker *command.DockerCli, service *cobra.Command) {
	for name, flags := range map[string][]string{"create": {"host"}, "update": {"host-add", "host-rm"}} {
		cmd := child(service, name)
		for _, flag := range flags {
			f := cmd.Flags().Lookup(flag)
			f.Value = &hostFlag{Value: f.Value, isRemoval: flag == "host-rm"}
			f.Usage += ", or a host name at which the gateway serves the service (shop.example.com)"
		}
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			var add, remove []string
			for _, flag := range flags {
				f := cmd.Flags().Lookup(flag)
				h := f.Value.(*hostFlag)
				f.Value = h.Value // docker's code expects its own type
				if h.isRemoval {
					remove = h.names
				} else {
					add = h.names
				}
			}
			if len(add)+len(remove) > 0 {
				if err := editSpecs(docker, func(s *swarm.ServiceSpec) { setHostNames(s, add, remove) }); err != nil {
					return err
				}
			}
			return run(cmd, args)
		}
	}
}

// setHostNames changes the host names in the label of a service.
func setHostNames(s *swarm.ServiceSpec, add, remove []string) {
	has := func(list []string, name string) bool {
		return slices.ContainsFunc(list, func(other string) bool { return strings.EqualFold(canonicalHost(other), canonicalHost(name)) })
	}
	var names []string
	for name := range strings.SplitSeq(s.Labels[labels.HTTPHost], ",") {
		if name = strings.TrimSpace(name); name != "" && !has(remove, name) {
			names = append(names, name)
		}
	}
	for _, name := range add {
		if !has(names, name) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		delete(s.Labels, labels.HTTPHost)
		return
	}
	if s.Labels == nil {
		s.Labels = map[string]string{}
	}
	s.Labels[labels.HTTPHost] = strings.Join(names, ",")
}
