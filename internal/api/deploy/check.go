package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// MaxProposal is the maximum size of a plan that managers can check, since they forward it to the leader.
const MaxProposal = 3 << 20

// Check asks the managers to validate the whole plan before anything is written. If the plan is too large for that,
// the result is zero.
func (p *Plan) Check(ctx context.Context, api client.APIClient, have *State, warn func(string)) (result skepapi.ProposalResult, _ error) {
	proposal := p.proposal(have)
	if len(proposal.Removed)+len(proposal.Networks)+len(proposal.Secrets)+len(proposal.Configs)+len(proposal.Services) == 0 {
		return result, nil
	}
	body, err := json.Marshal(proposal)
	if len(body) > MaxProposal { // parts of it cannot be checked separately: two services may publish the same port
		warn(fmt.Sprintf("the plan is too large to validate in advance (more than %d MiB): an error may appear after a part of it is deployed",
			MaxProposal>>20))
		if p.Limit == "" || len(proposal.Removed) == 0 {
			return result, nil
		}
		// Only this request checks removals against the rights of the revision's author.
		proposal = skepapi.Proposal{Revision: p.Limit, Removed: proposal.Removed}
		body, err = json.Marshal(proposal)
	}
	if err != nil {
		return result, err
	}
	answer, err := rawapi.Do(ctx, api, "POST", "/swarm/check", nil, bytes.NewReader(body))
	if err != nil {
		return result, err
	}
	defer answer.Close()
	// Host names may move between services only in a plan that the managers have accepted.
	p.handover = proposal.Handover
	err = json.NewDecoder(io.LimitReader(answer, MaxProposal)).Decode(&result)
	return result, err
}

// proposal returns the plan's changes as a request for POST /swarm/check.
func (p *Plan) proposal(current *State) (out skepapi.Proposal) {
	writer := NewWriter(current)
	out.Revision = p.Limit
	for _, s := range p.Steps {
		switch {
		case s.Kind == KindService && s.Verb == Remove:
			out.Removed = append(out.Removed, s.ID)
		case s.Kind == KindService && (s.Verb != Keep || s.claimed):
			out.Services = append(out.Services, skepapi.ProposedService{ID: s.ID, Spec: writer.spec(s.Service)})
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

// CheckPossible returns an error for each change that the swarm would refuse in the middle of the deployment.
func (p *Plan) CheckPossible() error {
	var all []error
	for _, s := range p.Steps {
		switch {
		case s.Kind == KindNetwork && s.Verb == Create && slices.Contains([]string{"macvlan", "ipvlan", "host", "null", "none"}, s.Network.Driver):
			all = append(all, errs.Invalidf("network %s: the driver %s makes a network of one host, which services cannot use: "+
				"leave it out, and it is an overlay network", s.Name, s.Network.Driver))
		case s.Kind == KindService && slices.ContainsFunc(s.Changes, func(c Change) bool { return c.Field == "mode" }):
			all = append(all, errs.Invalidf("service %s: service mode change is not allowed: remove the service first, with 'skep service rm %[1]s'. "+
				"Its volumes stay. A service is a job if another awaits it with service_completed_successfully", s.Name))
		}
	}
	return errors.Join(all...)
}

// CheckPayloads returns an error if the plan of a stored revision creates a secret or config, whose content it lacks.
func (p *Plan) CheckPayloads(revision int) error {
	for _, s := range p.Steps {
		if s.Verb == Create && s.Payload != nil {
			return errs.NotFoundf("revision %d needs the %s %s, which has been removed: deploy its Compose files again", revision, s.Kind, s.Name)
		}
	}
	return nil
}

// CheckExternal returns an error for each network, secret and config that the stack refers to, that does not exist and
// that it does not create. It sets the ids in the references to external secrets and configs.
func CheckExternal(ctx context.Context, api client.APIClient, want *compose.Stack) error {
	ownNetworks, ownSecrets, ownConfigs := ownNames(want)
	var all []error
	ids := map[string]string{}
	find := func(service, noun, name string, inspect func() (string, error)) string {
		id, cached := ids[noun+name]
		if !cached {
			var err error
			if id, err = inspect(); errdefs.IsNotFound(err) {
				err = errs.NotFoundf("service %s: %s not found: %s%s", service, noun, name, orHidden(ctx, api, noun))
			}
			ids[noun+name], all = id, append(all, err)
		}
		return id
	}
	for _, s := range want.Services {
		for _, n := range s.Spec.TaskTemplate.Networks {
			all = append(all, checkNetwork(ctx, api, n.Target, ownNetworks))
		}
		for _, ref := range s.Spec.TaskTemplate.ContainerSpec.Secrets {
			if !ownSecrets[ref.SecretName] {
				ref.SecretID = find(s.Name, "secret", ref.SecretName, func() (string, error) {
					r, err := api.SecretInspect(ctx, ref.SecretName, client.SecretInspectOptions{})
					return r.Secret.ID, err
				})
			}
		}
		for _, ref := range s.Spec.TaskTemplate.ContainerSpec.Configs {
			if !ownConfigs[ref.ConfigName] {
				ref.ConfigID = find(s.Name, "config", ref.ConfigName, func() (string, error) {
					r, err := api.ConfigInspect(ctx, ref.ConfigName, client.ConfigInspectOptions{})
					return r.Config.ID, err
				})
			}
		}
	}
	return errors.Join(all...)
}

// orHidden returns the hint to append to the error about an object that a limited client does not find. It returns "" for
// an admin, whom it recognizes by the join tokens that only admins see.
func orHidden(ctx context.Context, api client.APIClient, noun string) string {
	if r, err := api.SwarmInspect(ctx, client.SwarmInspectOptions{}); err != nil || r.Swarm.JoinTokens.Worker != "" {
		return ""
	}
	var seals []skepapi.SealStatus // a limited client sees only those of its own stacks
	switch err := rawapi.GetJSON(ctx, api, "/skep/seals", &seals); {
	case err != nil || len(seals) == 0:
	case noun == "network":
		return ". A sealed stack cannot join another stack's network: remove it from the file, and have an admin open each service that " +
			"it needs with `skep stack seal STACK --service NAME:PORT`"
	default:
		return ". A sealed stack can use only its own"
	}
	return fmt.Sprintf(". If it exists outside of what this client may see, deploy without it, have an admin run "+
		"`skep service update --%s-add`, and then name it in the file", noun)
}

// ownNames returns the names of the objects that a stack creates.
func ownNames(want *compose.Stack) (networks, secrets, configs map[string]bool) {
	networks, secrets, configs = map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, n := range want.Networks {
		networks[n.Name] = true
	}
	for _, p := range want.Secrets {
		secrets[p.Name] = true
	}
	for _, p := range want.Configs {
		configs[p.Name] = true
	}
	return networks, secrets, configs
}

// checkNetwork returns an error unless services can use a network. own has the names that need no check, and gets this one.
func checkNetwork(ctx context.Context, api client.APIClient, name string, own map[string]bool) error {
	if own[name] || name == "host" || name == "bridge" || name == "none" { // every node has the last three
		return nil
	}
	own[name] = true
	r, err := api.NetworkInspect(ctx, name, client.NetworkInspectOptions{})
	switch {
	case errdefs.IsNotFound(err):
		return errs.NotFoundf("network %q is declared as external, but could not be found. You need to create a swarm-scoped network before the "+
			"stack is deployed%s", name, orHidden(ctx, api, "network"))
	case err != nil:
		return err
	case r.Network.Scope != "swarm":
		return errs.Invalidf("network %q is declared as external, but it is not in the right scope: %q instead of \"swarm\"", name, r.Network.Scope)
	}
	return nil
}
