package access

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/labels"
	"github.com/skep-dev/skep/internal/route"
)

// writeService checks a request that creates or updates a service.
func (r *Request) writeService(req *http.Request, spec *swarm.ServiceSpec) (err error) {
	ctx, id, query := req.Context(), req.PathValue("id"), req.URL.Query()
	if r.id == nil && cluster.AuthorOf(spec.Labels) == nil {
		return nil
	}
	var old swarm.Service
	if id != "" {
		if old, err = r.service(ctx, id); err != nil {
			return err
		}
		// The leader refuses an older version if the spec has changed since, so the spec that is checked is the one replaced.
		if version, _ := strconv.ParseUint(query.Get("version"), 10, 64); r.id != nil && version > old.Version.Index {
			return errors.New("rpc error: code = Unknown desc = update out of sequence")
		}
	}
	if r.id == nil {
		r.takeOver(ctx, &old.Spec, spec)
		return nil
	}
	if query.Get("rollback") == "previous" && old.PreviousSpec != nil { // the swarm uses it instead of the body
		spec = cloneSpec(old.PreviousSpec)
		all, err := r.routedServices(ctx, spec)
		if err = cmp.Or(err, r.id.checkRestoredRoutes(&old.Spec, old.PreviousSpec, all)); err != nil {
			return err
		}
	}
	return r.checkService(ctx, &old.Spec, spec)
}

// takeOver makes a client with all rights the author of a spec if it has given the container something of its own. After
// other changes, such as the number of replicas, what a limited client wrote still runs with that client's rights.
func (r *Request) takeOver(ctx context.Context, old, spec *swarm.ServiceSpec) {
	a := cluster.AuthorOf(spec.Labels)
	as := r.guard.Begin(&Identity{a.Name, a.ClientRights}, r.pattern)
	if as.id != nil && equal(mountsOf(old), mountsOf(spec)) && equal(old.TaskTemplate.LogDriver, spec.TaskTemplate.LogDriver) &&
		as.id.Owns(spec.Labels) && as.id.Refuse(as.taskOptions(ctx, &spec.TaskTemplate)) == nil {
		return
	}
	delete(spec.Labels, labels.Author)
}

// checkService checks a new version of a service. old is empty for a new service.
//
// What the service refers to already stays allowed. A client that changes what the tasks run becomes the author, and must be
// able to create all of it. Other services it can scale and restart.
func (r *Request) checkService(ctx context.Context, old, spec *swarm.ServiceSpec) (err error) {
	exists := old.Name != ""
	if cluster.IsGateway(old) || old.Labels[labels.HookOf] != "" {
		if err := r.Refuse("a change of the service " + old.Name); err != nil {
			return err
		}
	}
	if spec.Labels, err = r.claim(ctx, spec.Labels, old.Labels); err != nil {
		return err
	}
	if !exists {
		if err := r.checkName(ctx, kindService, spec.Name); err != nil {
			return err
		}
	}
	if err := cmp.Or(r.resolveNetworks(ctx, old, spec), r.checkPayloads(ctx, old, spec), r.checkShare(ctx, old, spec)); err != nil {
		return err
	}
	if exists && equal(programOf(old), programOf(spec)) {
		spec.Labels = withLabel(spec.Labels, labels.Author, old.Labels[labels.Author])
		err = r.checkSurroundings(ctx, old, spec)
	} else {
		err = r.becomeAuthor(ctx, old, spec)
	}
	if err != nil {
		return err
	}
	all, err := r.routedServices(ctx, spec)
	if err != nil {
		return err
	}
	return r.id.checkRoutes(old, spec, all)
}

// routedServices returns the services that the routes of a spec are compared with, as they are after the proposal.
func (r *Request) routedServices(ctx context.Context, spec *swarm.ServiceSpec) ([]swarm.Service, error) {
	if !route.Relevant(spec.Labels) {
		return nil, nil
	}
	all, err := r.allServices(ctx)
	if r.proposal == nil {
		return all, err
	}
	all = slices.Clone(all)
	for _, p := range r.proposal.Services {
		if of, err := r.id.Claim(p.Spec.Labels); err == nil {
			all = append(all, swarm.Service{Spec: swarm.ServiceSpec{Annotations: swarm.Annotations{Name: p.Spec.Name, Labels: of}}})
		}
	}
	return all, err
}

// checkSurroundings checks an update that leaves alone what the tasks run. If that needs admin, their networks, ports and
// nodes do too: publishing the port of a proxy for the daemon's socket would be as good as entering it.
func (r *Request) checkSurroundings(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	changed := merged(old.Labels, spec.Labels)
	maps.DeleteFunc(changed, func(key, _ string) bool {
		before, had := old.Labels[key]
		after, has := spec.Labels[key]
		return had == has && before == after
	})
	found := confine.Labels(changed)
	if !equal(exposureOf(old), exposureOf(spec)) && !cluster.AuthorOf(old.Labels).Limited() {
		found = append(found, r.adminsContainer(ctx, old)...)
	}
	return r.id.Refuse(found)
}

// becomeAuthor checks what the tasks of a service run, and records the client's rights for the nodes.
func (r *Request) becomeAuthor(ctx context.Context, old, spec *swarm.ServiceSpec) (err error) {
	a, before, t := r.id.author(), cluster.AuthorOf(old.Labels), &spec.TaskTemplate
	found := slices.Concat(confine.Labels(spec.Labels), r.taskOptions(ctx, t), r.localVolumes(ctx, mountsOf(spec)))
	if t.LogDriver != nil {
		a.Log = equal(old.TaskTemplate.LogDriver, t.LogDriver) && (!before.Limited() || before.Log)
		if !a.Log {
			found = append(found, confine.Log(t.LogDriver.Options, &r.id.ClientRights)...)
		}
	}
	if err := r.id.Refuse(found); err != nil {
		return err
	}
	if cs := t.ContainerSpec; cs != nil && r.id.Scoped() {
		own := r.id.Selected(spec.Labels)
		was := cmp.Or(old.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Labels
		claimed, err := r.claim(ctx, merged(own, cs.Labels), merged(old.Labels, was))
		if err != nil {
			return err
		}
		if old.Name == "" { // a new label would replace the tasks of a service
			cs.Labels = claimed
		}
		if a.Volumes, err = r.checkTaskVolumes(ctx, old, spec); err != nil {
			return err
		}
	}
	spec.Labels = withLabel(spec.Labels, labels.Author, a.Label())
	return nil
}

// taskOptions returns what only admin may give the tasks of a service, as far as managers can tell.
func (r *Request) taskOptions(ctx context.Context, t *swarm.TaskSpec) confine.Options {
	found := slices.Concat(confine.Tasks(t, &r.id.ClientRights), r.secretsOf(ctx, t.ContainerSpec))
	for _, at := range t.Networks {
		if n, err := r.guard.Networks.Find(ctx, at.Target, "swarm"); err == nil && n.Driver == network.NetworkHost {
			found = append(found, confine.Named("the host's network")...)
		}
	}
	for _, m := range cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		if m.Type == mount.TypeVolume {
			found = append(found, confine.Reserved("volume", m.Source)...)
		}
	}
	return found
}

// localVolumes returns why only admin may mount the volumes as this host has them. Each node checks its own, but by then an
// update has stopped a task.
func (r *Request) localVolumes(ctx context.Context, mounts []mount.Mount) (found confine.Options) {
	for _, m := range mounts {
		if m.Type != mount.TypeVolume || m.Source == "" {
			continue
		}
		// The options of another stack's volume are not for this client's eyes.
		if v, err := r.guard.Volumes.Inspect(ctx, m.Source); err == nil && (v.Labels[cluster.LabelStack] == "" || r.id.Owns(v.Labels)) {
			found = append(found, confine.Volume(&v, &r.id.ClientRights)...)
		}
	}
	return found
}

// mountedSecret returns why only admin may mount a secret, such as a certificate of the gateway.
func mountedSecret(s *swarm.SecretSpec) confine.Options {
	found := confine.Reserved("secret", s.Name)
	if len(confine.Labels(s.Labels)) > 0 {
		found = confine.Named("the secret %s", s.Name)
	}
	return found
}

// secretsOf returns the secrets of a container that only admin may mount.
func (r *Request) secretsOf(ctx context.Context, cs *swarm.ContainerSpec) (found confine.Options) {
	c, unavailable := r.guard.Swarm()
	if cs == nil || unavailable != nil {
		return nil
	}
	for _, ref := range cs.Secrets {
		if ref == nil {
			continue
		}
		if s, err := c.Secret(ctx, cmp.Or(ref.SecretID, ref.SecretName)); err == nil {
			found = append(found, mountedSecret(&s.Spec)...)
		} else if !errdefs.IsNotFound(err) {
			found = append(found, confine.Named("a secret that cannot be checked (%v)", err)...)
		}
	}
	return found
}

// adminsContainer returns the options that show that an admin has written the container of a service. It leaves out those
// that skep 1.0.0 allowed limited clients, so that they can still expose and remove the services that they created then.
func (r *Request) adminsContainer(ctx context.Context, spec *swarm.ServiceSpec) confine.Options {
	t := cloneSpec(spec).TaskTemplate
	t.Resources = nil
	for _, m := range cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		if o := m.VolumeOptions; o != nil && o.DriverConfig != nil {
			o.Labels = nil
			if slices.Contains([]string{"tmpfs", "nfs", "nfs4", "cifs"}, o.DriverConfig.Options["type"]) {
				o.DriverConfig.Options = nil
			}
		}
	}
	return r.taskOptions(ctx, &t)
}

// removeService returns an error if only admin could create a service again.
func (r *Request) removeService(ctx context.Context, spec *swarm.ServiceSpec) error {
	found := slices.Concat(confine.Reserved("service", spec.Name), confine.Labels(withLabel(spec.Labels, labels.HookOf, "")))
	if !cluster.AuthorOf(spec.Labels).Limited() {
		found = append(found, r.adminsContainer(ctx, spec)...)
	}
	return r.id.Refuse(found)
}

// resolveNetworks checks the networks of a service, and replaces their names by their ids.
func (r *Request) resolveNetworks(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	for i := range spec.TaskTemplate.Networks {
		at := &spec.TaskTemplate.Networks[i]
		if r.proposal != nil && slices.ContainsFunc(r.proposal.Networks, func(n network.CreateRequest) bool { return n.Name == at.Target }) {
			continue
		}
		n, err := r.guard.Networks.Find(ctx, at.Target, "swarm")
		had := slices.IndexFunc(old.TaskTemplate.Networks, func(x swarm.NetworkAttachmentConfig) bool { return x.Target == cmp.Or(n.ID, at.Target) })
		switch {
		case errdefs.IsNotFound(err) && had >= 0:
			continue
		case err != nil:
			return err
		case had < 0 && n.Driver == network.NetworkHost:
			err = r.Refuse("the host's network")
		case r.id.Owns(n.Labels) || predefined(n.Name):
		case had < 0:
			err = errs.NotFoundf("network %s not found", at.Target)
		default:
			err = r.checkAliases(ctx, &n.Network, spec.Name, old.TaskTemplate.Networks[had].Aliases, at.Aliases)
		}
		if err != nil {
			return err
		}
		at.Target = n.ID
	}
	return nil
}

// checkAliases refuses new names in a network that the client shares with others, who may look them up. A deploy gives each
// service its name without the stack.
func (r *Request) checkAliases(ctx context.Context, n *network.Network, service string, old, aliases []string) error {
	short := strings.TrimPrefix(service, cluster.StackOf(service, r.id.Stacks...)+"_")
	for _, alias := range aliases {
		if slices.Contains(old, alias) {
			continue
		}
		if alias != short && cluster.StackOf(alias, r.id.Stacks...) == "" {
			return errs.Deniedf("%s may not use the alias %.255q in the network %s, which is not its own: the name must begin "+
				"with that of its stack and _. An admin can add it: skep service update --network-add", r.id.Name, alias, n.Name)
		}
		if err := r.checkName(ctx, kindService, alias); err != nil {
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

// checkPayloads checks that the new secrets and configs of a service are the client's. The leader accepts only whole ids.
func (r *Request) checkPayloads(ctx context.Context, old, spec *swarm.ServiceSpec) error {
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
			return err
		}
	}
	for _, ref := range configs {
		if _, err := r.config(ctx, ref); err != nil && !slices.Contains(knownConfigs, ref) {
			return err
		}
	}
	return nil
}

// checkShare checks the service whose connections a service takes a share of. It may be created later; the leader then
// checks whose it is.
func (r *Request) checkShare(ctx context.Context, old, spec *swarm.ServiceSpec) error {
	share, before := labels.Parse(spec.Labels).Weight, labels.Parse(old.Labels).Weight
	if !r.id.Scoped() || share == nil || before != nil && before.Of == share.Of {
		return nil
	}
	all, err := r.allServices(ctx)
	if i := slices.IndexFunc(all, func(s swarm.Service) bool { return s.Spec.Name == share.Of }); i >= 0 && !r.id.Owns(all[i].Spec.Labels) {
		return cmp.Or(r.checkName(ctx, kindService, share.Of), errs.NotFoundf("service %s not found", share.Of))
	} else if i >= 0 {
		return nil
	}
	return cmp.Or(err, r.checkName(ctx, kindService, share.Of))
}

// checkTaskVolumes checks the names of a service's volumes. It returns the sources that are not the client's, and that a
// client with more rights has given the service.
func (r *Request) checkTaskVolumes(ctx context.Context, old, spec *swarm.ServiceSpec) (given []string, err error) {
	before := cluster.AuthorOf(old.Labels)
	for _, m := range mountsOf(spec) {
		if m.Type != mount.TypeVolume && m.Type != mount.TypeCluster || m.Source == "" {
			continue
		}
		if err = r.checkTaskVolume(ctx, m); !errdefs.IsPermissionDenied(err) {
			if err != nil {
				return nil, err
			}
			continue
		}
		had := slices.ContainsFunc(mountsOf(old), func(x mount.Mount) bool { return x.Type == m.Type && x.Source == m.Source })
		if !had || readsLabels(m.Source) || before.Scoped() && !slices.Contains(before.Volumes, m.Source) {
			return nil, err
		}
		given = append(given, m.Source)
	}
	return given, nil
}

// checkTaskVolume checks a named volume of a service. Managers do not know the volumes of the nodes, so the name must be in the
// space of the client's stack, whatever its templates expand to.
func (r *Request) checkTaskVolume(ctx context.Context, m mount.Mount) error {
	find := r.guard.Volumes.Inspect
	if m.Type == mount.TypeCluster {
		find = r.anyClusterVolume
	}
	v, err := find(ctx, m.Source)
	found := err == nil && (v.Name == m.Source || v.ClusterVolume != nil && v.ClusterVolume.ID == m.Source)
	if found && m.Type == mount.TypeCluster && r.id.Owns(v.Labels) {
		return nil
	}
	fixed, _, templated := strings.Cut(m.Source, "{{")
	fixed = strings.TrimSpace(fixed) // as "{{-" does
	own := cluster.StackOf(fixed, r.id.Stacks...)
	if own == "" {
		return errs.Deniedf("%s may not use the volume %.255s in a service: the name must begin with that of its stack and _. "+
			"An admin can add it: skep service update --mount-add", r.id.Name, m.Source)
	}
	if !templated && !strings.Contains(fixed[len(own)+1:], "_") && !found {
		return nil
	}
	foreign, err := r.foreignStacks(ctx)
	for _, other := range foreign { // the volume a_b_data is of the stack a_b, not of a
		if len(other) > len(own) && (strings.HasPrefix(fixed, other+"_") || templated && strings.HasPrefix(other+"_", fixed)) {
			return errs.Deniedf("%s may not use the volume %.255s in a service: the name can be that of another stack's volume. %s",
				r.id.Name, m.Source, confine.Hint(r.id.Name, "--stack-add", other))
		}
	}
	if err == nil && found && !confine.OwnsVolume(&r.id.ClientRights, &v) {
		return confine.ForeignVolume(r.id.Name, m.Source)
	}
	return err
}
