// Package sshcontext keeps docker contexts that stand for a swarm, and connects to one of its managers through ssh.
// It also has the flags of the commands that work on hosts and write such contexts.
package sshcontext

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	dockercontext "github.com/docker/cli/cli/context/docker"
	"github.com/docker/cli/cli/context/store"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/client/sshconn"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	swarmDescription = "skep swarm" // of the contexts that skep writes
	swarmField       = "skep"       // in the metadata of a context; docker keeps fields that it does not know
)

// swarmContext is what a context that skep has written knows of its swarm. Other contexts stand for one host.
type swarmContext struct {
	// Endpoint is that of the context when skep last wrote it.
	Endpoint string
	// Addresses are the user's own names for hosts, by the ids of their nodes. They may be aliases of ssh.
	Addresses map[string]string `json:",omitempty"`
	Managers  []contextManager  `json:",omitempty"`
}

// contextManager is a manager as the swarm describes it.
type contextManager struct{ ID, Hostname, Address string }

// readSwarmContext returns at least the endpoint of a context, and whether the context stands for a swarm.
func readSwarmContext(docker command.Cli, name string) (c swarmContext, isSwarm bool) {
	meta, _ := docker.ContextStore().GetMetadata(name) // docker/cli reports a context that cannot be read
	endpoint, _ := dockercontext.EndpointFromContext(meta)
	fields, _ := command.GetDockerContext(meta)
	text, _ := json.Marshal(fields.AdditionalFields[swarmField])
	if json.Unmarshal(text, &c) != nil || c.Endpoint != endpoint.Host { // the user may have pointed it at another swarm
		c.Endpoint, c.Managers = endpoint.Host, nil
	}
	return c, fields.Description == swarmDescription || fields.AdditionalFields[swarmField] != nil
}

// write creates or updates a context.
func (c swarmContext) write(docker command.Cli, name string) error {
	meta, err := docker.ContextStore().GetMetadata(name)
	if errdefs.IsNotFound(err) {
		meta = store.Metadata{Name: name, Metadata: command.DockerContext{Description: swarmDescription}, Endpoints: map[string]any{}}
	} else if err != nil {
		return err
	}
	fields, _ := command.GetDockerContext(meta)
	if fields.AdditionalFields == nil {
		fields.AdditionalFields = map[string]any{}
	}
	fields.AdditionalFields[swarmField] = c
	meta.Metadata, meta.Endpoints[dockercontext.DockerEndpoint] = fields, dockercontext.EndpointMeta{Host: c.Endpoint}
	return docker.ContextStore().CreateOrUpdate(meta)
}

// Plan returns a line about a context, and a function that writes it and makes it the current one. nodeID is that
// of the host at endpoint, or "". A context that knows the node follows it to a new address.
func Plan(docker *command.DockerCli, name, nodeID, endpoint string) (line string, write func() error, err error) {
	if err := store.ValidateContextName(name); err != nil || name == command.DefaultContextName {
		return "", nil, fmt.Errorf("a context cannot be named %q: choose another name with --name", name)
	}
	old, _ := readSwarmContext(docker, name)
	knowsHost := old.Addresses[nodeID] != "" || slices.Contains(slices.Collect(maps.Values(old.Addresses)), endpoint)
	if old.Endpoint != "" && old.Endpoint != endpoint && !knowsHost {
		return "", nil, fmt.Errorf("the context %s leads to %s: choose another name with --name", name, old.Endpoint)
	}
	line = fmt.Sprintf("The context %s, for %s, becomes the current one of skep and docker.", name, endpoint)
	for _, variable := range []string{"DOCKER_HOST", "DOCKER_CONTEXT"} {
		if os.Getenv(variable) != "" {
			line += " Unset " + variable + " to use it."
		}
	}
	return line, func() error {
		if err := (swarmContext{Endpoint: endpoint, Addresses: old.Addresses}).write(docker, name); err != nil {
			return err
		}
		docker.ConfigFile().CurrentContext = name
		return docker.ConfigFile().Save()
	}, nil
}

// Remember stores the managers of a swarm in its context, and adds the user's addresses of nodes.
func Remember(ctx context.Context, docker command.Cli, name string, api client.APIClient, addresses map[string]string) error {
	c, isSwarm := readSwarmContext(docker, name)
	endpoint, err := sshconn.Parse(c.Endpoint)
	if !isSwarm || err != nil {
		return nil
	}
	list, err := api.NodeList(ctx, client.NodeListOptions{Filters: make(client.Filters).Add("role", "manager")})
	if err != nil {
		return err
	}
	var managers []contextManager
	for _, n := range list.Items {
		guess := *endpoint // for a node that joined by hand
		guess.Host = strings.TrimSuffix(net.JoinHostPort(n.Status.Addr, endpoint.Port()), ":")
		managers = append(managers, contextManager{n.ID, n.Description.Hostname, cmp.Or(n.Spec.Labels[labels.SSH], guess.String())})
	}
	slices.SortFunc(managers, func(a, b contextManager) int { return strings.Compare(a.Hostname, b.Hostname) })
	if slices.Equal(managers, c.Managers) && len(addresses) == 0 {
		return nil
	}
	if c.Managers = managers; c.Addresses == nil {
		c.Addresses = map[string]string{}
	}
	maps.Copy(c.Addresses, addresses)
	return c.write(docker, name)
}

// Remove removes the contexts that Plan wrote for the endpoints.
func Remove(docker *command.DockerCli, endpoints []string) error {
	all, err := docker.ContextStore().List()
	for _, c := range all {
		known, isSwarm := readSwarmContext(docker, c.Name)
		hosts := append(slices.Collect(maps.Values(known.Addresses)), known.Endpoint)
		if !isSwarm || !slices.ContainsFunc(hosts, func(host string) bool { return slices.Contains(endpoints, host) }) {
			continue
		}
		if file := docker.ConfigFile(); file.CurrentContext == c.Name {
			file.CurrentContext = ""
			if err := file.Save(); err != nil {
				return err
			}
			fmt.Fprintln(docker.Out(), `The current context is now "default".`)
		}
		if err := docker.ContextStore().Remove(c.Name); err != nil {
			return err
		}
		fmt.Fprintf(docker.Out(), "Removed the context %s, which led to skep.\n", c.Name)
	}
	return err
}
