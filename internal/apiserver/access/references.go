package access

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/template"
)

// The methods in this file check the objects that a service refers to.

// resolveNetworks checks the networks of a service, and replaces their names by their ids.
func (r serviceCheck) resolveNetworks(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	for i := range spec.TaskTemplate.Networks {
		attachment := &spec.TaskTemplate.Networks[i]
		if attachment.Target == network.NetworkNone { // it has no id in the swarm, and reaches nothing
			continue
		}
		// A network that the proposal creates has no id yet, and has been checked with the proposal.
		if r.proposal != nil && slices.ContainsFunc(r.proposal.Networks, func(n network.CreateRequest) bool { return n.Name == attachment.Target }) {
			continue
		}
		n, err := r.guard.Networks.Find(ctx, attachment.Target, "swarm")
		oldIndex := slices.IndexFunc(old.TaskTemplate.Networks,
			func(x swarm.NetworkAttachmentConfig) bool { return x.Target == cmp.Or(n.ID, attachment.Target) })
		switch {
		case errdefs.IsNotFound(err) && oldIndex >= 0: // the old spec has it too
			continue
		case errdefs.IsNotFound(err) && r.id.Scoped():
			return r.notAmongOwn(kindNetwork, attachment.Target)
		case err != nil:
			return err
		case oldIndex < 0 && n.Driver == network.NetworkHost:
			err = r.id.Refuse(confine.Named("the host's network"))
		case r.id.Owns(n.Labels) || predefined(n.Name): // allowed
		case oldIndex < 0:
			err = r.notAmongOwn(kindNetwork, attachment.Target)
		// From here on, the network is not the client's, but the old spec has it. With a new fixed address, the service
		// could wait for one that a service of others has.
		case spec.Labels[labels.IP] != "" && spec.Labels[labels.IP] != old.Labels[labels.IP]:
			err = errs.Deniedf("%s may not set the label %s of a service in the network %s, which is not its own. An admin can add it: "+
				"skep service update --label-add", r.id.Name, labels.IP, n.Name)
		default:
			err = r.checkAliases(ctx, &n.Network, spec.Name, old.TaskTemplate.Networks[oldIndex].Aliases, attachment.Aliases)
		}
		if err != nil {
			return err
		}
		attachment.Target = n.ID
	}
	return nil
}

// notAmongOwn returns the error for an object that does not exist, or is of another part of the swarm.
func (r serviceCheck) notAmongOwn(k kind, ref string) error {
	if r.id.Sealed() && k == kindNetwork {
		return errs.NotFoundf("network %s not found among those of %s. A sealed stack cannot join another stack's network, but an admin "+
			"can open a service in it: skep stack seal STACK --service NAME:PORT", ref, r.id.Name)
	} else if r.id.Sealed() {
		return errs.NotFoundf("%s %s not found among those of %s. A sealed stack can use only its own", k, ref, r.id.Name)
	}
	return errs.NotFoundf("%s %s not found among those of %s. An admin can give a service another one: skep service update --%[1]s-add",
		k, ref, r.id.Name)
}

// explainNotFound replaces the error for a missing object by notAmongOwn.
func (r serviceCheck) explainNotFound(k kind, ref string, err error) error {
	if errdefs.IsNotFound(err) {
		return r.notAmongOwn(k, ref)
	}
	return err
}

// checkAliases refuses new names in a network that the client shares with others, who may look them up. It allows names
// in the namespace of the client's stacks, and the service's name, also without its stack, since a deploy adds that as an
// alias. The hostname is not checked here but by nodes, because it is a template.
func (r serviceCheck) checkAliases(ctx context.Context, n *network.Network, service string, old, aliases []string) error {
	short := strings.TrimPrefix(service, cluster.StackOf(service, r.id.Stacks...)+"_")
	for _, alias := range aliases {
		if slices.Contains(old, alias) {
			continue
		}
		if alias != short && alias != service && cluster.StackOf(alias, r.id.Stacks...) == "" {
			return errs.Deniedf("%s may not use the alias %.255q in the network %s, which is not its own: the name must begin "+
				"with that of its stack and _. An admin can add it: skep service update --network-add", r.id.Name, alias, n.Name)
		}
		if err := r.checkName(ctx, "network alias", alias); err != nil {
			return err
		}
	}
	return nil
}

// payloadsOf returns the secrets and the configs of a service: by id, or by name in a proposal.
func payloadsOf(spec *swarm.ServiceSpec) (secrets, configs []string) {
	cs := cmp.Or(spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
	for _, ref := range cs.Secrets {
		if ref != nil {
			secrets = append(secrets, cmp.Or(ref.SecretID, ref.SecretName))
		}
	}
	for _, ref := range cs.Configs {
		if ref != nil {
			configs = append(configs, cmp.Or(ref.ConfigID, ref.ConfigName))
		}
	}
	if p := cs.Privileges; p != nil && p.CredentialSpec != nil && p.CredentialSpec.Config != "" {
		configs = append(configs, p.CredentialSpec.Config)
	}
	return secrets, configs
}

// checkPayloads checks that the new secrets and configs of a service are the client's. References need not be
// replaced by ids, because the leader accepts only whole ids.
func (r serviceCheck) checkPayloads(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	if !r.id.Scoped() {
		return nil
	}
	knownSecrets, knownConfigs := payloadsOf(old)
	if p := r.proposal; p != nil {
		for _, s := range p.Secrets {
			knownSecrets = append(knownSecrets, s.Name)
		}
		for _, c := range p.Configs {
			knownConfigs = append(knownConfigs, c.Name)
		}
	}
	secrets, configs := payloadsOf(spec)
	for _, ref := range secrets {
		if _, err := r.secret(ctx, ref); err != nil && !slices.Contains(knownSecrets, ref) {
			return r.explainNotFound(kindSecret, ref, err)
		}
	}
	for _, ref := range configs {
		if _, err := r.config(ctx, ref); err != nil && !slices.Contains(knownConfigs, ref) {
			return r.explainNotFound(kindConfig, ref, err)
		}
	}
	return nil
}

// checkShare checks the target of the label labels.Weight: the service whose connections spec takes a share of. The target
// may be created later; the leader then checks whose it is.
func (r serviceCheck) checkShare(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	share, before := labels.Parse(spec.Labels).Weight, labels.Parse(old.Labels).Weight
	withinOldShare := share != nil && before != nil && before.Of == share.Of && share.Percent <= before.Percent
	// A share that does not grow needs no check, unless another program will get the connections.
	if share == nil || withinOldShare && equal(programOf(old), programOf(spec)) {
		return nil
	}
	const target kind = "service to share connections with"
	all, err := r.allServices(ctx)
	switch i := slices.IndexFunc(all, func(s swarm.Service) bool { return s.Spec.Name == share.Of }); {
	case i < 0:
		return cmp.Or(err, r.checkName(ctx, target, share.Of))
	case r.id.Owns(all[i].Spec.Labels):
		return r.id.Refuse(r.beyondClient(ctx, &all[i]))
	case withinOldShare: // the target is not the client's, so an admin has set the share
		return nil
	case before != nil && before.Of == share.Of:
		return errs.Deniedf("%s may not take more connections of the service %s, which is not its own. An admin can do this instead",
			r.id.Name, share.Of)
	}
	return cmp.Or(r.checkName(ctx, target, share.Of), errs.NotFoundf("service %s not found", share.Of))
}

// checkHostPorts refuses a new port in host mode that a service of others has. The task would wait for the port, and get it in
// that service's next update.
func (r serviceCheck) checkHostPorts(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	had := hostPortsOf(old)
	added := slices.DeleteFunc(hostPortsOf(spec), func(port string) bool { return slices.Contains(had, port) })
	if len(added) == 0 || !r.id.Scoped() {
		return nil
	}
	all, err := r.allServices(ctx)
	for _, s := range all {
		otherPorts := slices.Concat(hostPortsOf(&s.Spec), hostPortsOf(s.PreviousSpec))
		if conflicts := common(added, otherPorts); len(conflicts) > 0 && !r.id.Owns(s.Spec.Labels) {
			return errs.Deniedf("%s may not publish the port %s, which another part of the swarm has in host mode. "+
				"An admin can add it: skep service update --publish-add", r.id.Name, conflicts[0])
		}
	}
	return err
}

// hostPortsOf returns the fixed ports that a service publishes in host mode, such as "80/tcp". spec may be nil.
func hostPortsOf(spec *swarm.ServiceSpec) (names []string) {
	if spec == nil || spec.EndpointSpec == nil {
		return nil
	}
	for _, p := range spec.EndpointSpec.Ports {
		if p.Protocol = cmp.Or(p.Protocol, network.TCP); cluster.HostPort(p) && p.PublishedPort != 0 {
			names = append(names, strings.ToLower(cluster.PortName(p)))
		}
	}
	return names
}

// namesVolume reports whether a mount refers to a local or cluster volume by its name.
func namesVolume(m mount.Mount) bool {
	return (m.Type == mount.TypeVolume || m.Type == mount.TypeCluster) && m.Source != ""
}

// checkTaskVolumes checks the names of a service's volumes. It returns the sources that are not the client's, and that a
// client with more rights has given the service.
func (r serviceCheck) checkTaskVolumes(ctx context.Context, old, spec *swarm.ServiceSpec) (grantedVolumes []string, err error) {
	oldAuthor := cluster.AuthorOf(old.Labels)
	for _, m := range mountsOf(spec) {
		if !namesVolume(m) {
			continue
		}
		if err = r.checkTaskVolume(ctx, m, spec.Labels); !errdefs.IsPermissionDenied(err) {
			if err != nil {
				return nil, err
			}
			continue
		}
		// An old mount counts if a client of the whole swarm wrote it, or if its writer was given the volume.
		wasGranted := func(x mount.Mount) bool {
			w := oldAuthor.WriterOf(x.Target)
			return includes(x, m) && (!w.Scoped() || slices.Contains(w.Volumes, m.Source))
		}
		// A source with a template of labels never counts as granted, since the client can change the labels.
		if !template.Plain(m.Source) || !slices.ContainsFunc(mountsOf(old), wasGranted) {
			return nil, err
		}
		grantedVolumes = append(grantedVolumes, m.Source)
	}
	return grantedVolumes, nil
}

// checkTaskVolume checks a named volume of a service. Managers do not know the volumes of the nodes, so the name must be in the
// space of the client's stack, whatever its templates expand to.
func (r serviceCheck) checkTaskVolume(ctx context.Context, m mount.Mount, serviceLabels map[string]string) error {
	find := r.guard.Volumes.Inspect
	if m.Type == mount.TypeCluster {
		find = r.anyClusterVolume
	}
	v, err := find(ctx, m.Source)
	found := err == nil && (v.Name == m.Source || v.ClusterVolume != nil && v.ClusterVolume.ID == m.Source)
	if found && m.Type == mount.TypeCluster && r.id.Owns(v.Labels) {
		return nil
	}
	literal, _, templated := strings.Cut(m.Source, "{{") // the part before the first template
	if m.Type == mount.TypeCluster {
		literal = strings.TrimPrefix(literal, cluster.GroupPrefix)
	}
	literal = strings.TrimSpace(literal) // as "{{-" does
	ownStack := cluster.StackOf(literal, r.id.Spaces(serviceLabels)...)
	if r.id.Sealed() { // nobody can lend it a volume, and all names STACK_… are its own
		if ownStack == "" {
			return errs.Deniedf("%s may not use the volume %.255s: in a sealed stack its name must begin with STACK_", r.id.Name, m.Source)
		}
		return nil
	}
	if owner := r.guard.seals().OwnerOf(literal); owner != "" && !slices.Contains(r.id.Stacks, owner) {
		return errs.Deniedf("%s may not use the volume %.255s, which belongs to the sealed stack %s", r.id.Name, m.Source, owner)
	}
	if ownStack == "" {
		return errs.Deniedf("%s may not use the volume %.255s in a service: the name must begin with that of its stack and _. "+
			"An admin can add it: skep service update --mount-add", r.id.Name, m.Source)
	}
	granted := slices.Contains(r.id.Stacks, ownStack) // false if ownStack is only the stack label of the service
	// Without a further underscore or a template no other stack can own the name. A volume that exists is checked below.
	if granted && !templated && !strings.Contains(literal[len(ownStack)+1:], "_") && !found {
		return nil
	}
	foreign, err := r.foreignStacks(ctx)
	for _, other := range foreign { // the volume a_b_data is of the stack a_b, not of a
		// The other stack has the better claim, and the name is in its space or a template could complete it to be.
		if (len(other) > len(ownStack) || other == ownStack && !granted) &&
			(strings.HasPrefix(literal, other+"_") || templated && strings.HasPrefix(other+"_", literal)) {
			return errs.Deniedf("%s may not use the volume %.255s in a service: the name can be that of another stack's volume. %s",
				r.id.Name, m.Source, confine.Hint(r.id.Name, "--stack-add", other))
		}
	}
	if err == nil && found && !confine.OwnsVolume(&r.id.ClientRights, &v) {
		return confine.ForeignVolume(r.id.Name, m.Source)
	}
	return err
}
