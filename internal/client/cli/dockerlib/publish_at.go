package dockerlib

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts/swarmopts"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// The API has no field for the address at which a port of a service is published, and docker's flags refuse
// one. With skep the flags accept an address, which is sent as the label skep.publish.address.

// addressed is docker's flag for published ports with an optional address: 127.0.0.1:8080:80, or ip=127.0.0.1
// in the long form.
type addressed struct {
	*swarmopts.PortOpt
	at []string // as the label has them
}

// TakeAddresses makes a flag for published ports accept addresses.
func TakeAddresses(f *pflag.Flag) {
	if ports, ok := f.Value.(*swarmopts.PortOpt); ok {
		f.Value = &addressed{PortOpt: ports}
	}
}

// Set implements pflag.Value.
func (a *addressed) Set(value string) error {
	if _, err := cluster.CountPorts(value); err != nil {
		return err
	}

	ip, rest := cutAddress(value)
	if ip == "" {
		return a.PortOpt.Set(value)
	}
	addr, err := netip.ParseAddr(ip)
	if err != nil {
		return err
	}
	if addr.IsUnspecified() {
		return a.PortOpt.Set(rest)
	}
	if addr == netip.IPv6Loopback() {
		return fmt.Errorf("a service's port cannot be published at [::1]: on the host itself it answers at 127.0.0.1")
	}
	oldCount := len(a.Value())
	if err := a.PortOpt.Set(rest); err != nil {
		return err
	}
	for _, p := range a.Value()[oldCount:] {
		if p.PublishedPort == 0 {
			return fmt.Errorf("a port that is published at an address needs a number: %s:PORT:%d", ip, p.TargetPort)
		}
		a.at = append(a.at, fmt.Sprintf("%s/%s", netip.AddrPortFrom(addr, uint16(p.PublishedPort)), protocol(p)))
	}
	return nil
}

// cutAddress splits the value of the flag into the address, which may be "", and the rest.
func cutAddress(value string) (ip, rest string) {
	if strings.Contains(value, "=") {
		fields := strings.Split(value, ",")
		i := slices.IndexFunc(fields, func(f string) bool { return strings.HasPrefix(f, "ip=") })
		if i < 0 {
			return "", value
		}
		return fields[i][len("ip="):], strings.Join(slices.Delete(fields, i, i+1), ",")
	}
	if inner, ok := strings.CutPrefix(value, "["); ok {
		ip, rest, _ = strings.Cut(inner, "]:")
		return ip, rest
	}
	if strings.Count(value, ":") < 2 {
		return "", value
	}
	ip, rest, _ = strings.Cut(value, ":")
	return ip, rest
}

// applyPublishAddresses makes docker's command send the addresses of the flags, without those of removed ports.
func applyPublishAddresses(cmd *cobra.Command, docker *command.DockerCli) {
	var added []string
	for _, name := range []string{"publish", "publish-add"} {
		f := cmd.Flags().Lookup(name)
		if f == nil {
			continue
		}
		if a, ok := f.Value.(*addressed); ok {
			f.Value, added = a.PortOpt, append(added, a.at...) // docker's code expects its own type
		}
	}
	if rm := cmd.Flags().Lookup("publish-rm"); len(added) == 0 && (rm == nil || !rm.Changed) {
		return
	}
	EditSpecs(docker, func(s *swarm.ServiceSpec) error {
		setPublishAddresses(s, added)
		return nil
	})
}

// setPublishAddresses adds addresses to the label of a service, and removes those of ports that it no longer publishes.
func setPublishAddresses(s *swarm.ServiceSpec, added []string) {
	if e := s.EndpointSpec; e != nil { // a port at two addresses is in the flags twice
		var distinct []swarm.PortConfig
		for _, c := range e.Ports {
			if !slices.Contains(distinct, c) {
				distinct = append(distinct, c)
			}
		}
		e.Ports = distinct
	}
	options := labels.Parse(s.Labels)
	if options.Err(labels.PublishAddress) != nil {
		return // the manager refuses it with the reason
	}
	var all []string
	for _, at := range options.PublishAddress {
		stays := func(c swarm.PortConfig) bool {
			return c.PublishedPort == at.Port && protocol(c) == at.Protocol
		}
		if at.Port == 0 || s.EndpointSpec != nil && slices.ContainsFunc(s.EndpointSpec.Ports, stays) {
			all = append(all, at.String())
		}
	}
	for _, at := range added {
		if !slices.Contains(all, at) {
			all = append(all, at)
		}
	}
	if len(all) == 0 {
		delete(s.Labels, labels.PublishAddress)
		return
	}
	if s.Labels == nil {
		s.Labels = map[string]string{}
	}
	s.Labels[labels.PublishAddress] = strings.Join(all, ",")
}
