package reader

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/api/compose"
)

// networkName returns the name that a network has in the swarm.
func (c converter) networkName(key string) string {
	n := c.project.Networks[key]
	return compose.ObjectName(c.name("networks", key, n.Name, bool(n.External)))
}

// otherNames returns the names that container_name and links give to services, by the services' own names. A link's
// name resolves for all services of the target's networks, so it is dropped if it would have two meanings.
func (c converter) otherNames() map[string][]string {
	services := slices.Sorted(maps.Keys(c.project.Services))
	names, owners := map[string][]string{}, map[string]string{}
	for _, name := range services {
		owners[name] = name
	}
	add := func(from types.ServiceConfig, field, alias, target string) {
		switch owner := owners[alias]; owner {
		case "":
			owners[alias], names[target] = target, append(names[target], alias)
		case target:
		default:
			c.ignore(from.Name, field, fmt.Sprintf("the name %s leads to the service %s, not to %s", alias, owner, target))
		}
	}
	for _, name := range services {
		s := c.project.Services[name]
		add(s, "container_name", cmp.Or(s.ContainerName, name), name)
	}
	for _, name := range services {
		s := c.project.Services[name]
		for _, link := range s.Links {
			if target, alias, named := strings.Cut(link, ":"); named {
				add(s, "links", alias, target)
			}
		}
	}
	return names
}
