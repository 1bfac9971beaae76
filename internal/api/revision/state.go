package revision

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// State has the objects of a stack that exist in the swarm, as far as a client may see them.
type State struct {
	Services []swarm.Service
	Networks []network.Summary
	Secrets  []Payload
	Configs  []Payload
	// Contents has those of the revisions, the newest last. LiveID is the id of the one that runs, or "".
	Contents []Content
	LiveID   string
	// Volumes has those of all nodes.
	Volumes []skepapi.NodeVolume

	NetworkNames map[string]string // of all networks, by id
	Hidden       bool              // the client may not read the contents
}

// Payload is an existing secret or config.
type Payload struct {
	ID      string
	Version swarm.Version
	Name    string
	Labels  map[string]string
	Sum     string // checksum of the content; "" if it is not known
	Created time.Time
}

// SecretPayload returns a secret as a Payload.
func SecretPayload(s swarm.Secret) Payload {
	return Payload{s.ID, s.Version, s.Spec.Name, s.Spec.Labels, s.Spec.Labels[labels.StackSum], s.CreatedAt}
}

// ConfigPayload returns a config as a Payload.
func ConfigPayload(c swarm.Config) Payload {
	return Payload{c.ID, c.Version, c.Spec.Name, c.Spec.Labels, ConfigSum(c.Spec.Data), c.CreatedAt}
}

// Read returns the objects of a stack from the Engine API, without LiveID and Volumes.
func Read(ctx context.Context, api client.APIClient, stack string) (*State, error) {
	var services client.ServiceListResult
	var networks client.NetworkListResult
	var secrets client.SecretListResult
	var configs client.ConfigListResult

	err := rawapi.Concurrently(func() (err error) {
		services, err = api.ServiceList(ctx, client.ServiceListOptions{Filters: OfStack(stack)})
		return err
	}, func() (err error) {
		networks, err = api.NetworkList(ctx, client.NetworkListOptions{})
		return err
	}, func() (err error) {
		if secrets, err = api.SecretList(ctx, client.SecretListOptions{Filters: OfStack(stack)}); err == nil {
			configs, err = api.ConfigList(ctx, client.ConfigListOptions{Filters: OfStack(stack)})
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	s := &State{Services: services.Items}
	for _, x := range secrets.Items {
		s.Secrets = append(s.Secrets, SecretPayload(x))
	}

	for _, x := range configs.Items {
		if x.Spec.Labels[labels.StackRevision] == "" {
			s.Configs = append(s.Configs, ConfigPayload(x))
			continue
		}

		s.Hidden = s.Hidden || len(x.Spec.Data) == 0
		if c, err := Parse(x); err == nil { // ignore configs that are not skep's
			s.Contents = append(s.Contents, c)
		}
	}
	slices.SortFunc(s.Contents, func(a, b Content) int { return a.Number - b.Number })

	return s, s.setNetworks(ctx, api, stack, networks.Items)
}

// OfStack returns the filter for the objects of a stack.
func OfStack(name string) client.Filters {
	return make(client.Filters).Add("label", compose.LabelStack+"="+name)
}

// ReadNetworks sets Networks and NetworkNames. If stack is empty, it sets only NetworkNames.
func (s *State) ReadNetworks(ctx context.Context, api client.APIClient, stack string) error {
	networks, err := api.NetworkList(ctx, client.NetworkListOptions{})
	if err != nil {
		return err
	}
	return s.setNetworks(ctx, api, stack, networks.Items)
}

func (s *State) setNetworks(ctx context.Context, api client.APIClient, stack string, all []network.Summary) error {
	s.NetworkNames = map[string]string{}
	for _, n := range all {
		s.NetworkNames[n.ID] = n.Name
		if stack != "" && n.Scope == "swarm" && n.Labels[compose.LabelStack] == stack {
			s.Networks = append(s.Networks, n)
		}
	}
	for _, id := range unlistedNetworks(s.Services, s.NetworkNames) {
		n, err := api.NetworkInspect(ctx, id, client.NetworkInspectOptions{Scope: "swarm"})
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		s.NetworkNames[id] = n.Network.Name
	}
	return nil
}

// Service returns the service with a name, or nil.
func (s *State) Service(name string) *swarm.Service {
	i := slices.IndexFunc(s.Services, func(s swarm.Service) bool { return s.Spec.Name == name })
	if i < 0 {
		return nil
	}
	return &s.Services[i]
}

// unlistedNetworks returns the ids of networks that services use and that no list contains, such as
// those that stand for a host's own network.
func unlistedNetworks(all []swarm.Service, known map[string]string) (ids []string) {
	for _, s := range all {
		for _, n := range s.Spec.TaskTemplate.Networks {
			if known[n.Target] == "" && !slices.Contains(ids, n.Target) {
				ids = append(ids, n.Target)
			}
		}
	}
	return ids
}

// Empty reports whether the stack has no objects.
func (s *State) Empty() bool {
	return len(s.Services)+len(s.Networks)+len(s.Secrets)+len(s.Configs)+len(s.Contents) == 0
}

// Content returns the content with an id, or nil.
func (s *State) Content(id string) *Content {
	at := slices.IndexFunc(s.Contents, func(c Content) bool { return c.ID == id })
	if at < 0 {
		return nil
	}

	return &s.Contents[at]
}

// Live returns the content that runs, or a zero one.
func (s *State) Live() Content { return *cmp.Or(s.Content(s.LiveID), &Content{}) }

// OneShot reports whether the last content that has a service has it as a one-shot.
func (s *State) OneShot(name string) bool {
	for _, c := range slices.Backward(s.Contents) {
		if service := c.Service(name); service != nil {
			return service.OneShot
		}
	}

	return false
}
