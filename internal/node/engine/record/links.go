package record

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/errs"
)

// Legacy links (--link): a container on the default bridge resolves other containers by aliases. The
// record has them as REF:ALIAS, with the other container's id as REF once that is known. The API shows
// /OTHER:/NAME/ALIAS.

// cutLink returns the container that a link refers to, and its alias.
func cutLink(link string) (ref, alias string) {
	ref, alias, ok := strings.Cut(link, ":")
	if ref = strings.TrimPrefix(ref, "/"); !ok || alias == "" {
		return ref, ref
	}
	return ref, alias[strings.LastIndexByte(alias, '/')+1:]
}

// ResolveLinks replaces the references in a new container's links by ids.
func (s *Store) ResolveLinks(hc *container.HostConfig) error {
	if len(hc.Links) > 0 && hc.NetworkMode.IsHost() {
		return errs.Invalidf("conflicting options: host type networking can't be used with links. This would result in undefined behavior")
	}
	links := make([]string, 0, len(hc.Links))
	for _, l := range hc.Links {
		ref, alias := cutLink(l)
		other, err := s.Find(ref)
		if err != nil && hc.NetworkMode.IsUserDefined() { // DNS resolves the name when it is used
			links = append(links, ref+":"+alias)
			continue
		}
		if err != nil {
			return errs.Invalidf("could not get container for %s: %s", ref, err)
		}
		for mode := other.View().HostConfig.NetworkMode; mode.IsContainer(); mode = other.View().HostConfig.NetworkMode {
			if other, err = s.Find(mode.ConnectedContainer()); err != nil { // the container that owns the network
				return errs.Invalidf("could not get container for %s: %s", ref, err)
			}
		}
		if other.View().HostConfig.NetworkMode.IsHost() {
			return errs.Invalidf("conflicting options: host type networking can't be used with links. This would result in undefined behavior")
		}
		links = append(links, other.ID+":"+alias)
	}
	if len(links) > 0 {
		hc.Links = links
	}
	return nil
}

// linked returns the container that the link of parent with that alias refers to. It does not follow a link to a link,
// which could be a cycle.
func (s *Store) linked(parent, alias string) (*Entry, error) {
	if e, err := s.find(parent); err == nil {
		for _, l := range e.View().HostConfig.Links {
			if ref, a := cutLink(l); a == alias {
				return s.find(ref)
			}
		}
	}
	return nil, errs.NotFoundf("No such container: %s/%s", parent, alias)
}

// CheckLinks checks that the containers that a container links to run on the default bridge: their
// addresses are written to its /etc/hosts at its start.
func (s *Store) CheckLinks(rec Record) error {
	if !rec.HostConfig.NetworkMode.IsBridge() || !rec.On(apinetwork.NetworkBridge) {
		return nil
	}
	for _, l := range rec.HostConfig.Links {
		ref, alias := cutLink(l)
		other, err := s.Find(ref)
		if err != nil {
			return errs.Conflictf("Cannot link to a removed container: %s AS /%s/%s", ref, rec.Name, alias)
		}
		target := other.View()
		if !target.State.Running() {
			return errs.Conflictf("Cannot link to a non running container: /%s AS /%s/%s", target.Name, rec.Name, alias)
		}
		if !target.On(apinetwork.NetworkBridge) {
			return errs.Conflictf("container %s not attached to default bridge network", target.ID)
		}
	}
	return nil
}

// On reports whether a container is in a network.
func (rec Record) On(network string) bool {
	return slices.ContainsFunc(rec.Endpoints, func(ep Endpoint) bool { return ep.Network == network })
}

// ShortLinks returns a container's links for the network manager, which resolves short ids.
func (rec Record) ShortLinks() []string {
	var links []string
	for _, l := range rec.HostConfig.Links {
		ref, alias := cutLink(l)
		if len(ref) == 64 { // an id, not the name of a container that did not exist yet
			ref = ref[:12]
		}
		links = append(links, ref+":"+alias)
	}
	return links
}

// ShownLinks returns a container's links as the API shows them.
func (s *Store) ShownLinks(rec Record) []string {
	var shown []string
	for _, l := range rec.HostConfig.Links {
		ref, alias := cutLink(l)
		if other, err := s.Find(ref); err == nil {
			shown = append(shown, fmt.Sprintf("/%s:/%s/%s", other.View().Name, rec.Name, alias))
		}
	}
	slices.Sort(shown)
	return shown
}

// LinkNames returns the names that the links of others give to containers, by the containers' ids.
func LinkNames(all []Record) map[string][]string {
	names := map[string][]string{}
	for _, rec := range all {
		for _, l := range rec.HostConfig.Links {
			id, alias := cutLink(l)
			names[id] = append(names[id], "/"+rec.Name+"/"+alias)
		}
	}
	return names
}

// Unlink returns links without those that have the alias.
func Unlink(links []string, alias string) []string {
	return slices.DeleteFunc(slices.Clone(links), func(l string) bool { _, a := cutLink(l); return a == alias })
}
