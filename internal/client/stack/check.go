package stack

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
)

// Call sends a request for which docker's client has no method, and returns the answer.
type Call = func(ctx context.Context, docker command.Cli, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error)

// maxProposal is the maximum size of a plan that managers can check, since they forward it to the leader.
const maxProposal = 3 << 20

// check asks the managers to validate the whole plan before anything is created. Docker's managers cannot, and
// report errors during the deployment. If the check passes and a host name moves between services, it sets p.handover.
func (p *Plan) check(ctx context.Context, docker command.Cli, call Call, current *State) error {
	proposal := p.proposal(current)
	if len(proposal.Removed)+len(proposal.Networks)+len(proposal.Secrets)+len(proposal.Configs)+len(proposal.Services) == 0 {
		return nil
	}
	body, err := json.Marshal(proposal)
	if err != nil {
		return err
	}
	if len(body) > maxProposal { // parts of it cannot be checked separately: two services may publish the same port
		fmt.Fprintf(docker.Err(), "The plan is too large to validate in advance (%s, at most %s): an error may appear after a part of it is deployed.\n",
			units.BytesSize(float64(len(body))), units.BytesSize(maxProposal))
		if p.limit == "" || len(proposal.Removed) == 0 {
			return nil
		}
		proposal.Handover = false
		// Only this request checks removals against the rights of the revision's author.
		if body, err = json.Marshal(cluster.Proposal{Revision: p.limit, Removed: proposal.Removed}); err != nil {
			return err
		}
	}
	answer, err := call(ctx, docker, "POST", "/swarm/check", nil, bytes.NewReader(body))
	if errdefs.IsNotImplemented(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer answer.Close()
	p.handover = proposal.Handover
	var result cluster.ProposalResult
	if err := json.NewDecoder(io.LimitReader(answer, maxProposal)).Decode(&result); err != nil && !errors.Is(err, io.EOF) { // 1.1.0 sends no body
		return err
	}
	p.warnOfMissing(ctx, docker.Client(), result.MissingVolumes)
	return nil
}

// warnOfMissing adds a warning to each service that mounts one of the missing volumes as an external one.
func (p *Plan) warnOfMissing(ctx context.Context, api client.APIClient, missing []string) {
	for i := range p.Steps {
		s := &p.Steps[i]
		if s.Kind != KindService || s.Service == nil {
			continue
		}
		for _, m := range cluster.NamedVolumes(&s.Service.Spec) {
			isExternal := m.VolumeOptions == nil || m.VolumeOptions.Labels[compose.LabelStack] == ""
			if !isExternal || !slices.Contains(missing, m.Source) {
				continue
			}
			// This host may have created the volume a moment ago, or one of its plugins may have it.
			if _, err := api.VolumeInspect(ctx, m.Source, client.VolumeInspectOptions{}); err != nil {
				s.warn(fmt.Sprintf("no node has the external volume %s, so %s will be a new, empty volume: check its name", m.Source, m.Target))
				p.missingVolumes = append(p.missingVolumes, fmt.Sprintf("service %s: %s", s.Name, m.Source))
			}
		}
	}
}

// proposal returns the plan's changes as a request for POST /swarm/check.
func (p *Plan) proposal(current *State) (out cluster.Proposal) {
	a := newApplier(current)
	out.Revision = p.limit
	for _, s := range p.Steps {
		switch {
		case s.Kind == KindService && s.Verb == Remove:
			out.Removed = append(out.Removed, s.ID)
		case s.Kind == KindService && (s.Verb != Keep || s.claimed):
			out.Services = append(out.Services, cluster.ProposedService{ID: s.ID, Spec: a.spec(s.Service)})
			out.Handover = out.Handover || s.takesName
		case s.Verb != Create: // only new objects of the other kinds are checked
		case s.Kind == KindNetwork:
			out.Networks = append(out.Networks, *s.Network)
		case s.Kind == KindSecret:
			spec := secretSpec(s.Payload)
			spec.Data = sample(spec.Data, spec.Templating != nil)
			out.Secrets = append(out.Secrets, spec)
		case s.Kind == KindConfig:
			spec := configSpec(s.Payload)
			spec.Data = sample(spec.Data, spec.Templating != nil)
			out.Configs = append(out.Configs, spec)
		}
	}
	return out
}

// sample returns the part of a payload that managers check: whether it is empty and, for a template, its text. The
// client has checked the size.
func sample(data []byte, template bool) []byte {
	if template || len(data) == 0 {
		return data
	}
	return []byte("x")
}
