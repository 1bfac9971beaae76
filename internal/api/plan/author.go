package plan

import (
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// limit makes each step be checked with no more rights than the author of p.Limit had. A limited client can store anything
// as a content, and an admin may be the one who applies it. The check learns of the limit from a label on each object.
func (p *Plan) limit() {
	if p.Limit == "" {
		return
	}

	marked := func(of map[string]string) map[string]string {
		all := map[string]string{}
		maps.Copy(all, of)
		all[labels.AuthorRevision] = p.Limit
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

// Distrust lists the fields of new services, for a user who applies a limited client's content with their own rights and
// can judge it only by the printed plan.
func (p *Plan) Distrust() {
	for i, s := range p.Steps {
		if s.Verb == skepapi.Create && s.Service != nil {
			p.Steps[i].Changes = specdiff.Compare(swarm.ServiceSpec{}, s.Service.Spec, p.have.NetworkNames)
		}
	}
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
