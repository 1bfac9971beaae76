package plan

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Proposal returns the plan's changes, for the checks of rights and rules. templates is as in skepapi.Submission, and
// idOf as for Step.Spec.
func (p *Plan) Proposal(templates map[string][]byte, idOf func(skepapi.ObjectKind, string) string) skepapi.Proposal {
	out := skepapi.Proposal{Revision: p.Limit}

	// The checks look only at whether a payload is empty, and at the text of a template.
	sample := func(s Step) *compose.Payload {
		payload := *s.Payload
		data, known := templates[string(s.Kind)+" "+s.Name]
		if payload.Data = data; !known {
			payload.Data = []byte("x")
		}
		return &payload
	}

	for _, s := range p.Steps {
		switch {
		case s.Kind == skepapi.KindService && s.Verb == skepapi.Remove:
			out.Removed = append(out.Removed, s.ID)
		case s.Kind == skepapi.KindService && (s.Verb != skepapi.Keep || s.claimed):
			out.Services = append(out.Services, skepapi.ProposedService{ID: s.ID, Spec: s.Spec(idOf)})
			out.Handover = out.Handover || s.TakesNameOf != ""
		case s.Verb != skepapi.Create: // only new objects of the other kinds are checked
		case s.Kind == skepapi.KindNetwork:
			n := *s.Network
			n.Labels = maps.Clone(n.Labels)
			out.Networks = append(out.Networks, n)
		case s.Kind == skepapi.KindSecret:
			out.Secrets = append(out.Secrets, revision.SecretSpec(sample(s)))
		case s.Kind == skepapi.KindConfig:
			out.Configs = append(out.Configs, revision.ConfigSpec(sample(s)))
		}
	}

	return out
}

// CheckPossible returns an error for each change that the swarm would refuse in the middle of the deployment.
func (p *Plan) CheckPossible() error {
	if p.Cause == cluster.ByRestart && !p.Planned {
		return p.checkRestart(p.have)
	}

	all := p.checkPasswords()
	for _, s := range p.Steps {
		if _, err := p.upgradeIn(s); err != nil {
			all = append(all, err)
		}

		switch {
		case s.Kind == skepapi.KindNetwork && s.Verb == skepapi.Create && slices.Contains([]string{"macvlan", "ipvlan", "host", "null", "none"}, s.Network.Driver):
			all = append(all, errs.Invalidf("network %s: the driver %s makes a network of one host, which services cannot use: "+
				"leave it out, and it is an overlay network", s.Name, s.Network.Driver))
		case s.Kind == skepapi.KindService && slices.ContainsFunc(s.Changes, func(c skepapi.FieldChange) bool { return c.Field == "mode" }):
			all = append(all, errs.Invalidf("service %s: service mode change is not allowed: remove the service first, with 'skep service rm %[1]s'. "+
				"Its volumes stay. A service is a job if another awaits it with service_completed_successfully", s.Name))
		}
	}
	return errors.Join(all...)
}

// CheckPayloads returns an error if the plan of a stored revision creates a secret or config, whose content it lacks.
func (p *Plan) CheckPayloads() error {
	for _, s := range p.Steps {
		if s.Verb == skepapi.Create && s.Payload != nil && s.Payload.Data == nil {
			return errs.NotFoundf("revision %d needs the %s %s, which has been removed: deploy its Compose files again",
				cmp.Or(p.BackTo, p.Content.Number), s.Kind, s.Name)
		}
	}
	return nil
}
