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
	"github.com/skep-dev/skep/internal/api/deploy"
	"github.com/skep-dev/skep/internal/cluster"
)

// Call sends a request for which docker's client has no method, and returns the answer.
type Call = func(ctx context.Context, docker command.Cli, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error)

// maxProposal is the maximum size of a plan that managers can check, since they forward it to the leader.
const maxProposal = 3 << 20

// checkPlan asks the managers to validate the whole plan before anything is created. Docker's managers cannot, and
// report errors during the deployment. If the check passes and a host name moves between services, it sets p.handover.
func checkPlan(ctx context.Context, p *deploy.Plan, docker command.Cli, call Call, current *deploy.State) error {
	proposal := p.Proposal(current)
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
		if p.Limit == "" || len(proposal.Removed) == 0 {
			return nil
		}
		proposal.Handover = false
		// Only this request checks removals against the rights of the revision's author.
		if body, err = json.Marshal(cluster.Proposal{Revision: p.Limit, Removed: proposal.Removed}); err != nil {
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
	p.Handover = proposal.Handover
	var result cluster.ProposalResult
	if err := json.NewDecoder(io.LimitReader(answer, maxProposal)).Decode(&result); err != nil && !errors.Is(err, io.EOF) { // 1.1.0 sends no body
		return err
	}
	warnOfMissing(ctx, p, docker.Client(), result.MissingVolumes)
	return nil
}

// warnOfMissing adds a warning to each service that mounts one of the missing volumes as an external one.
func warnOfMissing(ctx context.Context, p *deploy.Plan, api client.APIClient, missing []string) {
	for i := range p.Steps {
		s := &p.Steps[i]
		if s.Kind != deploy.KindService || s.Service == nil {
			continue
		}
		for _, m := range cluster.NamedVolumes(&s.Service.Spec) {
			isExternal := m.VolumeOptions == nil || m.VolumeOptions.Labels[compose.LabelStack] == ""
			if !isExternal || !slices.Contains(missing, m.Source) {
				continue
			}
			// This host may have created the volume a moment ago, or one of its plugins may have it.
			if _, err := api.VolumeInspect(ctx, m.Source, client.VolumeInspectOptions{}); err != nil {
				s.Warn(fmt.Sprintf("no node has the external volume %s, so %s will be a new, empty volume: check its name", m.Source, m.Target))
				p.MissingVolumes = append(p.MissingVolumes, fmt.Sprintf("service %s: %s", s.Name, m.Source))
			}
		}
	}
}
