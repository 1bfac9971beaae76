package stack

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// checkExternal returns an error for each network, secret and config that the stack refers to, that does not exist and
// that it does not create. It sets the ids in the references to external secrets and configs.
func checkExternal(ctx context.Context, api client.APIClient, want *compose.Stack) error {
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
