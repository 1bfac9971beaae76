package deploy

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// LimitTo makes the managers check each step of a plan with no more rights than the author of a revision had. A limited
// client can store anything as a revision, and an admin may be the one who applies it. revision is the id of its config,
// or "" for no limit. The managers learn of the limit from a label on each object that the plan writes.
func (p *Plan) LimitTo(revision string) {
	if p.Limit = revision; revision == "" {
		return
	}
	p.Revision.Limit = revision
	marked := func(of map[string]string) map[string]string {
		all := map[string]string{}
		maps.Copy(all, of)
		all[labels.AuthorRevision] = revision
		return all
	}
	for i := range p.Steps {
		switch s := &p.Steps[i]; { // the stack of a new revision shares these objects, so they are copied
		case s.Service != nil:
			s.Service = new(*s.Service)
			s.Service.Spec.Labels = marked(s.Service.Spec.Labels)
		case s.Network != nil:
			s.Network = new(*s.Network)
			s.Network.Labels = marked(s.Network.Labels)
		case s.Payload != nil:
			s.Payload = new(*s.Payload)
			s.Payload.Labels = marked(s.Payload.Labels)
		}
	}
}

// Distrust prepares the plan of a limited client's revision for a user who applies it with their own rights, and can
// judge it only by the printed plan. It lists the fields of new services in the plan. It keeps the revision's Compose
// file, which may not match its specs, out of the next revision.
func (p *Plan) Distrust(have *State) {
	p.Revision.File, p.Revision.Texts = "", nil
	for i, s := range p.Steps {
		if s.Verb == Create && s.Service != nil {
			p.Steps[i].Changes = Changes(map[string]string{}, Fields(s.Service.Spec, have.NetworkNames))
		}
	}
}

// authorOf returns the name of the limited client that has written an object, or "".
func authorOf(of map[string]string) string {
	if a := cluster.AuthorOf(of); a != nil {
		return a.Name
	}
	return ""
}

// claims returns the labels that managers have added to an object, so that it belongs to its author, a client that is
// limited to labels.
func claims(of map[string]string) map[string]string {
	a := cluster.AuthorOf(of)
	if a == nil {
		return nil
	}
	added := a.Selected(of)
	delete(added, compose.LabelStack)
	return added
}

// dropClaims removes the claims, under each of the prefixes, from the current fields of an object, unless the fields
// from the Compose file have them too. It reports whether there were such claims.
func dropClaims(current, file, claims map[string]string, prefixes ...string) (dropped bool) {
	for key := range claims {
		for _, prefix := range prefixes {
			if _, written := file[prefix+key]; !written {
				delete(current, prefix+key)
				dropped = true
			}
		}
	}
	return dropped
}

// sharedLabels returns the labels of a revision that all services and configs of a stack have too. The next revision keeps them, so
// that it belongs to the clients who can read all that it contains, whoever writes it.
func sharedLabels(last Revision, s *compose.Stack) map[string]string {
	shared := withoutAuthor(last.Labels)
	maps.DeleteFunc(shared, func(key, value string) bool {
		lacks := func(of map[string]string) bool {
			has, found := of[key]
			return !found || has != value
		}
		return len(s.Services) == 0 || slices.ContainsFunc(s.Services, func(x compose.Service) bool { return lacks(x.Spec.Labels) }) ||
			slices.ContainsFunc(s.Configs, func(c compose.Payload) bool { return lacks(c.Labels) })
	})
	return shared
}

// withoutAuthor returns labels without the one in which managers record the client that has written an object.
func withoutAuthor(of map[string]string) map[string]string {
	of = maps.Clone(of)
	delete(of, labels.Author)
	return of
}

// wellFormed reports whether a stored stack has what a deployment relies on.
func wellFormed(s *compose.Stack, name string) bool {
	return s != nil && s.Name == name && !slices.ContainsFunc(s.Services, func(s compose.Service) bool {
		c := s.Spec.TaskTemplate.ContainerSpec
		return s.Spec.Labels[compose.LabelStack] != name || c == nil || slices.Contains(c.Secrets, nil) || slices.Contains(c.Configs, nil)
	})
}
