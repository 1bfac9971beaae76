package dockerlib

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts/swarmopts"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
)

// docker's `service update` ignores the published port in --publish-rm, removes no ports in host mode, and
// reports no error if there is no such port. So it does not see the flag, and the code below applies it to
// the spec that the command sends.

// LimitRemovedPorts makes --publish-rm of `service update` refuse a range of more ports than a service can have. Docker's
// flag would take minutes to parse it.
func LimitRemovedPorts(update *cobra.Command) {
	own := update.Flags().Lookup("publish-rm").Value
	InterceptFlag(update, "publish-rm", setter{own, func(text string) error {
		if _, err := cluster.CountPorts(text); err != nil {
			return err
		}
		return own.Set(text)
	}})
}

// applyPublishRemovals implements --publish-rm.
func applyPublishRemovals(cmd *cobra.Command, docker *command.DockerCli) {
	rm := cmd.Flags().Lookup("publish-rm")
	if rm == nil || !rm.Changed {
		return
	}
	if limited, ok := rm.Value.(setter); ok { // see LimitRemovedPorts
		rm.Value = limited.Value
	}
	removals, ok := rm.Value.(*swarmopts.PortOpt)
	if !ok {
		return
	}
	u := &unpublisher{APIClient: docker.Client(), remove: removals.Value()}
	if add, ok := cmd.Flags().Lookup("publish-add").Value.(*swarmopts.PortOpt); ok {
		u.add = add.Value()
	}
	*removals, rm.Changed = swarmopts.PortOpt{}, false // hide the flag from docker's command
	UseClient(docker, u)
}

// unpublisher is a client that removes ports when it updates a service.
type unpublisher struct {
	client.APIClient
	remove, add []swarm.PortConfig
	oldPorts    []swarm.PortConfig // the ports of the service before the update
}

// ServiceInspect implements client.APIClient.
func (u *unpublisher) ServiceInspect(ctx context.Context, id string, opts client.ServiceInspectOptions) (client.ServiceInspectResult, error) {
	res, err := u.APIClient.ServiceInspect(ctx, id, opts)
	if e := res.Service.Spec.EndpointSpec; err == nil && e != nil {
		u.oldPorts = slices.Clone(e.Ports)
	}
	return res, err
}

// ServiceUpdate implements client.APIClient.
func (u *unpublisher) ServiceUpdate(ctx context.Context, id string, opts client.ServiceUpdateOptions) (client.ServiceUpdateResult, error) {
	gone, err := unpublished(opts.Spec.Name, u.oldPorts, u.remove)
	if err != nil {
		return client.ServiceUpdateResult{}, err
	}
	if opts.Spec.EndpointSpec != nil {
		e := *opts.Spec.EndpointSpec
		e.Ports = slices.DeleteFunc(slices.Clone(e.Ports), func(p swarm.PortConfig) bool {
			return slices.Contains(gone, p) && !slices.ContainsFunc(u.add, func(a swarm.PortConfig) bool { return a.Compare(p) == 0 })
		})
		opts.Spec.EndpointSpec = &e
	}
	return u.APIClient.ServiceUpdate(ctx, id, opts)
}

// unpublished returns the ports of a service that match an entry of removals: by the target port and, if it is
// set, the published port. If ports of both modes match, the mode decides.
func unpublished(service string, oldPorts, removals []swarm.PortConfig) (matches []swarm.PortConfig, err error) {
	for _, w := range removals {
		var found, ofMode []swarm.PortConfig
		for _, p := range oldPorts {
			if p.TargetPort != w.TargetPort || protocol(p) != protocol(w) || w.PublishedPort != 0 && p.PublishedPort != w.PublishedPort {
				continue
			}
			found = append(found, p)
			if mode(p) == mode(w) {
				ofMode = append(ofMode, p)
			}
		}
		if len(ofMode) > 0 {
			found = ofMode
		}
		if len(found) == 0 {
			return nil, fmt.Errorf("service %s does not publish %s: it publishes %s", service, mapping(w), mappings(oldPorts))
		}
		matches = append(matches, found...)
	}
	return matches, nil
}

func protocol(p swarm.PortConfig) network.IPProtocol { return cmp.Or(p.Protocol, network.TCP) }

func mode(p swarm.PortConfig) swarm.PortConfigPublishMode {
	return cmp.Or(p.PublishMode, swarm.PortConfigPublishModeIngress)
}

func mapping(p swarm.PortConfig) string {
	if p.PublishedPort == 0 {
		return fmt.Sprintf("%d/%s", p.TargetPort, protocol(p))
	}
	return fmt.Sprintf("%d:%d/%s", p.PublishedPort, p.TargetPort, protocol(p))
}

func mappings(ports []swarm.PortConfig) string {
	if len(ports) == 0 {
		return "no port"
	}
	words := make([]string, len(ports))
	for i, p := range ports {
		words[i] = fmt.Sprintf("%s (%s)", mapping(p), mode(p))
	}
	return strings.Join(words, ", ")
}
